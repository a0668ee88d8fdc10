"""Periodic work that can block, and so must not run in the thread of `monitor`."""
import contextlib
import subprocess
import time

from . import accounts, admission, config, databases, events, peers, sql, tables, zones
from .log import log
from .protocol import POLL_INTERVAL, Status
from .state import State
from .volume import Volume, size_of

INTERVAL = 1.0
# A new writer waits before it runs events, so that the previous one has stopped them.
EVENTS_DELAY = 2.0
COLLATIONS_INTERVAL, KEYLESS_INTERVAL = 3.0, 60.0
SIZE_INTERVAL, TRANSFER_INTERVAL = 30.0, 2.0


class WriteCheck:
    """Writes a row on the writer. Replicas hold the connection too, so that they have it even if clients take all others."""

    def __init__(self, state: State) -> None:
        self.state = state
        self.db: sql.Connection = None
        self.converged = False

    def step(self) -> float:
        try:
            if self.db is None and self.state.current(time.monotonic()):
                self.db = sql.connect(blocking=True)
            if self.db is not None:
                self.check()
        except sql.ERRORS as error:
            log(f"write check: {error}")
            sql.close(self.db)
            self.db = None
        return INTERVAL

    def check(self) -> None:
        if not self.state.current(time.monotonic()).get("writer"):
            self.db.ping(reconnect=False)
            self.converged = False
            return
        tables.write_heartbeat(self.db, self.state.name)
        self.state.written_at = time.monotonic()
        if not self.converged:
            accounts.converge(self.db, config.load())
            self.converged = True


class Schema:
    """Maintains scheduled events and time zones, and finds objects that differ from the spec."""

    def __init__(self, state: State, volume: Volume) -> None:
        self.state, self.volume = state, volume
        self.db: sql.Connection = None
        self.prepared = self.owns_events = False
        self.promoted_at: float | None = None
        self.collations_due = self.keyless_due = 0.0

    def step(self) -> float:
        now = time.monotonic()
        try:
            if sample := self.state.current(now):
                self.db = self.db or sql.connect(blocking=True)
                self.maintain(sample, config.load(), now)
        except (*sql.ERRORS, subprocess.CalledProcessError) as error:
            log(f"maintenance: {error}")
            sql.close(self.db)
            self.db = None
        return INTERVAL

    def maintain(self, sample: Status, wanted: config.Config, now: float) -> None:
        state = self.state
        if state.cluster:
            self.schedule_events(wanted["events"], now)
        if sample.get("writer") and now >= self.collations_due:
            self.collations_due = now + COLLATIONS_INTERVAL
            state.findings = {**state.findings, **databases.differences(self.db, wanted)}
        if sample.get("writer") and state.cluster and now >= self.keyless_due:
            self.keyless_due = now + KEYLESS_INTERVAL
            state.findings = {**state.findings, "keyless": databases.keyless(self.db)}
        if sample.get("synced") and not self.prepared:
            zones.refresh(self.db, self.volume)
            if state.cluster:
                events.contribute(self.db)
            self.prepared = True

    def schedule_events(self, enabled: bool, now: float) -> None:
        self.promoted_at = (self.promoted_at or now) if self.state.is_active_writer(time.monotonic()) else None
        owns = self.promoted_at is not None and now - self.promoted_at >= EVENTS_DELAY
        if owns:
            events.reconcile(self.db, promoted=not self.owns_events)
        self.owns_events = owns
        events.schedule(self.db, owns and enabled)


def measure_data(state: State, volume: Volume) -> float:
    with contextlib.suppress(OSError):
        volume.prune_failure_logs()
        size = size_of(volume.data)
        if size != state.data_bytes:
            state.data_bytes, state.resized_at = size, time.monotonic()
    return SIZE_INTERVAL


def watch_peers(state: State, volume: Volume) -> float:
    """While the server does not respond: finds out whether it was replaced as the writer, or how far its state transfer is."""
    if not state.current(time.monotonic()) and state.sample.get("writer"):
        view = state.sample.get("view")
        if any(peer.get("writer") for peer in peers.statuses().values()):
            state.replaced_in = view
    elif not state.sampled_at and volume.incoming.exists():
        with contextlib.suppress(OSError):
            done = size_of(volume.incoming)
            if done != state.transfer.get("done") or not state.transfer["total"]:
                total = admission.data_size(state.transfer.get("total", 0), peers.statuses())
                state.transfer = {"done": done, "total": total, "seconds": int(time.monotonic() - state.started_at)}
        return TRANSFER_INTERVAL + POLL_INTERVAL
    return POLL_INTERVAL
