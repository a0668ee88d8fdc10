"""Decides which member becomes the writer, and when clients may use it.

The writer's name is in a replicated row, so the members of a view agree. A new writer accepts clients only after every proxy
has left the earlier ones.
"""
from collections.abc import Callable

from .protocol import REFUSALS, SILENCE, Status, Statuses

# A member with more queued write sets is lagging.
QUEUE_MAX = 20
# Free bytes below which a writer hands over, and those that its successor should have.
DISK_FULL, DISK_AMPLE = 64 << 20, 256 << 20


def should_claim(synced: bool, writer: str, members: list[str]) -> bool:
    """A writer outside the view can acknowledge nothing."""
    return synced and writer not in members


def successor(peers: Statuses, free: int) -> str | None:
    """A synced member with at least `free` bytes, preferably one that is not lagging."""
    eligible = [name for name, peer in peers.items() if peer.get("synced") and not peer.get("leaving") and peer.get("free", 0) >= free]
    return min(eligible, key=lambda name: (peers[name].get("queue", 0) > QUEUE_MAX, name), default=None)


class Proxies:
    """The proxies that send writes to this member. Each notices a new writer at a different time."""

    def __init__(self) -> None:
        # By address: the refusals since the last successful check, and the time of the last check.
        self.checks: dict[str, tuple[int, float]] = {}
        # Addresses that may have sessions. After a reload, a proxy's old process keeps its sessions but stops checking.
        self.admitted: frozenset[str] = frozenset()

    def record(self, address: str, accepted: bool, now: float) -> None:
        if accepted and address not in self.admitted:
            self.admitted |= {address}
        refusals = 0 if accepted else self.checks.get(address, (REFUSALS, 0))[0] + 1
        # Another thread reads the dictionary, so it is replaced and not modified.
        checks = self.checks | {address: (refusals, now)}
        self.checks = {proxy: (count, at) for proxy, (count, at) in checks.items() if count < REFUSALS and now - at < SILENCE}

    def route_here(self, now: float) -> bool:
        return any(now - at < SILENCE for _, at in self.checks.values())


class Succession:
    """Tracks the previous writer until no client can write to it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.previous: str | None = None
        self.in_use_at = 0.0

    def must_wait(self, writer: str, members: list[str], now: float, status_of: Callable[[str], Status | None]) -> bool:
        if writer != self.name:
            self.previous, self.in_use_at = writer, now
            return False
        if self.previous is None:
            return False
        # All members count, because the previous writer may itself have been waiting for an earlier one.
        for name in set(members) - {self.name}:
            peer = status_of(name)
            if peer is not None and (peer.get("writer") or peer.get("followed")):
                self.in_use_at = now
                return True
            if peer is None and name == self.previous and now - self.in_use_at < SILENCE:
                return True
        self.previous = None
        return False
