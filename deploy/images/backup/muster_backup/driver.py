"""The interface of a backup method, and the order that it carries out."""
import importlib
import json
import os
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path

from .config import Config, Json, Location, format_time, read_assignment
from .errors import Cancelled, Failure

# The process of an order writes its `OrderReport` here, and the daemon serves it.
PROGRESS_FILE = Path("/tmp/order.json")
# Each method is a module or package of the same name with a class `DRIVER`.
METHODS = ("postgres", "mariadb", "redis", "s3", "volumes")
# The coordinator keeps 300 characters of a warning.
NAMES_SHOWN, NAME_LENGTH = 3, 60


@dataclass
class BackupInfo:
    """A complete backup. Times are milliseconds since the epoch."""

    id: str
    lineage: str
    kind: str
    started: int
    finished: int
    bytes: int
    stored_bytes: int
    engine: str
    version: str = ""


@dataclass
class Window:
    """A period in which every instant can be restored."""

    start: int
    end: int


@dataclass
class Inventory:
    """What one lineage holds, oldest first. Without a log archive, it has no windows."""

    backups: list[BackupInfo]
    windows: list[Window] = field(default_factory=list)


@dataclass
class Result:
    """The fields of a successful `OrderReport`."""

    backup: BackupInfo | None = None
    oldest: int | None = None
    restored_to: int | None = None
    checks: list[str] = field(default_factory=list)
    # What was not saved or not restored.
    warnings: list[str] = field(default_factory=list)
    upgrade_ms: int | None = None


def warning(problem: str, names: Sequence[str]) -> list[str]:
    """A warning about these items, if there are any. It names the first few, and the container's log has them all."""
    for name in names:
        print(f"warning: {problem}: {name!r}", flush=True)
    shown = [name[:NAME_LENGTH].encode(errors="replace").decode() for name in names[:NAMES_SHOWN]]
    more = f" and {len(names) - len(shown)} more" if len(names) > len(shown) else ""
    return [f"{problem}: {', '.join(shown)}{more}"] if names else []


@dataclass(frozen=True)
class Source:
    """What to restore. `target` is `latest`, `backup` or `time`; only the last has a `time`."""

    service: str
    lineage: str
    backup: str | None
    target: str
    time: int | None

    @classmethod
    def parse(cls, raw: Json) -> "Source":
        target = raw["target"]
        name, instant = ("time", target["time"]) if isinstance(target, dict) else (target, None)
        return cls(raw["service"], raw["lineage"], raw.get("backup"), name, instant)

    def choose(self, backups: list[BackupInfo]) -> BackupInfo:
        """The named backup, or else the newest one that was complete at the target time."""
        suitable = [one for one in backups if self.backup in (None, one.id) and (self.time is None or one.finished <= self.time)]
        if suitable:
            return max(suitable, key=lambda one: one.finished)
        hint = f"`muster backup ls {self.service}` shows what can be restored"
        if self.backup and all(one.id != self.backup for one in backups):
            raise Failure("backup-not-found", f"the repository has no backup {self.backup} of `{self.service}`", hint)
        if backups and self.time is not None:
            raise Failure("outside-window", f"no backup of `{self.service}` was complete at {format_time(self.time)}", hint)
        raise Failure("no-backup", f"the repository has no backup of `{self.service}`", hint)


def write_json(path: Path, value: object) -> None:
    """Replaces a file atomically and durably."""
    part = path.with_name(f"{path.name}.part")
    with open(part, "w") as file:
        json.dump(value, file)
        file.flush()
        os.fsync(file.fileno())
    part.replace(path)


class Run:
    """One order in progress. It has a process of its own, in which a withdrawal raises `Cancelled`."""

    def __init__(self, assignment: Json) -> None:
        self.number: int = assignment["order"]["number"]
        self.lineage: str | None = assignment.get("lineage")
        # The fields of `Work` when the order started.
        self.work: Json = assignment["order"]["work"]
        self.report: Json = {"number": self.number, "state": "running", "phase": "starting"}

    @property
    def source(self) -> Source:
        return Source.parse(self.work["source"])

    def current_work(self) -> Json:
        """The fields of `Work` now."""
        order = read_assignment().get("order")
        if not order or order["number"] != self.number:
            raise Cancelled
        work: Json = order["work"]
        return work

    def progress(self, phase: str, percent: float | None = None) -> None:
        """Can be called often: the daemon limits the rate of reports."""
        if phase != self.report["phase"]:
            print(f"order {self.number}: {phase}", flush=True)
        self.update(phase=phase, percent=None if percent is None else max(0, min(100, int(percent))))

    def await_stop(self) -> None:
        """Returns when the app has stopped."""
        self.update(state="awaiting_stop", phase="waiting for the app to stop", percent=None)
        while not self.current_work()["stopped"]:
            time.sleep(0.1)

    def resume_app(self) -> None:
        self.update(state="resumable")

    def succeed(self, result: Result) -> None:
        self.update(state="done", phase="", percent=None, **asdict(result))

    def fail(self, failure: Failure) -> None:
        self.update(state="failed", percent=None, error=failure.to_json())

    def update(self, **fields: object) -> None:
        if any(self.report.get(name) != value for name, value in fields.items()):
            self.report.update(fields)
            write_json(PROGRESS_FILE, self.report)


class Driver:
    """One backup method. An order gets a new instance, and the daemon keeps another one for `tick`.

    Every order can be started again after it was killed at any point.
    """

    def __init__(self, config: Config) -> None:
        self.config = config

    def destination(self, run: Run) -> Location:
        """Where a backup goes."""
        if run.lineage is None:
            raise Failure("no-lineage", "the backup was ordered without a lineage")
        return self.config.location(self.config.service, run.lineage)

    def origin(self, run: Run) -> Location:
        """Where a restore reads."""
        return self.config.location(run.source.service, run.source.lineage)

    def tick(self, assignment: Json) -> Json | None:
        """Called twice a second in every sidecar, in a thread of its own, also during orders. Returns the `Archive` report."""
        return None

    def backup(self, run: Run) -> Result:
        raise self.unsupported("backup")

    def stage(self, run: Run) -> Result:
        raise self.unsupported("stage")

    def clone(self, run: Run) -> Result:
        raise self.unsupported("clone")

    def serve(self, run: Run) -> Result:
        raise self.unsupported("serve")

    def load(self, run: Run) -> Result:
        raise self.unsupported("load")

    def upgrade(self, run: Run) -> Result:
        raise self.unsupported("upgrade")

    @staticmethod
    def inventory(location: Location) -> Inventory:
        """Reads only the repository, with the tools of the image muster/backup:3. A missing repository is empty."""
        raise NotImplementedError

    def unsupported(self, action: str) -> Failure:
        return Failure("unsupported-order", f"the method {self.config.method} has no action `{action}`")


def driver_of(method: str) -> type[Driver]:
    if method not in METHODS:
        raise Failure("unsupported-order", f"this image knows no backup method `{method}`", "build the current image: `muster image build`")
    driver: type[Driver] = importlib.import_module(f"{__package__}.{method}").DRIVER
    return driver
