"""What a lineage holds: its backups, its WAL, and how far recovery gets from each backup."""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property

from ..driver import Window
from ..errors import damaged
from ..process import ToolError
from .pgbackrest import DAMAGE, Backup, PgBackRest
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
        self._commits: dict[Segment, Commit | None] = {}
        self._unreadable: set[Segment] = set()
        for path in tool.archived(self.stanza) if self.stanza else ():
            name = path.rpartition("/")[2]
            if SEGMENT_NAME.fullmatch(name.partition("-")[0]):
                self.segments[Segment.parse(name)] = path
            elif HISTORY_NAME.fullmatch(name):
                self.histories[int(name[:8], 16)] = path

    def history_text(self, timeline: int) -> str | None:
        if timeline not in self.histories:
            return None
        try:
            return self.tool.run("repo-get", self.histories[timeline])
        except ToolError as error:
            raise (damaged(f"the history of timeline {timeline} cannot be read") if error.exit_code in DAMAGE else error) from None

    @cached_property
    def tips(self) -> dict[int, int]:
        """The number of each timeline's last segment."""
        return {segment.timeline: segment.number for segment in sorted(self.segments)}

    @cached_property
    def branches(self) -> list[History]:
        """The timelines that no other one continues, the most recently written first.

        That need not be the highest: a member can be promoted and then lose to another one.
        """
        found: list[History] = []
        for timeline, tip in sorted(self.tips.items(), reverse=True):
            if not any(later.segment(tip).timeline == timeline for later in found):
                found.append(History.parse(timeline, self.history_text(timeline) or ""))
        return sorted(found, key=self._last_written, reverse=True) if len(found) > 1 else found

    def _last_written(self, history: History) -> int:
        own = sorted((segment for segment in self.segments if segment.timeline == history.timeline), reverse=True)
        return next((commit.time_ms for segment in own if (commit := self._last_commit(segment))), 0)

    def _last_commit(self, segment: Segment) -> Commit | None:
        if segment not in self._commits:
            content = self.tool.read_segment(self.segments[segment])
            if content is None:
                self._unreadable.add(segment)
            self._commits[segment] = None if content is None else last_commit(content, segment)
        return self._commits[segment]

    def records_backwards(self, segment: Segment) -> Iterator[Record]:
        """None of a segment that is missing or damaged."""
        content = self.tool.read_segment(self.segments[segment]) if segment in self.segments else None
        return records_backwards(content or b"", segment)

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
        gap = history.segment(end + 1) if end < self.tips.get(history.timeline, 0) else None
        commit, unreadable = None, None
        for number in range(end, backup.last.number - 1, -1):
            segment = history.segment(number)
            if segment in self.segments and (commit := self._last_commit(segment)):
                break
            unreadable = segment if segment in self._unreadable else unreadable
        commit = commit if commit and commit.lsn >= backup.stop_lsn else None
        return Reach(backup, history, commit, gap, unreadable, end - backup.first.number + 1)

    def windows(self) -> list[Window]:
        merged: list[Window] = []
        for reach in (self.reach(backup) for backup in self.backups if not self.missing_from(backup)):
            if merged and reach.backup.info.finished <= merged[-1].end:
                merged[-1].end = max(merged[-1].end, reach.end)
            else:
                merged.append(Window(reach.backup.info.finished, reach.end))
        return merged
