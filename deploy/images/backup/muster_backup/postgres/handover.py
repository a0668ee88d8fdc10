"""Prepares a data directory for a new Patroni cluster, which adopts it and sets the service's passwords when it promotes it."""

import base64
import hashlib
import hmac
import secrets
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
SELECT 'DROP TABLE muster.imports' WHERE to_regclass('muster.imports') IS NOT NULL
\gexec
SELECT 'DELETE FROM muster.slots' WHERE to_regclass('muster.slots') IS NOT NULL
\gexec
"""
# A restored subscriber is behind its slot, so it would skip changes, or take them from the original.
DISABLE_SUBSCRIPTIONS = "UPDATE pg_subscription SET subenabled = false WHERE subenabled RETURNING subname"
DISABLE_JOBS = r"SELECT 'UPDATE cron.job SET active = false WHERE active RETURNING jobid' FROM pg_extension WHERE extname = 'pg_cron' \gexec"
DROP_USER_MAPPINGS = r"SELECT format('DROP USER MAPPING FOR %I SERVER %I', usename, srvname) FROM pg_user_mappings \gexec"
LEFTOVERS = ("patroni.dynamic.json", "muster.conf", "*.conf.backup", "*.signal", "backup_label.old", "tablespace_map.old", "postmaster.opts")


def reset_roles_and_records(server: Server, same_service: bool) -> list[str]:
    """Returns notes for the operator.

    Under the same name the record of logical slots stays, so they are reported as missing: their consumers need a new snapshot.
    """
    server.query(FORGET_PASSWORDS + ("" if same_service else FORGET_SLOTS))
    jobs = 0 if same_service else sum(len(server.query(DISABLE_JOBS, database)) for database in server.databases())
    notes = [f"disabled the subscription {name}" for (name,) in server.query(DISABLE_SUBSCRIPTIONS)]
    return notes + [f"disabled {jobs} jobs of pg_cron"] * bool(jobs)


def roll_back_prepared(server: Server) -> None:
    for name, database in server.query("SELECT quote_literal(gid), database FROM pg_prepared_xacts"):
        server.query(f"ROLLBACK PREPARED {name}", database)


def isolate(server: Server) -> None:
    """For a disposable copy: removes the logins at other servers, and the locks that nobody would release."""
    roll_back_prepared(server)
    server.query("UPDATE pg_subscription SET subconninfo = '', subslotname = NULL, subenabled = false; VACUUM FULL pg_subscription")
    for database in server.databases():
        server.query(f"{DROP_USER_MAPPINGS}\nVACUUM FULL pg_user_mapping", database)


def set_replication_password(server: Server, password: str) -> None:
    """Patroni reads its timeline through a replication connection, and does not promote a server without it."""
    statement = f"ALTER ROLE muster_replication PASSWORD ''{_scram_verifier(password)}''"
    server.query(f"SELECT '{statement}' WHERE to_regrole('muster_replication') IS NOT NULL \\gexec")


def _scram_verifier(password: str) -> str:
    """As the server stores it (RFC 5803), so that no error message can contain the password."""
    salt, iterations = secrets.token_bytes(16), 4096
    salted = hashlib.pbkdf2_hmac("sha256", password.encode(), salt, iterations)
    keys = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest(), hmac.digest(salted, b"Server Key", "sha256")
    encoded = [base64.b64encode(part).decode() for part in (salt, *keys)]
    return f"SCRAM-SHA-256${iterations}:{encoded[0]}${encoded[1]}:{encoded[2]}"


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
