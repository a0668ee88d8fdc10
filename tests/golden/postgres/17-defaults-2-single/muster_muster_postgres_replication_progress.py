"""Measures how much of a copy or a catch-up is left, and estimates how long it will take."""

import json
import re
import time
from collections import deque
from typing import Any

from .. import server

# A replica that is closer to the primary than this is not catching up.
CAUGHT_UP = 64 << 20
# Seconds: between two published values, of the window for the rate, and without movement until it counts as stalled.
PUBLISH, WINDOW, STALLED = 10, 120, 60


def replay_position(status: dict[str, Any]) -> int | None:
    """Until a server accepts connections, only the title of its startup process says where it is."""
    if position := status.get("xlog", {}).get("replayed_location"):
        return int(position)
    for title in server.titles().values():
        if segment := re.search(r"startup recovering [0-9A-F]{8}([0-9A-F]{8})([0-9A-F]{8})", title):
            return (int(segment[1], 16) << 32) + int(segment[2], 16) * server.SEGMENT
    return None


def measure() -> tuple[str, int, int] | None:
    """The phase, its position and its target, in bytes."""
    if server.COPY_PROGRESS.exists():
        done, total = json.loads(server.COPY_PROGRESS.read_text())
        return "copy", done, total
    if server.postmaster() is None or not server.is_standby():
        return None
    status = server.get(f"{server.PATRONI}/patroni")
    position = replay_position(status)
    if position is None:
        return None
    if status.get("replication_state") == "streaming":
        target = max(status.get("latest_end_lsn", 0), status["xlog"]["received_location"])
    else:
        leaders = [member for member in server.get(f"{server.PATRONI}/cluster")["members"] if member["role"] == "leader"]
        target = server.get(leaders[0]["api_url"]).get("xlog", {}).get("location", 0) if leaders else 0
    return ("replay", position, target) if target - position > CAUGHT_UP else None


class Progress:
    def __init__(self) -> None:
        self.published: dict[str, Any] | None = None
        self.published_at = 0.0
        self.phase = ""
        self.samples: deque[tuple[float, int, int]] = deque()
        # The best result of each phase. A copy that keeps starting over, or a replica that falls behind, does not improve it.
        self.best: dict[str, int] = {}
        self.improved_at = 0.0

    def update(self) -> None:
        try:
            measured = measure()
        except OSError:
            # Patroni is slow on a busy host.
            if time.monotonic() - self.published_at < STALLED:
                return
            measured = None
        self.record(time.monotonic(), measured)

    def record(self, now: float, measured: tuple[str, int, int] | None) -> None:
        if measured is None:
            self.published = None
            self.best.pop("replay", None)
            self.samples.clear()
            return
        phase, position, target = measured
        if phase != self.phase or (self.samples and position < self.samples[-1][1]):
            self.samples.clear()
        if phase == "replay":
            self.best.pop("copy", None)
        left = max(target - position, 0)
        result = position if phase == "copy" else -left
        if phase not in self.best or result > self.best[phase]:
            self.best[phase], self.improved_at = result, now
        self.phase = phase
        self.samples.append((now, position, left))
        while now - self.samples[0][0] > WINDOW:
            self.samples.popleft()
        if any(now - at >= STALLED and earlier == position for at, earlier, _ in self.samples):
            self.published = None
        elif self.published is None or len(self.samples) <= 2 or now - self.published_at >= PUBLISH:
            began, _, left_then = self.samples[0]
            seconds = round(left * (now - began) / (left_then - left)) if left_then > left else None
            total = target if phase == "copy" else None
            advancing = now - self.improved_at < WINDOW
            self.published = {"left": left, "total": total, "seconds": seconds, "advancing": advancing}
            self.published_at = now
