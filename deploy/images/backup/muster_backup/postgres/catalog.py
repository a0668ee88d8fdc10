"""What a lineage holds: its backups, its WAL, and how far recovery gets from each backup."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from ..driver import Window
from ..errors import damaged
from ..process import ToolError
from . import tail
from .pgbackrest import DAMAGE, Backup, PgBackRest
from .tail import PIECE_NAME, Tail
from .wal import (
    HISTORY_NAME,
    SEGMENT_NAME,
    Commit,
    History,
    Record,
    Segment,
    last_commit,
    records_backwards,
)


@dataclass(frozen=True)
class Reach:
    """The WAL that follows a backup without a gap."""

    backup: Backup
    history: History
    # The last commit in it, if that is after the backup.
    commit: Commit | None
    # The first missing segment, if the archive continues after it.
    gap: Segment | None
    # A segment at the end that cannot be read.
    unreadable: Segment | None
    segments: int
    # The last segment, if the repository has only its tail.
    tail: Segment | None

    @property
    def end(self) -> int:
        """Recovery stops before the first commit after its target, so the target must precede the last commit."""
        return max(self.backup.info.finished, self.commit.time_ms - 1 if self.commit else 0)


class Catalog:
    """One listing of the repository."""

    def __init__(self, tool: PgBackRest) -> None:
        self.tool = tool
        self.stanza = tool.stanza()
        self.backups = self.stanza.backups if self.stanza else []
        self.segments: dict[Segment, str] = {}
        self.histories: dict[int, str] = {}
        pieces: dict[Segment, dict[int, str]] = {}
        self._last_tail: Tail | None = None
        self._commits: dict[Segment, Commit | None] = {}
        self._unreadable: set[Segment] = set()
        for path in tool.archived(self.stanza) if self.stanza else ():
            name = path.rpartition("/")[2]
            if SEGMENT_NAME.fullmatch(name.partition("-")[0]):
                self.segments[Segment.parse(name)] = path
            elif HISTORY_NAME.fullmatch(name):
                self.histories[int(name[:8], 16)] = path
            elif piece := PIECE_NAME.fullmatch(name):
                pieces.setdefault(Segment.parse(name), {})[int(piece[2])] = path
        # The pieces of the segments that are not in the repository.
        self.tails = {segment: paths for segment, paths in pieces.items() if segment not in self.segments}

    def history_text(self, timeline: int) -> str | None:
        if timeline not in self.histories:
            return None
        try:
            return self.tool.run("repo-get", self.histories[timeline])
        except ToolError as error:
            raise (damaged(f"the history of timeline {timeline} cannot be read") if error.exit_code in DAMAGE else error) from None

    @cached_property
    def tips(self) -> dict[int, int]:
        """The number of each timeline's last segment or tail."""
        return {segment.timeline: segment.number for segment in sorted([*self.segments, *self.tails])}

    @cached_property
    def branches(self) -> list[History]:
        """The timelines that no other one continues, the most recently written first.

        That need not be the highest: a member can be promoted and then lose to another one.
        """
        found: list[History] = []
        for timeline, tip in sorted(self.tips.items(), reverse=True):
            if not any(self._continues(later, Segment(timeline, tip)) for later in found):
                found.append(History.parse(timeline, self.history_text(timeline) or ""))
        if len(found) <= 1:
            return found
        written: dict[History, int] = {}
        for history in reversed(found):
            own = self._last_written(history)
            # Damage at its end must not make a restore choose an earlier timeline, and lose writes without an error.
            is_damaged = Segment(history.timeline, self.tips[history.timeline]) in self._unreadable
            written[history] = max([own, *written.values()]) if is_damaged else own
        return sorted(found, key=written.__getitem__, reverse=True)

    def _continues(self, later: History, tip: Segment) -> bool:
        """After a failover, the old timeline ends with a tail of the segment in which the new one begins."""
        if later.segment(tip.number) == tip:
            return True
        commit = self._last_commit(tip) if tip in self.tails else None
        return commit is not None and later.contains(tip.timeline, commit.lsn + 1)

    def _last_written(self, history: History) -> int:
        own = sorted((segment for segment in (*self.segments, *self.tails) if segment.timeline == history.timeline), reverse=True)
        return next((commit.time_ms for segment in own if (commit := self._last_commit(segment))), 0)

    def _last_commit(self, segment: Segment) -> Commit | None:
        if segment not in self._commits:
            self._commits[segment] = last_commit(self._content(segment), segment)
        return self._commits[segment]

    def _content(self, segment: Segment) -> bytes:
        """What can be read of a segment or its tail."""
        if segment in self.tails:
            found = self.tail(segment)
            content, is_damaged = found.content, found.is_damaged
        else:
            whole = self.tool.read_segment(self.segments[segment]) if segment in self.segments else b""
            content, is_damaged = whole or b"", whole is None
        if is_damaged:
            self._unreadable.add(segment)
        return content

    def tail(self, segment: Segment) -> Tail:
        """Only one is cached, because each failover leaves a tail."""
        if self._last_tail is None or self._last_tail.segment != segment:
            self._last_tail = tail.read(self.tool, segment, self.tails[segment])
        return self._last_tail

    def records_backwards(self, segment: Segment) -> Iterator[Record]:
        """None of a segment that is missing or damaged."""
        return records_backwards(self._content(segment), segment)

    def missing_from(self, backup: Backup) -> Segment | None:
        """A segment without which the backup itself cannot be restored."""
        own = (Segment(backup.first.timeline, number) for number in range(backup.first.number, backup.last.number + 1))
        return next((segment for segment in own if segment not in self.segments), None)

    def reach(self, backup: Backup) -> Reach:
        timeline = backup.last.timeline
        history = next((one for one in self.branches if one.contains(timeline, backup.stop_lsn)), History(timeline))
        end = backup.last.number
        while history.segment(end + 1) in self.segments:
            end += 1
        # Recovery can end in a tail, and never continues after one.
        following = history.segment(end + 1)
        last_tail = following if following in self.tails else None
        end += last_tail is not None
        gap = following if end < self.tips.get(history.timeline, 0) else None
        commit, unreadable = None, None
        for number in range(end, backup.last.number - 1, -1):
            segment = history.segment(number)
            commit = self._last_commit(segment)
            unreadable = segment if segment in self._unreadable else unreadable
            if commit:
                break
        commit = commit if commit and commit.lsn >= backup.stop_lsn else None
        return Reach(backup, history, commit, gap, unreadable, end - backup.first.number + 1, last_tail)

    def windows(self) -> list[Window]:
        merged: list[Window] = []
        for reach in (self.reach(backup) for backup in self.backups if not self.missing_from(backup)):
            if merged and reach.backup.info.finished <= merged[-1].end:
                merged[-1].end = max(merged[-1].end, reach.end)
            else:
                merged.append(Window(reach.backup.info.finished, reach.end))
        return merged
