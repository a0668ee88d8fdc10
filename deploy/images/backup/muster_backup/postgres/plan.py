"""Chooses the backup, the timeline and the recovery target of a restore."""

import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from ..config import format_time, now_ms, read_assignment
from ..driver import Run, Source
from ..errors import Failure, damaged
from .catalog import Catalog
from .pgbackrest import Backup, PgBackRest
from .tail import Tail
from .wal import History, format_lsn

# The primary archives at least once a minute.
ARRIVAL_MS = 90_000
# How long the newest state is awaited from a primary that was asked for it. It may be down.
FLUSH_SECONDS = 30
# Segments are pushed in parallel, so a listing can show a gap that is about to close.
GAP_SECONDS = 5
_EPOCH = datetime.fromtimestamp(0, UTC)


@dataclass(frozen=True)
class Plan:
    backup: Backup
    history: History
    # PostgreSQL's recovery target. There always is one, because recovery without it takes damaged WAL for the end.
    target: dict[str, str]
    instant: int
    # At most so many segments are replayed.
    segments: int
    # Takes the place of the last segment.
    tail: Tail | None = None


class NotArchived(Failure):
    """The target is after the end of the archive, for now."""

    def __init__(self, source: Source, end: int) -> None:
        super().__init__("outside-window", f"the WAL archive of `{source.service}` ends at {format_time(end)}, before the requested time",
                         "choose an earlier time, or omit --at for the newest state")
        self.end = end


class Gap(Failure):
    def __init__(self, source: Source, end: int, missing: str) -> None:
        super().__init__("archive-gap", f"the WAL archive of `{source.service}` has a gap after {format_time(end)}: {missing} is missing",
                         f"choose a time with --at; `muster backup ls {source.service}` shows what can be restored")


def await_plan(run: Run, tool: PgBackRest) -> Plan:
    """Waits for WAL that is on its way, and for longer while the archive advances."""
    source, flush = run.source, read_assignment().get("flush")
    since, end = time.monotonic(), 0
    while True:
        try:
            plan = choose(Catalog(tool), source)
            reached = plan.instant
            if source.target != "latest" or reached >= (flush or 0) or (reached <= end and time.monotonic() - since > FLUSH_SECONDS):
                return plan
        except NotArchived as failure:
            reached = failure.end
            is_expected = flush or now_ms() - (source.time or 0) < ARRIVAL_MS
            if not is_expected or (reached <= end and time.monotonic() - since > ARRIVAL_MS / 1000):
                raise
        except Gap:
            reached = end
            if time.monotonic() - since > GAP_SECONDS:
                raise
        if reached > end:
            since, end = time.monotonic(), reached
        run.progress("waiting for the newest WAL")
        time.sleep(1)


def choose(catalog: Catalog, source: Source) -> Plan:
    candidates = catalog.backups
    if source.target != "backup" and source.backup is None and catalog.branches:
        # After a failover, a backup can contain writes that the new primary never had.
        surviving = [one for one in candidates if catalog.branches[0].contains(one.last.timeline, one.stop_lsn)]
        candidates = surviving if any(one.info.finished <= (source.time or one.info.finished) for one in surviving) else candidates
    info = source.choose([one.info for one in candidates])
    backup = next(one for one in candidates if one.info == info)
    if missing := catalog.missing_from(backup):
        raise damaged(f"WAL segment {missing.name} of backup {info.id} is missing")
    own_segments = backup.last.number - backup.first.number + 1
    at_its_end = Plan(backup, History(backup.last.timeline), {"recovery_target": "immediate"}, info.finished, own_segments)
    if source.target == "backup":
        return at_its_end
    reach = catalog.reach(backup)
    tail = catalog.tail(reach.tail) if reach.tail else None
    if source.time is not None and reach.commit and source.time < reach.commit.time_ms:
        # The target includes its whole millisecond.
        instant = _EPOCH + timedelta(milliseconds=source.time, microseconds=999)
        return Plan(backup, reach.history, {"recovery_target_time": instant.isoformat(" ")}, source.time, reach.segments, tail)
    if source.time == info.finished and reach.gap:
        return at_its_end
    if reach.unreadable:
        raise damaged(f"WAL segment {reach.unreadable.name} cannot be read")
    if reach.gap or reach.history != catalog.branches[0]:
        raise Gap(source, reach.end, f"segment {reach.gap.name}" if reach.gap else f"the way to timeline {catalog.branches[0].timeline}")
    if source.time is not None and source.time > info.finished:
        raise NotArchived(source, reach.end)
    if reach.commit is None:
        return at_its_end
    return Plan(backup, reach.history, {"recovery_target_lsn": format_lsn(reach.commit.lsn)}, reach.commit.time_ms, reach.segments, tail)
