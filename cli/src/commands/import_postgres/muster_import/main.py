"""The commands. Each prints lines of JSON: `progress` any number of times, and then `result`, `error` or `retry`."""

import os
import secrets
import signal
import time

from . import catalog, cutover, record, teardown, transfer, verify
from .check import check, owner_of
from .record import ABORTED, ABORTING, COPYING, DONE, FOLLOWING, Import
from .session import (
    Connection,
    Json,
    Refused,
    connect,
    emit,
    local,
    psycopg,
    require_direct,
    run,
    value,
)

CONNECTION_DEFAULTS = {"connect_timeout": "10", "keepalives_idle": "10", "keepalives_interval": "5", "keepalives_count": "3"}
TRIAL = "muster_import_trial"
# The time in which replication must catch up, or at least make progress.
STALLED_SECONDS = 10
# What a failover of the target raises.
UNAVAILABLE = (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction)


def main(request: Json) -> None:
    try:
        with local() as control:
            _require_primary(control)
            try:
                emit(result=COMMANDS[request["command"]](control, request))
            except (Refused, psycopg.Error) as error:
                _require_primary(control)
                emit(error=_describe(error))
    except UNAVAILABLE:
        emit(retry="the target has no primary")


def _require_primary(control: Connection) -> None:
    control.execute("SELECT txid_current()")


def _describe(error: Exception) -> Json:
    if isinstance(error, Refused):
        return error.json
    if isinstance(error, psycopg.OperationalError) and error.sqlstate is None:
        hint = "a source outside the platform needs `egress: true` on the target, and must admit all of its hosts"
        return Refused("import-source-unavailable", f"the connection to the source failed: {error}", hint).json
    # The lines after the first can quote the statement.
    return Refused("import-failed", str(error).partition("\n")[0], "remove the cause, and run the command again").json


def _conninfo(request: Json) -> str:
    try:
        given = psycopg.conninfo.conninfo_to_dict(request["source"], password=request.get("password"))
    except psycopg.ProgrammingError:
        raise Refused("invalid", "--from is not a URL that libpq accepts", "write postgresql://USER@HOST:PORT/DATABASE?sslmode=require") from None
    if "host" not in given or given["host"].startswith("/"):
        raise Refused("invalid", "--from names no host", "write postgresql://USER@HOST:PORT/DATABASE")
    # The import recognizes its sessions by this name.
    given.pop("application_name", None)
    given |= {"dbname": request["source_database"]} if request.get("source_database") else {}
    return str(psycopg.conninfo.make_conninfo(**{**CONNECTION_DEFAULTS, **given}))


def _select(control: Connection, request: Json) -> Import:
    if job := record.select(record.load(control), request.get("database")):
        return job
    raise Refused("not-found", "the service has no such import", "run `muster import postgres start` with --from")


def run_check(control: Connection, request: Json) -> Json:
    conninfo, excluded = _conninfo(request), request.get("excluded", [])
    require_direct(conninfo)
    with connect(conninfo, excluded) as source:
        database = request.get("database") or source.info.dbname
        return check(control, source, Import(database, owner_of(control, database), TRIAL, conninfo, 1, excluded=excluded))


def prepare(control: Connection, request: Json) -> Json:
    """Records a new import, or permits another attempt at one that has failed."""
    if not request.get("source"):
        job = _select(control, request)
    else:
        conninfo, database = _conninfo(request), request["database"]
        job = Import(database, owner_of(control, database), f"muster_import_{secrets.token_hex(4)}", conninfo, request["jobs"],
                     total_bytes=request["total_bytes"], excluded=request.get("excluded", []))
        if (present := record.load(control).get(database)) and present.phase not in record.ENDED:
            if (present.conninfo, present.excluded) != (conninfo, job.excluded):
                raise Refused("import-exists", f"an import into {database} from another source, or with other schemas, exists", "omit --from to continue it, or run `abort`")
            job = present
    if job.phase == COPYING and not record.holder(control, job.database):
        record.lock(control, job.database)
        job.error = None
        job.save(control)
    return {"database": job.database, "phase": job.phase}


def follow(control: Connection, request: Json) -> Json:
    """Starts the copy unless it is running, and waits for it."""
    while True:
        is_running = record.holder(control, request["database"])
        job = _select(control, request)
        if job.phase != COPYING or job.error:
            return status(control, request)
        if not is_running:
            _copy_in_background(job.database)
        emit(progress=f"{job.step or 'starting'}: {_copied(control, job) >> 20} of about {job.total_bytes >> 20} MiB")
        time.sleep(0.5)


def _copied(control: Connection, job: Import) -> int:
    return int(value(control, "SELECT pg_database_size(oid) FROM pg_database WHERE datname = %s", job.name) or 0)


