"""Prepares a data directory for a new Patroni cluster, which adopts it and sets the service's passwords when it promotes it."""

import shutil
from pathlib import Path

from .server import Server

# Until the new primary has set its own, the passwords of the source would still work. The comment is that of converge.py.
FORGET_PASSWORDS = r"""
SELECT format('ALTER ROLE %I PASSWORD NULL', rolname) FROM pg_authid
WHERE rolname = 'postgres' OR starts_with(rolname, 'muster_') OR shobj_description(oid, 'pg_authid') = 'declared in the platform''s file'
\gexec
SELECT 'DELETE FROM muster.declared' WHERE to_regclass('muster.declared') IS NOT NULL
\gexec
"""
FORGET_SLOTS = r"""
SELECT 'DELETE FROM muster.slots' WHERE to_regclass('muster.slots') IS NOT NULL
\gexec
"""
# A restored subscriber is behind its slot, so it would skip changes, or take them from the original.
DISABLE_SUBSCRIPTIONS = "UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING subname"
LEFTOVERS = ("patroni.dynamic.json", "muster.conf", "*.conf.backup", "*.signal", "backup_label.old", "tablespace_map.old", "postmaster.opts")


def reset_roles_and_records(server: Server, same_service: bool) -> list[str]:
    """Returns notes for the operator.

    Under the same name the record of logical slots stays, so they are reported as missing: their consumers need a new snapshot.
    """
    server.query(FORGET_PASSWORDS + ("" if same_service else FORGET_SLOTS))
    return [f"disabled the subscription {name}" for (name,) in server.query(DISABLE_SUBSCRIPTIONS)]


def clean(data: Path) -> None:
    """Removes the configuration and the slots of the cluster that wrote the data. No server may be running."""
    for pattern in LEFTOVERS:
        for path in data.glob(pattern):
            path.unlink()
    (data / "postgresql.auto.conf").write_text("")
    # Patroni renames postgresql.conf to this, and writes its own.
    base = data / "postgresql.base.conf"
    if base.exists():
        base.replace(data / "postgresql.conf")
    for slot in (data / "pg_replslot").iterdir():
        shutil.rmtree(slot)
