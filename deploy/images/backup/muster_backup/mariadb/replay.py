"""Point-in-time recovery: selects, downloads and replays the binary logs that follow a base backup."""
import shutil
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from ..config import Location, format_time, now_ms
from ..driver import Run
from ..errors import Failure, damaged
from ..process import ToolError
from . import binlog, catalog, scheduled
from .applier import DIRECTORY, INDEX, Applier
from .binlog import Position
from .catalog import Base, Log, LogStore
from .client import Client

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


def start_position(directory: Path) -> Position:
    """The log number and offset at which an extracted backup is consistent."""
    # The file is xtrabackup_binlog_info in 10.11, and mariadb_backup_binlog_info in 11.8.
    for file in filter(Path.is_file, directory.glob("*backup_binlog_info")):
        name, offset, *_ = file.read_text().split()
        return Position(int(name.rpartition(".")[2]), int(offset))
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
        (DIRECTORY / log.path).rename(DIRECTORY / catalog.log_file(log.number))
    INDEX.write_text("".join(f"{DIRECTORY / catalog.log_file(log.number)}\n" for log in logs))


def transactions(wanted: Plan, start: Position) -> Iterator[tuple[Position, bytes]]:
    """The end of each transaction before the target, and its last event's statement."""
    # Clients can set the time of their statements. One that is later than the end of its log does not end the replay.
    closed_by, limit = {}, 0
    for log in reversed(wanted.logs):
        closed_by[log.number] = limit = log.complete_to + FLUSH_MS if log.complete_to else limit
    for number in range(start.log, wanted.logs[-1].number + 1):
        last = None
        for event in binlog.events(DIRECTORY / catalog.log_file(number), start.offset if number == start.log else binlog.FIRST):
            if event.kind in binlog.BOOKKEEPING:
                continue
            if last and event.kind == binlog.GTID:
                yield Position(number, last.end), last.statement
            if wanted.stop is not None and wanted.stop <= event.time_ms < closed_by[number]:
                return
            last = event
        if last:
            yield Position(number, last.end), last.statement


def replay(client: Client, wanted: Plan, start: Position, run: Run) -> list[str]:
    """Returns warnings."""
    # The positions at which the replay pauses, with the status of the scheduled event that was defined there.
    pauses, end = {}, None
    for end, statement in transactions(wanted, start):
        if (status := scheduled.status_after(statement)) is not None:
            pauses[end] = status
    if end is None:
        return []
    applier = Applier(client, start, lambda at: run.progress("replaying the binary log", 100 * (at.log - start.log) / len(wanted.logs)))
    for position, status in pauses.items():
        before = scheduled.statuses(client)
        applier.apply(position)
        scheduled.correct(client, before, status)
    if end not in pauses:
        applier.apply(end)
    applier.close()
    return applier.warnings
