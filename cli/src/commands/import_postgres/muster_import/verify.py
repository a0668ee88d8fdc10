"""Compares the tables of both servers while the source is in use."""

import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from . import catalog, fence
from .record import Import
from .session import Connection, Refused, emit, local, value

CATCH_UP_SECONDS, ROUNDS_MAX = 120, 10
# The longest that a table's writers wait for the target.
LOCKED_SECONDS = 2
# The position of the last keepalive message or commit. One process handles both in their order, so all earlier commits are complete.
APPLIED = """SELECT greatest(latest_end_lsn, remote_lsn) FROM pg_stat_subscription
    LEFT JOIN pg_replication_origin_status ON external_id = 'pg_' || subid WHERE subname = %s AND leader_pid IS NULL"""
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT"
COLUMNS = "SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped"
# In pieces of 16 MiB, because an object can be larger than any value.
LARGE_OBJECTS = """WITH RECURSIVE pieces AS (
    SELECT oid, 0::bigint AS position, true AS continues, 0::bigint AS hash FROM pg_largeobject_metadata
    UNION ALL
    SELECT oid, position + length(data), length(data) = 1 << 24, ('x' || md5(concat_ws(' ', oid, position, md5(data))))::bit(64)::bigint
    FROM pieces, lo_get(oid, position, 1 << 24) data WHERE continues
) SELECT sum(hash) FROM pieces"""


def mark(source: Connection) -> str:
    """A flushed position behind all that the source has committed. Subscribers do not receive the message."""
    return str(value(source, "SELECT pg_logical_emit_message(true, 'muster_import', '')::text, set_config('synchronous_commit', 'local', true)"))


def has_applied(staging: Connection, job: Import, position: str) -> bool:
    return bool(value(staging, f"SELECT ({APPLIED}) >= %s::pg_lsn", job.name, position))


def catch_up(source: Connection, staging: Connection, job: Import, seconds: float) -> None:
    """Returns when the target has applied all that the source has committed."""
    position, deadline = mark(source), time.monotonic() + seconds
    while not has_applied(staging, job, position):
        if time.monotonic() > deadline:
            raise _behind()
        time.sleep(0.005)


def work_off_backlog(source: Connection, staging: Connection, job: Import) -> None:
    """Returns when the lag is short enough for writers to wait for it. Each round leaves what the source committed meanwhile."""
    for _ in range(ROUNDS_MAX):
        began = time.monotonic()
        catch_up(source, staging, job, CATCH_UP_SECONDS)
        if time.monotonic() - began < LOCKED_SECONDS / 2:
            return
    raise _behind()


def _behind() -> Refused:
    return Refused("import-behind", "the target has not caught up with the source",
                   "see `muster import postgres status` and the target's log, and try again when the source has fewer writes")


def compare(source: Connection, staging: Connection, job: Import) -> tuple[int, int]:
    """Returns the numbers of tables and rows."""
    tables, rows = catalog.relations(source, catalog.REPLICATED), 0
    with job.source() as theirs, local(job.name) as ours, job.source() as locker, ThreadPoolExecutor(2) as pool:
        # The source releases the lock if this host fails.
        locker.execute(f"SET idle_in_transaction_session_timeout = '{LOCKED_SECONDS + 1}s'")

        def take_snapshots(table: str) -> None:
            work_off_backlog(source, staging, job)
            with locker.transaction():
                locker.execute(f"{fence.LOCK_TIMEOUT}; LOCK TABLE ONLY {table} IN SHARE MODE")
                catch_up(source, staging, job, LOCKED_SECONDS)
                for db in (theirs, ours):
                    db.execute(f"{SNAPSHOT} FROM ONLY {table} LIMIT 0")

        for number, table in enumerate(tables, 1):
            emit(progress=f"comparing table {number} of {len(tables)}, {table}")
            row = f"ROW({value(source, COLUMNS, table) or ''})::text"
            query = f"SELECT ARRAY[count(*), sum(('x' || md5(convert_to({row}, 'UTF8')))::bit(64)::bigint)] FROM ONLY {table}; COMMIT"
            fence.retried(table, partial(take_snapshots, table))
            expected, found = pool.map(value, (theirs, ours), (query, query))
            if expected != found:
                raise Refused("import-mismatch", f"the contents of {table} differ: {expected[0]} rows at the source, {found[0]} in the target",
                              "run `abort`, and then `start` again")
            rows += int(found[0])
    return len(tables), rows


def compare_large_objects(source: Connection, staging: Connection) -> None:
    """They are not replicated, so any change since the copy would be lost."""
    if value(source, LARGE_OBJECTS) != value(staging, LARGE_OBJECTS):
        raise Refused("import-mismatch", "large objects have changed at the source since the copy, and replication does not carry them",
                      "stop what writes them, run `abort`, and then `start` again")
