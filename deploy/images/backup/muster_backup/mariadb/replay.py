"""Point-in-time recovery: selects, downloads and replays the binary logs that follow a base backup."""
import shutil
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from .. import process
from ..config import WORK, Location, format_time, now_ms
from ..driver import Run
from ..errors import Failure, damaged
from ..process import ToolError
from . import catalog
from .catalog import Base, Log, LogStore
from .client import Client

DIRECTORY = WORK / "binlog"
# A target that is younger than this can still be on its way to the repository.
ARRIVAL_MS = 150_000
# A log is closed at most this long after its `complete_to`.
FLUSH_MS = 30_000


@dataclass(frozen=True)
class Plan:
    """The logs to replay, the instant to stop at if any, and the instant that the data then has."""

    logs: list[Log]
    stop: int | None
    reaches: int


def plan(location: Location, base: Base, run: Run) -> Plan:
    source = run.source
    if source.target == "backup" or base.run is None:
        return Plan([], None, base.info.finished)
    # The log records whole seconds. Rounding down never includes a later statement.
    stop = None if source.time is None else source.time // 1000 * 1000
    store = LogStore(location)
    while True:
        archived = store.logs()
        logs = catalog.chain(base, archived)
        reach = catalog.reach(base, logs)
        if stop is not None and stop <= base.info.finished:
            return Plan([], None, base.info.finished)
        if stop is not None and stop <= reach:
            return Plan(logs[:next(index for index, log in enumerate(logs) if log.complete_to >= stop) + 1], stop, stop)
        hint = f"choose a time up to {format_time(reach)} with --at; `muster backup ls {source.service}` shows what can be restored"
        missing = base.first_log + len(logs)
        if any(log.run == base.run and log.number > missing for log in archived):
            raise Failure("archive-gap", f"the binary log {catalog.log_file(missing)} is missing from the repository", hint)
        if stop is None:
            return Plan(logs, None, reach)
        if now_ms() > stop + ARRIVAL_MS:
            raise Failure("outside-window", f"the binary log of `{source.service}` ends at {format_time(reach)}, before {format_time(stop)}", hint)
        run.progress("waiting for the binary log to be archived")
        time.sleep(3)


def start_position(directory: Path) -> tuple[int, int]:
    """The log number and offset at which an extracted backup is consistent."""
    # The file is xtrabackup_binlog_info in 10.11, and mariadb_backup_binlog_info in 11.8.
    for file in directory.glob("*backup_binlog_info"):
        name, offset, *_ = file.read_text().split()
        return int(name.rpartition(".")[2]), int(offset)
    raise damaged("it does not record a position in the binary log")


def download(location: Location, logs: Sequence[Log]) -> None:
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    try:
        LogStore(location).download(logs, DIRECTORY)
    except ToolError as error:
        raise damaged(error.detail) from None
    for log in logs:
        if not (DIRECTORY / log.path).is_file():
            raise damaged(f"the binary log {log.path} is missing")


def replay(client: Client, wanted: Plan, start: tuple[int, int]) -> str:
    logs = [log for log in wanted.logs if log.number >= start[0]]
    # Clients can set the time of their statements. Only the last logs are compared with the target, so one from the future
    # cannot end the replay early.
    early = [index + 1 for index, log in enumerate(logs) if wanted.stop is None or 0 < log.complete_to <= wanted.stop - FLUSH_MS]
    split = max(early, default=0)
    stop = datetime.fromtimestamp((wanted.stop or 0) / 1000, UTC).strftime("--stop-datetime=%Y-%m-%d %H:%M:%S")
    for part, options in ((logs[:split], []), (logs[split:], [stop])):
        if part:
            offset = [f"--start-position={start[1]}"] if part[0].number == start[0] else []
            pipe(client, [*offset, *options, *(Path(log.path).name for log in part)], DIRECTORY / part[0].run)
    shutil.rmtree(DIRECTORY)
    return f"replayed {len(logs)} binary logs"


def pipe(client: Client, arguments: list[str], directory: Path) -> None:
    # Galera members share one server id, and their GTIDs are not ordered.
    read = ["mariadb-binlog", "--no-defaults", "--verify-binlog-checksum", "--skip-gtid-strict-mode", *arguments]
    with process.start(read, {"TZ": "UTC"}, cwd=directory) as reader:
        assert reader.stdout
        with process.start(client.argv("mariadb", "--binary-mode", "--max-allowed-packet=1G", "--loose-skip-print-query-on-error"),
                           stdin=reader.stdout, stdout=subprocess.DEVNULL):
            pass