def _copy_in_background(database: str) -> None:
    """The copy outlives the command."""
    if child := os.fork():
        os.waitpid(child, 0)
        return
    os.setsid()
    if os.fork():
        os._exit(0)
    try:
        null = os.open(os.devnull, os.O_RDWR)
        for inherited in map(int, os.listdir("/proc/self/fd")):
            os.dup2(null, inherited)
        _copy(local(), database)
    finally:
        os.killpg(0, signal.SIGKILL)


def _copy(control: Connection, database: str) -> None:
    record.lock(control, database)
    job = record.load(control)[database]
    if job.phase != COPYING or job.error:
        return
    try:
        transfer.copy(control, job)
    except Exception as error:  # noqa: BLE001 - reported to the caller
        job.error = _describe(error)
        # This fails on a former primary, which must not drop the slot of its successor.
        job.save(control)
        with job.source() as source:
            teardown.at_source(source, job)
        teardown.on_target(control, job)


def status(control: Connection, request: Json) -> Json:
    job = _select(control, request)
    if job.error:
        raise Refused(**job.error)
    result = {"database": job.database, "name": job.name, "phase": job.phase, "total_bytes": job.total_bytes, **job.result}
    if job.phase in (COPYING, ABORTING, record.SWITCHING) and not record.holder(control, job.database):
        command = {COPYING: "start", ABORTING: "abort"}.get(job.phase, "finish")
        raise Refused("import-interrupted", f"the import into {job.database} was interrupted while {job.phase}", f"run `{command}` again")
    if job.phase == FOLLOWING:
        result["lag_bytes"] = _lag(job)
    return {**result, "copied_bytes": _copied(control, job)}


def _lag(job: Import) -> int:
    """Raises an error if replication cannot catch up."""
    query = "SELECT active, pg_current_wal_lsn() - confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = %s AND restart_lsn IS NOT NULL"
    progress = """SELECT apply_error_count, remote_lsn, pid FROM pg_stat_subscription_stats JOIN pg_stat_subscription USING (subid, subname)
                  LEFT JOIN pg_replication_origin_status ON external_id = 'pg_' || subid WHERE subname = %s AND leader_pid IS NULL"""
    with job.source() as source, local(job.name) as staging:
        catalog.require_unchanged(source, job.schema)
        if not source.execute(query, (job.name,)).fetchone():
            raise Refused("import-slot-lost", "the source has lost the replication slot, for example in a failover", "run `abort`, and then `start` again")
        _, committed, worker = staging.execute(progress, (job.name,)).fetchone()
        position, deadline = verify.mark(source), time.monotonic() + STALLED_SECONDS
        while True:
            errors, latest, present = staging.execute(progress, (job.name,)).fetchone()
            is_late = time.monotonic() > deadline
            # A worker that has never failed may be in a large transaction.
            if verify.has_applied(staging, job, position) or latest != committed or is_late and present and present == worker and not errors:
                return max(0, int(source.execute(query, (job.name,)).fetchone()[1]))
            if is_late:
                raise Refused("import-stalled", f"replication has failed {errors} times and makes no progress, and the source is retaining WAL",
                              "remove the cause, which `muster logs` shows in full, or run `abort`")
            time.sleep(0.1)


def finish(control: Connection, request: Json) -> Json:
    if _select(control, request).phase in (COPYING, ABORTING):
        raise Refused("import-not-copied", "the copy has not finished", "run `start`, which waits for it")
    record.lock(control, _select(control, request).database)
    job = _select(control, request)
    if job.phase == FOLLOWING:
        _lag(job)
    if job.phase != DONE:
        cutover.finish(control, job)
    return status(control, {"database": job.database})


def abort(control: Connection, request: Json) -> Json:
    if not (job := record.select(record.load(control), request.get("database"))):
        return {"phase": ABORTED}
    if job.phase == COPYING:
        control.execute("SELECT pg_terminate_backend(%s, 5000)", (record.holder(control, job.database),))
    record.lock(control, job.database)
    job = _select(control, request)
    if job.phase in (record.SWITCHING, DONE) and not teardown.has_database(control, job.name):
        raise Refused("import-finished", "the target has taken over, and may have newer data",
                      f"to return to the source anyway, run `DROP SCHEMA {job.name} CASCADE` there")
    if job.phase == record.SWITCHING:
        run(control, "ALTER DATABASE {} CONNECTION LIMIT -1", job.database)
    job.phase, job.error = ABORTING, None
    job.save(control)
    teardown.on_target(control, job)
    if not request.get("source_gone"):
        with job.source() as source:
            teardown.at_source(source, job)
    job.phase, job.conninfo, job.schema, job.triggers = ABORTED, "", {}, []
    job.save(control)
    return {"database": job.database, "name": job.name, "phase": ABORTED}


def pending(control: Connection, _request: Json) -> Json:
    """Any import that has not ended."""
    return next(({"database": job.database, "name": job.name} for job in record.load(control).values() if job.phase not in record.ENDED), {})


COMMANDS = {"check": run_check, "prepare": prepare, "follow": follow, "status": status, "finish": finish, "abort": abort, "pending": pending}
