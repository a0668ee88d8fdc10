"""Recovers a database whose DROP DATABASE had begun, but not committed, at the target time.

The command marks the database invalid, waits for a checkpoint, removes its files and then commits. Recovery to a time stops only
at a commit, so it can replay the mark and the removal, and neither is rolled back. Until the removal, the data is intact.
"""

from dataclasses import dataclass, replace

from .catalog import Catalog
from .pgbackrest import PgBackRest
from .plan import Plan
from .server import Server
from .wal import SEGMENT_BYTES, format_lsn, parse_lsn

_DATABASE_MANAGER = 4
# An older removal is of a command that was interrupted. Undoing it would cost all transactions since then.
_REMOVAL_MS = 60_000


@dataclass(frozen=True)
class Drop:
    oid: str
    name: str
    transaction: int
    has_files: bool


def in_progress(server: Server, first_transaction: str) -> list[Drop]:
    """Only those that began after the backup did: an earlier one has discarded changes that the backup's files lack."""
    rows = server.query(f"SELECT oid, datname, xmax FROM pg_database WHERE datconnlimit = -2 AND age(xmax) <= age('{first_transaction}'::xid)")
    return [Drop(oid, name, int(xmax), (server.data / "base" / oid).exists() or any(server.data.glob(f"pg_tblspc/*/*/{oid}")))
            for oid, name, xmax in rows]


def plan_before_removal(server: Server, tool: PgBackRest, plan: Plan, drops: list[Drop]) -> Plan | None:
    """A plan that stops before the files of these databases are removed, if this one did not."""
    removed = {drop.transaction for drop in drops if not drop.has_files}
    if not removed:
        return None
    end = parse_lsn(server.query("SELECT pg_last_wal_replay_lsn()")[0][0])
    catalog, instant, earlier = Catalog(tool), plan.instant, None
    for number in range((end - 1) // SEGMENT_BYTES, plan.backup.last.number - 1, -1):
        for record in catalog.records_backwards(plan.history.segment(number)):
            if not plan.backup.stop_lsn <= record.lsn < end:
                continue
            if commit := record.commit:
                instant = min(instant, commit.time_ms - 1)
            if instant < plan.instant - _REMOVAL_MS:
                return earlier
            if record.manager == _DATABASE_MANAGER and record.transaction in removed:
                earlier = replace(plan, instant=instant, target={"recovery_target_lsn": format_lsn(record.lsn), "recovery_target_inclusive": "off"})
                removed.remove(record.transaction)
            if not removed:
                return earlier
    return earlier


def undo(server: Server, drops: list[Drop]) -> list[str]:
    """Returns notes for the operator."""
    intact = [drop for drop in drops if drop.has_files]
    for drop in intact:
        server.query(f"UPDATE pg_database SET datconnlimit = -1 WHERE oid = {drop.oid}")
    return [f"database {drop.name} was about to be dropped, and is restored without a connection limit" for drop in intact]
