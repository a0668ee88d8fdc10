"""Stops the source's writes, and gives the staging database its final name."""

import contextlib
import time

from . import catalog, fence, teardown, verify
from .check import omitted
from .record import DONE, FOLLOWING, SWITCHING, Import
from .session import Connection, Refused, emit, local, psycopg, run, sql, value
from .staging import inherit, restore_triggers

# After this time, the source accepts writes again unless the target has everything.
PAUSE_SECONDS = 8
# The part of it that is reserved for the sequences and the last checks.
RESERVE_SECONDS = 2


def finish(control: Connection, job: Import) -> None:
    if job.phase == FOLLOWING:
        with job.source() as source, local(job.name) as staging:
            _require_empty(job)
            fence.close_until(source, job, fence.NEVER)
            tables, rows = verify.compare(source, staging, job)
            omissions = omitted(control, source, job)
            fence.install(source, job)
            verify.work_off_backlog(source, staging, job)
            verify.compare_large_objects(source, staging)
            emit(progress="stopping the source's writes")
            job.result = {"tables": tables, "rows": rows, "omissions": omissions, "paused_at": time.time()}
            job.result["forced"] = catalog.relations(source, catalog.FORCED)
            _seal(source, staging, job)
        job.phase = SWITCHING
        job.save(control)
    if teardown.has_database(control, job.name):
        _rename(control, job)
        job.result["pause_ms"] = int((time.time() - job.result["paused_at"]) * 1000)
        job.save(control)
    run(control, "DROP DATABASE IF EXISTS {} WITH (FORCE)", f"{job.name}_empty")
    try:
        with job.source() as source:
            teardown.stop_publishing(source, job)
    except psycopg.Error as error:
        raise Refused("import-slot-remains", f"{job.database} has moved, but the slot {job.name} remains at the source: {error}",
                      "point the clients at the target, and run `finish` again") from None
    job.phase, job.conninfo, job.schema, job.triggers = DONE, "", {}, []
    job.save(control)


def _require_empty(job: Import) -> None:
    with local(job.database) as declared:
        teardown.require_empty(declared, job)


def _seal(source: Connection, staging: Connection, job: Import) -> None:
    """Either the source stays closed and the target has all of its data, or the source is open again."""
    deadline = time.monotonic() + PAUSE_SECONDS - RESERVE_SECONDS
    expiry = value(source, f"SELECT (clock_timestamp() + '{PAUSE_SECONDS} s')::text")
    too_late = Refused("import-timeout", f"the switch did not finish within {PAUSE_SECONDS} s, so the source accepts writes again",
                       "end the source's long transactions, and run the command again")
    try:
        fence.close_until(source, job, expiry)
        if not fence.drain(source, deadline):
            raise too_late
        verify.catch_up(source, staging, job, deadline - time.monotonic())
        catalog.require_unchanged(source, job.schema)
        _copy_sequences(source, staging)
        _require_empty(job)
        fence.close_until(source, job, fence.FOREVER)
        if not value(source, "SELECT clock_timestamp() < %s", expiry):
            raise too_late
    except BaseException:
        with contextlib.suppress(psycopg.Error):
            fence.close_until(source, job, fence.NEVER)
        raise


def _copy_sequences(source: Connection, staging: Connection) -> None:
    names = catalog.relations(source, "relkind = 'S'")
    for start in range(0, len(names), 200):
        reads = (sql.SQL("SELECT {}, last_value, is_called FROM {}").format(name, sql.SQL(name)) for name in names[start:start + 200])
        states = source.execute(sql.SQL(" UNION ALL ").join(reads))
        staging.execute(sql.SQL("; ").join(sql.SQL("SELECT setval({}, {}, {})").format(*state) for state in states))


def _rename(control: Connection, job: Import) -> None:
    with local(job.name) as staging:
        teardown.unsubscribe(staging, job)
        run(staging, "DROP SCHEMA IF EXISTS {} CASCADE", job.name)
        for table in job.result.get("forced", []):
            staging.execute(f"ALTER TABLE ONLY {table} FORCE ROW LEVEL SECURITY")
        restore_triggers(staging, job)
    run(control, "ALTER DATABASE {} CONNECTION LIMIT 0", job.database)
    try:
        teardown.disconnect(control, job.database)
        _require_empty(job)
        inherit(control, job)
        # The scheduler of pg_cron reconnects within a second.
        for database in (job.name, job.database):
            teardown.disconnect(control, database)
        run(control, "ALTER DATABASE {0} RENAME TO {1}; ALTER DATABASE {2} RENAME TO {0}; ALTER DATABASE {0} CONNECTION LIMIT -1",
            job.database, f"{job.name}_empty", job.name)
    finally:
        run(control, "ALTER DATABASE {} CONNECTION LIMIT -1", job.database)
