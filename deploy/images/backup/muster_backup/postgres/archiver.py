"""Pushes the spool to the repository. Beside the primary, it also archives tails, and checks for gaps since the last backup."""

import math
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..access import check_access
from ..config import WORK, Json, Location, now_ms
from ..errors import Failure
from ..process import ToolError, write_private
from . import server
from .catalog import Catalog
from .pgbackrest import CONFLICT, PgBackRest, processes
from .spool import Spool
from .tail_archiver import TailArchiver
from .wal import (
    HISTORY_NAME,
    SEGMENT_BYTES,
    History,
    Segment,
    history_name,
    is_segment,
    last_commit,
)

# Holds the lineage while a backup can be taken: this is the primary, and its WAL belongs in that lineage.
READY_FILE = Path("/tmp/archive-ready")
# Created by a backup, and removed when the report reflects that backup.
AUDIT_FILE = Path("/tmp/archive-audit")
# Holds the number of the first segment that the running backup may need. Removed when such a segment is lost.
NEEDED_FILE = Path("/tmp/archive-needed")
AUDIT_SECONDS, AUDIT_GAP_SECONDS, RETRY_SECONDS, PUBLISH_SECONDS = 900, 30, 3, 5
# More files than this in the spool are a backlog.
BACKLOG = 16
# A segment is dropped when it has failed this often while others succeeded.
ATTEMPTS = 3
POSITION = """SELECT pg_walfile_name(pg_current_wal_flush_lsn()), system_identifier
              FROM pg_control_system() WHERE NOT pg_is_in_recovery()"""
# The commit gives recovery a record at which to stop.
COMMIT = "SELECT pg_current_xact_id()"
SWITCH = f"{COMMIT}; SELECT pg_switch_wal()"


class Conflict(Failure):
    def __init__(self, what: str) -> None:
        super().__init__("archive-conflict", f"another server has written to this lineage: {what}", "Muster opens a new lineage and takes a full backup")


def database_options(volume: Path) -> list[str]:
    return [f"--pg1-path={volume / 'pgdata'}", f"--pg1-socket-path={volume}", "--pg1-user=postgres"]


