"""Restores a backup into the worker's volume, recovers it outside Patroni, and checks it."""

import os
import re
import shutil
from collections.abc import Mapping
from pathlib import Path

from .. import process
from ..config import WORK, Config, format_time, read_assignment, secret
from ..driver import Result, Run
from ..errors import Failure, damaged, require_space
from ..process import ToolError
from . import dropped, handover, omissions
from .catalog import Catalog
from .pgbackrest import DAMAGE, PREFETCH, PgBackRest, processes, repeated_in_shell
from .plan import Plan, await_plan
from .server import Server, ServerExited, bindir, control_data
from .wal import SEGMENT_BYTES, Segment

SCRATCH = WORK / "server"
TAIL_FILE = WORK / "tail"
# Recovery keeps about this many segments on disk: `max_wal_size`, and those that are prefetched.
WAL_SEGMENTS = 64 + 8
# With fewer segments, prefetching takes longer than it saves.
PREFETCH_FROM = 8
# The resource manager and the operation of a WAL record. Its data is an OID and a path.
CREATE_TABLESPACE = (5, 0x00)
HEARTBEAT = r"""
SELECT 'SELECT floor(extract(epoch FROM at) * 1000) FROM muster.heartbeat' WHERE to_regclass('muster.heartbeat') IS NOT NULL
\gexec
"""


def restore(config: Config, run: Run, tool: PgBackRest) -> Result:
    """Leaves a cleanly stopped cluster, of the backup's major version, in `pgdata`."""
    run.progress("reading the repository")
    plan = await_plan(run, tool)
    _check_version(config, run, plan.backup.info.version)
    while isinstance(outcome := _attempt(config, run, tool, plan), Plan):
        plan = outcome
    return outcome


def _attempt(config: Config, run: Run, tool: PgBackRest, plan: Plan) -> Result | Plan:
    """Returns a plan with an earlier target if recovery went too far."""
    volume, info = Path(config.volumes["data"]), plan.backup.info
    data = volume / "pgdata"
    for leftover in (*volume.iterdir(), PREFETCH):
        shutil.rmtree(leftover, ignore_errors=True)
    require_space(volume, info.bytes + min(plan.segments, WAL_SEGMENTS) * SEGMENT_BYTES)
    try:
        _restore_files(run, tool, plan, data)
        checks = [f"the files of backup {info.id} match their checksums"]
        control = control_data(data, info.version)
        if plan.tail:
            plan.tail.write_padded(TAIL_FILE)
        with Server(data, SCRATCH, bindir(info.version), _parameters(config, plan, data, control), tool.environment()) as server:
            _recover(run, server, tool, plan)
            drops = dropped.in_progress(server, control["Latest checkpoint's NextXID"].partition(":")[2]) if run.source.time else []
            if earlier := dropped.plan_before_removal(server, tool, plan, drops):
                return earlier
            checks += _check_time(server, run, plan) + dropped.undo(server, drops)
            warnings = omissions.after_recovery(server.socket, data)
            if run.work.get("thorough"):
                checks.append(_check_contents(run, server))
            # The jobs of a rehearsal log in with the service's passwords.
            if run.work["action"] != "serve":
                checks += handover.reset_roles_and_records(server, run.source.service == config.service)
            if name := config.engine.get("replication_secret"):
                handover.set_replication_password(server, secret(name))
            run.progress("stopping the temporary server")
            server.stop()
    except Failure:
        # A full disk looks like any other failure.
        require_space(volume, 2 * SEGMENT_BYTES)
        raise
    finally:
        shutil.rmtree(PREFETCH, ignore_errors=True)
        TAIL_FILE.unlink(missing_ok=True)
    handover.clean(data)
    return Result(backup=info, restored_to=plan.instant, checks=checks, warnings=warnings)


def _check_version(config: Config, run: Run, version: str) -> None:
    wanted = config.engine.get("version") or version
    if version != wanted and not run.work.get("upgrade_to"):
        raise Failure("version-mismatch", f"the backup is of PostgreSQL {version}, but `{config.service}` runs PostgreSQL {wanted}",
                      "restore it into a new service with --as, which gets the backup's version")
    if not (bindir(version) / "postgres").exists():
        raise Failure("version-mismatch", f"the backup is of PostgreSQL {version}, which the backup container's image does not have",
                      "set the service's `version`, or `backup.image` for an image of your own")


def _restore_files(run: Run, tool: PgBackRest, plan: Plan, data: Path) -> None:
    run.progress("restoring files")
    data.mkdir(mode=0o700)
    options = [f"--pg1-path={data}", f"--set={plan.backup.info.id}", "--type=immediate"]
    try:
        tool.run_with_progress(lambda percent: run.progress("restoring files", percent), "restore", *options)
    except ToolError as error:
        raise (damaged(error.detail) if error.exit_code in DAMAGE else error) from None
    # It has pgBackRest's recovery settings and the source's ALTER SYSTEM, and would override the temporary server's.
    (data / "postgresql.auto.conf").write_text("")


