"""Archives the tail of the primary's WAL every minute, and tells the member that it need not force segment switches."""

import contextlib
import time
from pathlib import Path

from ..process import ToolError
from . import server, tail
from .pgbackrest import PgBackRest
from .spool import Spool
from .tail import Tail
from .wal import SEGMENT_BYTES, Commit, Segment, last_commit, parse_lsn, starts_segment

INTERVAL_SECONDS = 60
# The member's archive-timeout.sh raises `archive_timeout` while the lease is younger than this.
LEASE_SECONDS = 75
FLUSHED = "SELECT pg_walfile_name(lsn), lsn FROM pg_current_wal_flush_lsn() lsn WHERE NOT pg_is_in_recovery()"


class TailArchiver:
    """For one run of a primary, whose timeline is known to be its own in the repository."""

    def __init__(self, volume: Path, tool: PgBackRest, timeline: int) -> None:
        self.volume, self.wal, self.spool = volume, volume / "pgdata" / "pg_wal", Spool(volume)
        self.tool, self.timeline = tool, timeline
        # The length of the newest tail in the repository.
        self.archived: dict[Segment, int] = {}
        self.checked_at = self.renewed_at = float("-inf")

    def resume(self, found: Tail) -> bool:
        """Continues a tail in the repository. False if this server did not write it."""
        self.archived = {found.segment: len(found.content)}
        own = self._read(found.segment, len(found.content))
        return own is None or own == found.content

    def is_due(self, is_urgent: bool) -> bool:
        return time.monotonic() - self.checked_at >= (1 if is_urgent else INTERVAL_SECONDS) and not self._has_backlog()

    def push(self) -> Commit | None:
        """Returns the last commit of the tail, if it has grown."""
        started = time.monotonic()
        current = self._flushed()
        # A segment that ended before the query must reach the repository first.
        if current is None or self._has_backlog():
            return None
        archived, commit = self.archived.get(current.segment, 0), None
        if len(current.content) > archived:
            tail.push(self.tool, current, archived)
            self.archived = {current.segment: len(current.content)}
            commit = last_commit(current.content, current.segment)
        self.checked_at = started
        self._renew_lease()
        return commit

    def keep_lease(self) -> None:
        """For an outage of the repository, in which a forced switch would archive nothing either."""
        if time.monotonic() - self.renewed_at < LEASE_SECONDS:
            self._renew_lease()

    def _renew_lease(self) -> None:
        self.renewed_at = time.monotonic()
        with contextlib.suppress(OSError):
            self.spool.renew_tail_lease()

    def _has_backlog(self) -> bool:
        # In this order, a segment that the server is archiving is found in one of the two.
        return any((self.wal / "archive_status").glob("*.ready")) or bool(self.spool.files())

    def _flushed(self) -> Tail | None:
        try:
            rows = server.query(self.volume, FLUSHED)
        except ToolError:
            # The health of the service reports a server that does not respond.
            return None
        if not rows or Segment.parse(rows[0][0]).timeline != self.timeline:
            return None
        number, length = divmod(parse_lsn(rows[0][1]), SEGMENT_BYTES)
        segment = Segment(self.timeline, number)
        content = self._read(segment, length)
        return None if content is None else Tail(segment, content)

    def _read(self, segment: Segment, length: int) -> bytes | None:
        """None if the server no longer has the segment. It renames a file before it overwrites it."""
        if length == 0:
            return b""
        path = self.wal / segment.name
        try:
            with open(path, "rb") as file:
                content = file.read(length)
        except OSError:
            return None
        return content if path.exists() and len(content) == length and starts_segment(content, segment) else None
