"""Evaluates what limits a member: connections, flow control and the size of the write-set cache."""
import collections
from typing import Any

WINDOW = 10.0
# Shares of the window during which flow control paused writes: where throttling begins, and where it ends.
THROTTLED, RELIEVED = 0.5, 0.2
GCACHE_MAX = 16 << 30


class Pressure:
    """Conditions last for at least a window, so that the status does not flicker."""

    def __init__(self) -> None:
        self.pauses: collections.deque[tuple[float, int]] = collections.deque()
        self.sampled = self.full_until = 0.0
        self.limit = 0
        self.throttled = False

    def add(self, now: float, connections: int, limit: int, paused_ns: int) -> None:
        self.sampled, self.limit = now, limit
        if connections >= limit:
            self.full_until = now + WINDOW
        self.pauses.append((now, paused_ns))
        while len(self.pauses) > 1 and now - self.pauses[1][0] >= WINDOW:
            self.pauses.popleft()
        then, before = self.pauses[0]
        share = (paused_ns - before) / 1e9 / max(now - then, WINDOW)
        self.throttled = share >= (RELIEVED if self.throttled else THROTTLED)

    def status(self, now: float) -> dict[str, Any]:
        return {"max_connections": self.limit, "full": now < self.full_until, "throttled": self.throttled}


def gcache(least: int, data: int, spare: int) -> int:
    """Doubles up to a quarter of the data and a tenth of the spare disk space."""
    size = least
    while 2 * size <= min(data // 4, spare // 10, GCACHE_MAX):
        size *= 2
    return size
