"""Limits the rate at which a member receives a state transfer (ADR 59)."""
import contextlib
import os
import signal
import time
from pathlib import Path

from . import admission, peers
from .log import log
from .protocol import Statuses
from .volume import Volume, read

BYTES_PER_SECOND_AND_CORE = 32 << 20
# The rate is raised for a transfer that would take longer.
PACED_SECONDS = 3600
STEP = 0.1
# The donor streams its redo log too, and must not wait until that wraps around.
PAUSE_MAX = 0.5
RECEIVER = "mbstream"


def rate(attempts: str, others: Statuses) -> int | None:
    """None if the transfer is urgent: an earlier one failed, or the donor is the only member that serves."""
    if attempts != "1" or len(admission.in_primary(others)) < 2:
        return None
    return max(BYTES_PER_SECOND_AND_CORE * len(os.sched_getaffinity(0)), admission.data_size(0, others) // PACED_SECONDS)


def receivers() -> list[int]:
    found = []
    for name in Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if name.read_text().strip() == RECEIVER:
                found.append(int(name.parent.name))
    return found


def received(process: int) -> int:
    counters = dict(line.split(": ") for line in Path(f"/proc/{process}/io").read_text().splitlines())
    return int(counters["rchar"])


def hold(process: int, limit: int) -> None:
    """Suspends the process whenever it is ahead of the limit, until it exits. A stall earns no credit."""
    with contextlib.suppress(OSError):
        before, due = received(process), time.monotonic()
        while True:
            time.sleep(STEP)
            total, now = received(process), time.monotonic()
            before, due = total, max(due + (total - before) / limit, now)
            if due > now:
                os.kill(process, signal.SIGSTOP)
                time.sleep(min(due - now, PAUSE_MAX))
                os.kill(process, signal.SIGCONT)


def step(volume: Volume) -> float:
    """Paces the transfer that is being received, if any. Returns the delay before the next call."""
    for process in receivers() if volume.incoming.exists() else []:
        if limit := rate(read(volume.attempts), peers.statuses()):
            log(f"receiving the state transfer at up to {limit >> 20} MiB/s")
            hold(process, limit)
    return 0.5