def reopen(config: Config, staged: Result, parameters: Mapping[str, object], rules: str) -> Server:
    """A server on the data that `restore` has left."""
    assert staged.backup
    data, version = Path(config.volumes["data"], "pgdata"), staged.backup.version
    prepared = {"max_prepared_transactions": control_data(data, version)["max_prepared_xacts setting"]}
    own = {**config.engine.get("parameters", {}), **prepared}
    with Server(data, SCRATCH, bindir(version), own) as server:
        server.start()
        with_cron = [name for name in server.databases() if server.query("SELECT 1 FROM pg_extension WHERE extname = 'pg_cron'", name)]
        server.stop()
    # Its functions and triggers fail without the library. No job runs, because the server has no background workers.
    if with_cron and (bindir(version).parent / "lib/pg_cron.so").exists():
        libraries = f"{own.get('shared_preload_libraries', '')},pg_cron".lstrip(",")
        own |= {"shared_preload_libraries": libraries, "cron.database_name": with_cron[0]}
    return Server(data, SCRATCH, bindir(version), {**own, **parameters}, rules=rules)


def _parameters(config: Config, plan: Plan, data: Path, control: dict[str, str]) -> dict[str, object]:
    own: dict[str, object] = dict(config.engine.get("parameters", {}))
    # Replay needs as many prepared transactions as the source had.
    own["max_prepared_transactions"] = max(int(control["max_prepared_xacts setting"]), int(str(own.get("max_prepared_transactions", 0))))
    prefetch = " --archive-async" if plan.segments >= PREFETCH_FROM else ""
    is_same_timeline = plan.history.timeline == plan.backup.last.timeline
    from_tail = f"[ %f != {plan.tail.segment.name} ] || exec cp {TAIL_FILE} %p; " if plan.tail else ""
    return {
        **own,
        **plan.target,
        "restore_command": from_tail + repeated_in_shell(f"pgbackrest --no-config --pg1-path={data}{prefetch} archive-get %f %p"),
        "recovery_target_timeline": "current" if is_same_timeline else plan.history.timeline,
        "recovery_target_action": "promote",
    }


def _recover(run: Run, server: Server, tool: PgBackRest, plan: Plan) -> None:
    def fetched() -> list[Segment]:
        return [Segment.parse(name) for name in re.findall(r'restored log file "([0-9A-F]{24})"', "".join(server.log_tail()))]

    def show_progress() -> None:
        run.progress("replaying WAL", 100 * ([plan.backup.first, *fetched()][-1].number - plan.backup.first.number) / plan.segments)

    while True:
        try:
            return server.start(show_progress)
        except ServerExited as error:
            # The server reads ahead, so it may have failed in the segment before the last.
            if not _create_tablespace_directories(Catalog(tool), fetched()[-2:], server.data.parent):
                raise damaged(f"WAL replay failed: {error.detail}") from None


def _create_tablespace_directories(catalog: Catalog, segments: list[Segment], volume: Path) -> bool:
    """The replay of CREATE TABLESPACE fails unless its directory exists. Returns whether one was missing."""
    records = (record for segment in segments for record in catalog.records_backwards(segment))
    paths = {Path(os.fsdecode(record.data[4:].partition(b"\0")[0])) for record in records if (record.manager, record.operation) == CREATE_TABLESPACE}
    missing = [path for path in paths if path.is_relative_to(volume) and not path.exists()]
    for path in missing:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    return bool(missing)


def _check_time(server: Server, run: Run, plan: Plan) -> list[str]:
    checks = [f"recovery reached {format_time(plan.instant)} on timeline {plan.history.timeline}"]
    for (beat,) in server.query(HEARTBEAT):
        if run.source.time is not None and int(beat) > run.source.time:
            raise Failure("check-failed", f"the restored data has a heartbeat of {format_time(int(beat))}, after the requested time",
                          "check whether the clock of the primary's host was set back")
        checks.append(f"the last heartbeat is of {format_time(int(beat))}")
    if run.source.target == "latest" and plan.instant < (read_assignment().get("flush") or 0):
        checks.append("newer WAL did not reach the repository")
    return checks


def _check_contents(run: Run, server: Server) -> str:
    """Reads every table and B-tree index, which also verifies their page checksums.

    Only for a copy that is discarded: it installs amcheck, and rolls back prepared transactions, whose locks would block it.
    """
    run.progress("checking tables and indexes")
    handover.roll_back_prepared(server)
    findings: list[str] = []

    def note(line: str) -> None:
        print(line, flush=True)
        if len(findings) < 4:
            findings.append(line.strip())

    try:
        command = [str(server.bindir / "pg_amcheck"), "--all", "--install-missing", f"--jobs={processes()}"]
        process.run(command, server.environment(), on_line=note)
    except ToolError as error:
        raise Failure("check-failed", f"pg_amcheck reports damage: {' '.join(findings) or error.detail}",
                      "the source database may be damaged too: run pg_amcheck on it") from None
    ((count,),) = server.query("SELECT count(*) FROM pg_database WHERE datallowconn")
    return f"pg_amcheck found no damage in {count} databases"
