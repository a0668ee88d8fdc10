"""Failures with a stable code, and the checks that every driver needs."""
import shutil
from pathlib import Path

# Free space that a restore needs beyond the size of its data.
RESERVE = 1.1


class Failure(Exception):
    """Ends an order or a command. The message must not contain a secret."""

    def __init__(self, code: str, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.code, self.message, self.hint = code, message, hint

    def to_json(self) -> dict[str, str]:
        return {"code": self.code, "message": self.message[:600], "hint": self.hint[:300]}


class Cancelled(BaseException):
    """Raised in an order that was withdrawn, or whose container stops."""


def as_failure(error: Exception) -> Failure:
    if isinstance(error, Failure):
        return error
    return Failure("internal-error", f"{type(error).__name__}: {error}", "see the log of the backup container: `muster logs`")


def damaged(detail: str) -> Failure:
    return Failure("backup-damaged", f"the backup is damaged or incomplete: {detail}",
                   "choose another backup (`muster backup ls`), and take a new one with `muster backup run --full`")


def human(size: float) -> str:
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size < 1024:
            return f"{size:.0f} B" if unit == "B" else f"{size:.1f} {unit}"
        size /= 1024
    return f"{size:.1f} TiB"


def require_space(path: Path | str, size: int) -> None:
    """Fails unless the file system of `path` can hold `size` more bytes."""
    free, needed = shutil.disk_usage(path).free, size * RESERVE
    if free < needed:
        raise Failure("not-enough-disk", f"the restore needs {human(needed)} of disk space, but its host has {human(free)} free",
                      "free disk space (`muster data ls` shows data that was kept), or add a host")
