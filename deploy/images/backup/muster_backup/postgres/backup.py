"""Takes a base backup beside the primary, and expires old ones."""

import time
from collections.abc import Callable
from pathlib import Path

from ..config import now_ms
from ..driver import Result, Run
from ..errors import Failure
from ..process import ToolError, write_private
from . import omissions, server
from .archiver import AUDIT_FILE, NEEDED_FILE, POSITION, READY_FILE, database_options
from .pgbackrest import Backup, PgBackRest
from .wal import Segment

FULL_EVERY_MS = 7 * 24 * 3600 * 1000
# After backups are turned on, the primary archives only when the rolling update has reached it.
READY_SECONDS = 600
# How long the backup's own WAL may wait behind a backlog.
ARCHIVE_SECONDS = 600
AUDIT_SECONDS = 30


def take(run: Run, volume: Path, tool: PgBackRest) -> Result:
    if not _wait(run, "waiting for WAL archiving", READY_SECONDS, lambda: _ready_lineage() == run.lineage):
        raise Failure("not-archiving", "this member is not the primary, or does not archive WAL", "see the service in `muster status`")
    expire_before = run.work["expire_before"]
    kind = "full" if run.work["full"] or _is_full_due(_backups(tool), expire_before) else "diff"
    warnings = omissions.unlogged_tables(volume, volume / "pgdata")
    _copy(run, volume, tool, kind)
    AUDIT_FILE.touch()
    backups = _backups(tool)
    run.progress("expiring old backups")
    result = Result(backup=backups[-1].info, oldest=backups[0].info.finished, warnings=warnings)
    try:
        result.oldest = expire(tool, backups, expire_before, run.current_work()["keep"]).info.finished
    except ToolError as error:
        result.warnings.append(f"old backups were not expired: {error.message}")
    _wait(run, "checking the archive", AUDIT_SECONDS, lambda: not AUDIT_FILE.exists())
    return result


def _copy(run: Run, volume: Path, tool: PgBackRest, kind: str) -> None:
    phase = "copying all files" if kind == "full" else "copying changed files"
    run.progress(phase)
    # Without --no-resume, files of an interrupted backup would be reused without being read back.
    options = [f"--type={kind}", "--start-fast", "--no-resume", "--no-expire-auto", f"--archive-timeout={ARCHIVE_SECONDS}"]
    rows = server.query(volume, POSITION)
    write_private(NEEDED_FILE, str(Segment.parse(rows[0][0]).number if rows else 0))
    try:
        # pgBackRest would wait for a lost segment until its timeout.
        tool.run_with_progress(lambda percent: run.progress(phase, percent), "backup", *options, *database_options(volume),
                               must_stop=lambda: not NEEDED_FILE.exists())
    except ToolError:
        if NEEDED_FILE.exists():
            raise
        raise Failure("wal-dropped", "WAL that this backup needs was dropped before it could be archived",
                      "the backup is retried; if this recurs, free disk space or use a faster repository") from None
    finally:
        NEEDED_FILE.unlink(missing_ok=True)


def expire(tool: PgBackRest, backups: list[Backup], before: int, keep: list[str]) -> Backup:
    """Returns the oldest backup whose WAL stays: the last one that a restore to `before` can start from."""
    anchor = max((index for index, backup in enumerate(backups) if backup.info.finished <= before), default=0)
    kept = backups[anchor:] + [backup for backup in backups if backup.info.id in keep]
    needed = {backup.info.id for backup in kept} | {backup.prior for backup in kept}
    for backup in backups:
        # A differential backup expires with its full one.
        if backup.info.id not in needed and backup.prior in needed | {None}:
            tool.run("expire", f"--set={backup.info.id}")
    if anchor > 0:
        # Older backups keep only the WAL that makes them consistent.
        tool.run("expire", "--repo1-retention-archive-type=diff", f"--repo1-retention-archive={len(backups) - anchor}")
    return backups[anchor]


def _backups(tool: PgBackRest) -> list[Backup]:
    stanza = tool.stanza()
    return stanza.backups if stanza else []


def _is_full_due(backups: list[Backup], expire_before: int) -> bool:
    newest = max((backup.info.started for backup in backups if backup.prior is None), default=0)
    return newest <= max(expire_before, now_ms() - FULL_EVERY_MS)


def _ready_lineage() -> str | None:
    try:
        return READY_FILE.read_text()
    except FileNotFoundError:
        return None


def _wait(run: Run, phase: str, seconds: float, condition: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        run.progress(phase)
        time.sleep(0.05)
    return True
