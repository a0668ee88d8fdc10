"""What a lineage holds: base backups in restic, and binary logs in METHOD-binlog.

A *run* is the lifetime of one server process. Logs continue a base backup only within its run: after a restart, a crash can have
cut the log short, and a state transfer changes the data without logging it.
"""
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from ..config import Location, format_id, parse_time
from ..driver import BackupInfo, Window
from ..rclone import Rclone, crypt_remote
from ..restic import Restic, describe, tag_value

STREAM = "backup.xbstream"
LOG_NAME = "muster-bin"


def run_name(started: int, slot: int) -> str:
    return f"{format_id(started * 1000)}-slot{slot}"


def log_file(number: int) -> str:
    return f"{LOG_NAME}.{number:06}"


@dataclass(frozen=True)
class Base:
    """A base backup. `heartbeats` and `first_log` were read just before it started."""

    info: BackupInfo
    snapshot: str
    heartbeats: int
    run: str | None
    first_log: int


@dataclass(frozen=True)
class Log:
    """An archived log. It and its predecessors hold everything that was committed before `complete_to`, which is 0 if unknown."""

    run: str
    number: int
    complete_to: int
    size: int = 0

    @property
    def path(self) -> str:
        return f"{self.run}/{log_file(self.number)}" + (f".{format_id(self.complete_to)}" if self.complete_to else "")


def bases(restic: Restic) -> list[Base]:
    """Oldest first."""
    return [Base(describe([one], restic.location.lineage), one["id"], int(tag_value(one, "heartbeats") or 0), tag_value(one, "run"),
                 int(tag_value(one, "first-log") or 0)) for one in restic.snapshots() if tag_value(one, "backup")]


def chain(base: Base, logs: Iterable[Log]) -> list[Log]:
    """The logs that follow a base backup without a gap."""
    own = {log.number: log for log in sorted(logs, key=lambda log: log.complete_to) if log.run == base.run}
    found: list[Log] = []
    while log := own.get(base.first_log + len(found)):
        found.append(log)
    return found


def reach(base: Base, logs: Iterable[Log]) -> int:
    """The last instant that a base backup and its chain can restore."""
    return max([base.info.finished, *(log.complete_to for log in logs)])


def windows(found: Sequence[Base], logs: Sequence[Log]) -> list[Window]:
    merged: list[Window] = []
    for base in (base for base in found if base.run):
        end = reach(base, chain(base, logs))
        if merged and base.info.finished <= merged[-1].end:
            merged[-1].end = max(merged[-1].end, end)
        else:
            merged.append(Window(base.info.finished, end))
    return merged


class LogStore:
    """One object for each log: a restic snapshot a minute would make every restic command slow."""

    def __init__(self, location: Location) -> None:
        self.rclone = Rclone(location.repository, {"logs": crypt_remote(replace(location, path=f"{location.path}-binlog"))})

    def logs(self) -> list[Log]:
        entries = self.rclone.entries("logs:", "--recursive", "--files-only")
        names = ((re.fullmatch(rf"([\w-]+)/{LOG_NAME}\.(\d+)(?:\.(\d{{8}}T\d{{6}}Z))?", entry["Path"]), entry["Size"]) for entry in entries)
        return [Log(name[1], int(name[2]), parse_time(name[3]) if name[3] else 0, size) for name, size in names if name]

    def upload(self, file: Path, log: Log) -> None:
        self.rclone.run("copyto", "--no-check-dest", "--retries=1", "--low-level-retries=2", str(file), f"logs:{log.path}")

    def download(self, logs: Sequence[Log], directory: Path) -> None:
        self.rclone.run("copy", "--files-from-raw=-", "--transfers=8", "logs:", str(directory), text="".join(f"{log.path}\n" for log in logs))

    def delete(self, logs: Sequence[Log]) -> None:
        if logs:
            self.rclone.run("delete", "--files-from-raw=-", "logs:", text="".join(f"{log.path}\n" for log in logs))
