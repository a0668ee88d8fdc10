"""The state that the threads share, and the responses that follow from it. There is no lock: fields are replaced whole."""
import threading
from typing import Any, NamedTuple

from .config import Config
from .election import Proxies
from .pressure import Pressure
from .protocol import CLOSED, DRAINING, OPEN, Status

SAMPLE_LIFETIME = 1.5
WRITE_CHECK_LIFETIME = 3.0
# For this time, a new server that does not respond counts as joining.
START_GRACE = 20.0
# A state transfer that has not grown for this time has failed.
TRANSFER_STALL = 120.0


class Disk(NamedTuple):
    free: int
    # A state transfer was requested; it has written data; the time since its last file arrived.
    transfer_requested: bool = False
    partial: bool = False
    received_ago: float | None = None


class State:
    def __init__(self, config: Config, history: str) -> None:
        self.name, self.cluster = config["name"], config["cluster"]
        self.stop = threading.Event()
        self.proxies = Proxies()
        self.why = "starting"
        # Written by the main thread.
        self.gcache_bytes = config["gcache_bytes"]
        self.recovering = self.bootstrapping = self.leaving = False
        self.started_at = 0.0
        # Written by `monitor`. `sampled_at` is 0 until the server first responds.
        self.sample: Status = {}
        self.sampled_at = 0.0
        self.history = history
        self.read_only = True
        self.donor_available = False
        self.pressure = Pressure()
        # Written by `maintenance`.
        self.written_at = self.resized_at = 0.0
        self.data_bytes = 0
        self.findings: dict[str, Any] = {}
        self.transfer: dict[str, int] = {}
        # The view in which this member stalled as the writer and was replaced. `monitor` clears it.
        self.replaced_in: str | None = None

    def current(self, now: float) -> Status:
        """The last sample, or an empty one if the server has stalled."""
        return self.sample if now - self.sampled_at <= SAMPLE_LIFETIME else {}

    def is_active_writer(self, now: float) -> bool:
        sample = self.current(now)
        return bool(sample.get("writer")) and not sample.get("awaits") and self.replaced_in is None

    def check_write(self, proxy: str, now: float) -> int:
        """A stalled writer keeps its sessions until it is replaced. A writer that is a donor continues to write."""
        stalled, sample = not self.current(now), self.sample
        if self.leaving or self.replaced_in is not None or not (has_all_data(sample) and sample.get("writer")):
            code = CLOSED
        elif stalled:
            code = DRAINING
        else:
            code = CLOSED if sample.get("awaits") else OPEN
        self.proxies.record(proxy, code == OPEN, now)
        return code

    def check_read(self, now: float) -> int:
        return OPEN if self.current(now).get("synced") and not self.leaving else CLOSED

    def check_replica(self, now: float) -> int:
        sample = self.sample
        if sample.get("writer") or not sample.get("primary"):
            return CLOSED
        return OPEN if self.read_only and self.check_read(now) == OPEN else DRAINING

    def status(self, disk: Disk, now: float) -> dict[str, Any]:
        sample = self.current(now)
        server = sample or self.joining(disk, now)
        writer = bool(sample.get("writer"))
        own: Status = {
            "name": self.name,
            "leaving": self.leaving or self.stop.is_set(),
            "why": self.why if server or not self.sampled_at else "does not answer",
            "writes": writer and now - self.written_at <= WRITE_CHECK_LIFETIME,
            "bytes": self.data_bytes,
            "history": self.history,
            # The next writer does not wait for sessions that this member is unable to end.
            "followed": self.proxies.route_here(now) or (bool(self.proxies.admitted) and has_all_data(sample)),
            "begins": self.bootstrapping,
            "free": disk.free,
        }
        return {**server, **own, **(self.pressure.status(now) if sample else {}), **(self.findings if writer else {})}

    def joining(self, disk: Disk, now: float) -> Status:
        """Stands in for the sample during crash recovery or a state transfer, when the server accepts no connection."""
        uptime = now - self.started_at
        starting = self.started_at and not self.sampled_at and uptime < START_GRACE
        # A transfer whose donor lost power leaves its files behind.
        if not (self.recovering or starting or (self.donor_available and (disk.transfer_requested or disk.partial))):
            return {}
        preparing = disk.received_ago is not None and disk.received_ago < uptime
        status: Status = {"state": "Joining", "copying": preparing or (disk.partial and now - self.resized_at < TRANSFER_STALL)}
        if status["copying"] and self.transfer:
            status["transfer"] = self.transfer
        return status


def has_all_data(sample: Status) -> bool:
    return bool(sample.get("synced") or sample.get("donor"))