class Archiver:
    """Archives into one lineage."""

    def __init__(self, volume: Path, location: Location, uses_tails: bool) -> None:
        self.volume, self.data, self.spool = volume, volume / "pgdata", Spool(volume)
        self.location, self.tool = location, PgBackRest(location, io_seconds=10)
        self.uses_tails = uses_tails
        # The start time of the server, while its files say that it is the primary.
        self.incarnation: str | None = None
        # Known once the server has confirmed that it is the primary.
        self.history: History | None = None
        self.tails: TailArchiver | None = None
        self.error: Failure | None = None
        self.failures: Counter[str] = Counter()
        self.gap_since: int | None = None
        self.needs_backup = False
        self.pushed_to: int | None = None
        self.archived_to: int | None = None
        self.flushed: int | None = None
        self.retry_at = self.audit_at = self.publish_at = 0.0
        READY_FILE.unlink(missing_ok=True)

    def tick(self, flush: int | None) -> Json | None:
        self._follow_role()
        self.spool.adopt(self.location.lineage)
        if dropped := self.spool.take_gap():
            self._note_gap(dropped)
        if time.monotonic() >= self.retry_at and not isinstance(self.error, Conflict):
            try:
                self._work(flush)
                self.error = None
            except Failure as failure:
                self.error, self.audit_at = self._explain(failure), 0.0
                # While the repository responds, each attempt lists the archive.
                self.retry_at = time.monotonic() + RETRY_SECONDS * (4 if self.error is failure else 1)
                if isinstance(failure, Conflict):
                    READY_FILE.unlink(missing_ok=True)
                elif self.tails and self.error is not failure:
                    self.tails.keep_lease()
        return self._report()

    def _follow_role(self) -> None:
        status = server.postmaster_status(self.data)
        is_primary = not (self.data / "standby.signal").exists() and (self.volume / ".s.PGSQL.5432").exists()
        incarnation = status[0] if status and status[1] == "ready" and is_primary else None
        if incarnation != self.incarnation:
            self.incarnation, self.history, self.tails, self.error = incarnation, None, None, None
            self.gap_since, self.needs_backup, self.pushed_to, self.archived_to = None, False, None, None
            self.retry_at = self.audit_at = 0.0
            READY_FILE.unlink(missing_ok=True)

    def _note_gap(self, since: int) -> None:
        if self.incarnation:
            self.gap_since, self.audit_at = self.gap_since or since, min(self.audit_at, time.monotonic() + RETRY_SECONDS)

    def _explain(self, failure: Failure) -> Failure:
        try:
            check_access(self.location.repository)
        except Failure as cause:
            return failure if isinstance(failure, Conflict) else cause
        return failure

    def _work(self, flush: int | None) -> None:
        is_audit_due = self.incarnation and (time.monotonic() >= self.audit_at or AUDIT_FILE.exists())
        if self.error or is_audit_due or self.spool.files():
            # Fails at once, whereas pgBackRest would retry for minutes, in which the report would not change.
            check_access(self.location.repository)
        if is_audit_due:
            is_requested = AUDIT_FILE.exists()
            self._audit()
            if is_requested:
                AUDIT_FILE.unlink(missing_ok=True)
                return
        if self.history and flush and flush != self.flushed and now_ms() > flush + 1:
            server.query(self.volume, COMMIT if self.tails else SWITCH)
            self.flushed = flush
        until = time.monotonic() + PUBLISH_SECONDS
        while time.monotonic() < until and (files := self.spool.files()):
            self._push_next(files)
        if self.tails and self.tails.is_due(is_urgent=bool(flush and (self.pushed_to or 0) < flush)):
            check_access(self.location.repository)
            if commit := self.tails.push():
                self.pushed_to = commit.time_ms - 1

    def _push_next(self, files: list[Path]) -> None:
        if HISTORY_NAME.fullmatch(files[0].name):
            if not self._push_history(files[0], Catalog(self.tool)):
                return self._conflict(files[0])
            return files[0].unlink()
        batch = [file for file in files[: max(2, processes())] if file.name[:8] == files[0].name[:8]]
        with ThreadPoolExecutor(len(batch)) as pool:
            errors = dict(zip(batch, pool.map(self._try_push, batch), strict=True))
        pushed = [file for file, error in errors.items() if error is None]
        if len(pushed) == len(batch):
            self._note_pushed(pushed)
        for file in pushed:
            file.unlink()
        for file, error in errors.items():
            if error and error.exit_code in CONFLICT:
                return self._conflict(file)
            if error:
                return self._failed(file, error, is_alone=bool(pushed))

    def _try_push(self, file: Path) -> ToolError | None:
        try:
            self.tool.run("archive-push", str(file))
        except ToolError as error:
            return error
        return None

    def _push_history(self, file: Path, catalog: Catalog) -> bool:
        """False if the repository has another history of this timeline, which pgBackRest would overwrite."""
        present = catalog.history_text(int(file.name[:8], 16))
        if present is None:
            self.tool.run("archive-push", str(file))
        return present in (None, file.read_text(errors="replace"))

    def _note_pushed(self, files: list[Path]) -> None:
        commits = (last_commit(file.read_bytes(), Segment.parse(file.name)) for file in reversed(files))
        self.pushed_to = next((commit.time_ms - 1 for commit in commits if commit), self.pushed_to)

    def _conflict(self, file: Path) -> None:
        timeline = int(file.name[:8], 16)
        if self.history and timeline == self.history.timeline:
            raise Conflict(f"it has different content for {file.name}")
        print(f"archive: the repository has another {file.name}; discarding the backlog of timeline {timeline}", flush=True)
        self.spool.discard_timeline(timeline)

    def _failed(self, file: Path, error: ToolError, is_alone: bool) -> None:
        self.failures[file.name] += is_alone
        if self.failures[file.name] < ATTEMPTS:
            raise error
        print(f"archive: dropping {file.name}, which cannot be pushed", flush=True)
        del self.failures[file.name]
        file.unlink()
        self._note_gap(now_ms())

    def _audit(self) -> None:
        try:
            rows = server.query(self.volume, POSITION)
        except ToolError:
            # The health of the service reports a server that does not respond.
            self.audit_at = time.monotonic() + RETRY_SECONDS
            return
        if not rows:
            return
        current, catalog = Segment.parse(rows[0][0]), Catalog(self.tool)
        if catalog.stanza is None:
            self.tool.run("stanza-create", *database_options(self.volume))
        elif catalog.stanza.system_id != int(rows[0][1]):
            raise Conflict("it belongs to a database with another system identifier")
        file = self.data / "pg_wal" / history_name(current.timeline)
        if file.exists() and not self._push_history(file, catalog):
            raise Conflict(f"another promotion has taken timeline {current.timeline}")
        if self.uses_tails and self.tails is None:
            self.tails = self._resume_tails(catalog, current)
        self.history = history = History.parse(current.timeline, file.read_text(errors="replace") if file.exists() else "")
        write_private(READY_FILE, self.location.lineage)
        backups = [one for one in catalog.backups if history.contains(one.last.timeline, one.stop_lsn)]
        needed = _needed_segment()
        first = backups[0].first.number if backups else needed or current.number
        lost = self._fill(catalog, history, range(first, current.number))
        if needed and lost and lost[-1].number >= needed == _needed_segment():
            NEEDED_FILE.unlink(missing_ok=True)
        has_gap = bool(lost and backups) and lost[-1].number >= backups[-1].first.number
        self.gap_since = (self.gap_since or now_ms()) if has_gap else None
        # A new timeline alone needs none: recovery follows it, and a backup would pause commits while the old primary rejoins.
        self.needs_backup = has_gap or not backups
        self.audit_at = time.monotonic() + (AUDIT_GAP_SECONDS if has_gap else AUDIT_SECONDS)

    def _resume_tails(self, catalog: Catalog, current: Segment) -> TailArchiver:
        tails = TailArchiver(self.volume, self.tool, current.timeline)
        if current in catalog.tails:
            found = catalog.tail(current)
            # Two promotions at the same position have the same history.
            if not tails.resume(found):
                raise Conflict(f"it has different content for the tail of {current.name}")
            if found.is_damaged:
                # The complete segment takes its place.
                server.query(self.volume, SWITCH)
        return tails

    def _fill(self, catalog: Catalog, history: History, numbers: range) -> list[Segment]:
        """Pushes from pg_wal what was dropped, or was left in the spool of a previous primary. Returns what is lost."""
        # In this order, a segment that the server is archiving is found in one of the two.
        waiting = {file.stem for file in (self.data / "pg_wal" / "archive_status").glob("*.ready")}
        waiting.update(file.name for file in self.spool.files())
        missing = (segment for segment in map(history.segment, numbers) if segment not in catalog.segments)
        return [segment for segment in missing if segment.name not in waiting and not self._push_from_server(segment)]

    def _push_from_server(self, segment: Segment) -> bool:
        original, copy = self.data / "pg_wal" / segment.name, WORK / segment.name
        try:
            content = original.read_bytes()
            # The server renames a file before it overwrites it.
            if not original.exists() or not is_segment(content, segment):
                return False
            copy.write_bytes(content)
            error = self._try_push(copy)
        except OSError:
            return False
        finally:
            copy.unlink(missing_ok=True)
        # On a conflict, the previous primary has just pushed its own copy.
        return error is None or error.exit_code in CONFLICT

    def _report(self) -> Json | None:
        is_behind = self.error is not None or len(self.spool.files()) > BACKLOG
        if not self.incarnation and not is_behind:
            return None
        if self.gap_since is None and self.pushed_to != self.archived_to and time.monotonic() >= self.publish_at:
            self.archived_to, self.publish_at = self.pushed_to, time.monotonic() + PUBLISH_SECONDS
        return {
            "lineage": self.location.lineage,
            "archived_to": self.archived_to if self.history else None,
            "queued_bytes": _rounded(self.spool.disk_bytes()) if is_behind else 0,
            "error": self.error.to_json() if self.error else None,
            "gap_since": self.gap_since,
            "needs_backup": self.needs_backup and not is_behind,
            "needs_lineage": isinstance(self.error, Conflict),
        }


def _needed_segment() -> int | None:
    try:
        return int(NEEDED_FILE.read_text())
    except FileNotFoundError:
        return None


def _rounded(size: int) -> int:
    """Up to a power of two times 1 MiB, then to multiples of 8 segments, so that the report changes rarely."""
    step = 8 * SEGMENT_BYTES
    return math.ceil(size / step) * step if size > step else size and max(1 << 20, 1 << (size - 1).bit_length())
