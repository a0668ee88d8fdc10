"""The directory into which the member's archive_command copies WAL. It is not created before the member has data."""

import contextlib
import os
from pathlib import Path

from .wal import HISTORY_NAME, SEGMENT_NAME


class Spool:
    def __init__(self, volume: Path) -> None:
        self.directory = volume / "spool"
        self._gap = self.directory / "gap"

    def files(self) -> list[Path]:
        """In the order of archiving: a history file sorts before the segments of its timeline."""
        names = os.listdir(self.directory) if self.directory.is_dir() else []
        return [self.directory / name for name in sorted(names) if SEGMENT_NAME.fullmatch(name) or HISTORY_NAME.fullmatch(name)]

    def adopt(self, lineage: str) -> None:
        """Discards what was meant for another lineage: it may belong to the timeline that caused the change."""
        mark = self.directory / "lineage"
        previous = mark.read_text() if mark.exists() else ""
        if previous == lineage or not self.directory.is_dir():
            return
        if previous:
            for file in self.files():
                file.unlink()
        # On a full disk the mark stays empty, and pushing must continue.
        with contextlib.suppress(OSError):
            mark.write_text(lineage)

    def discard_timeline(self, timeline: int) -> None:
        for file in self.files():
            if int(file.name[:8], 16) == timeline:
                file.unlink()

    def take_gap(self) -> int | None:
        """When WAL was first dropped since the last call."""
        try:
            since = int(self._gap.stat().st_mtime * 1000)
        except FileNotFoundError:
            return None
        self._gap.unlink()
        return since

    def renew_tail_lease(self) -> None:
        self.directory.mkdir(mode=0o700, exist_ok=True)
        (self.directory / "tail-lease").touch()

    def disk_bytes(self) -> int:
        return sum(file.stat().st_blocks * 512 for file in self.files())
