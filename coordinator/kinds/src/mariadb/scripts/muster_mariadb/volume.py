"""The files in the data volume. Supervisors of all releases, and restores, share their names and formats."""
import contextlib
import os
import re
import shutil
import time
from pathlib import Path

from .state import Disk

FAILURE_LOGS_KEPT = 100


class Volume:
    def __init__(self, root: Path = Path("/data")) -> None:
        self.root = root
        self.data = root / "mysql"
        self.temporary = root / "tmp"
        self.grastate = self.data / "grastate.dat"
        # The server's last view. A clean shutdown removes it.
        self.view = self.data / "gvwstate.dat"
        # Exists during a full state transfer, when the data may be partial.
        self.incoming = self.data / ".sst"
        # The position from which the next start may bootstrap.
        self.mark = root / "begin-anew"
        # The number of full state transfers since the member was last synced.
        self.attempts = root / "copies-begun"
        # Two lines: the last view in which the member had all writes, and how many of its voters have data.
        self.complete_view = root / "whole-view"
        # The cluster UUID with which the member was last synced.
        self.history = root / "history"
        # The tzdata version of the time zone tables.
        self.time_zones = root / "time-zones"

    def has_data(self) -> bool:
        return (self.data / "ibdata1").exists()

    def free(self) -> int:
        return shutil.disk_usage(self.root).free

    def inspect(self) -> Disk:
        try:
            received_ago = age(self.incoming / "xtrabackup_checkpoints")
        except OSError:
            received_ago = None
        return Disk(self.free(), os.path.exists(self.data / "sst_in_progress"), os.path.exists(self.incoming), received_ago)

    def saved_state(self) -> dict[str, str]:
        return dict(re.findall(r"(?m)^(\w+):\s*(\S+)", read(self.grastate)))

    def allow_bootstrap(self, uuid: str) -> None:
        """A crash during DDL leaves no UUID in this file, and the server would then generate a new one."""
        write(self.grastate, f"# GALERA saved state\nversion: 2.1\nuuid:    {uuid}\nseqno:   -1\nsafe_to_bootstrap: 1\n")

    def last_view(self) -> tuple[str, set[str]]:
        """Its id and its node UUIDs, or empty values."""
        text = read(self.view)
        view = re.search(r"(?m)^view_id: *(.+)", text)
        return (view[1], set(re.findall(r"(?m)^member: *(\S+)", text))) if view else ("", set())

    def last_node_uuid(self) -> str | None:
        found = re.search(r"(?m)^my_uuid: *([0-9a-f-]{36})", read(self.view))
        return found[1] if found else None

    def sync_data(self) -> None:
        """A full state transfer does not sync all of its files. A power loss would leave them empty."""
        for directory, _, names in os.walk(self.data):
            for name in {*names, "."} - {"galera.cache"}:
                with contextlib.suppress(FileNotFoundError):
                    sync(Path(directory, name))

    def clear_temporary(self) -> None:
        self.temporary.mkdir(exist_ok=True)
        for path in list(self.temporary.iterdir()):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()

    def prune_failure_logs(self) -> None:
        """The server writes a file for every write set that fails to apply, and never removes one."""
        for path in sorted(self.data.glob("GRA_*.log"), key=os.path.getmtime)[:-FAILURE_LOGS_KEPT]:
            path.unlink()


def read(path: Path) -> str:
    try:
        return path.read_text().strip()
    except FileNotFoundError:
        return ""


def write(path: Path, text: str) -> None:
    """Replaces a file atomically and durably."""
    with open(f"{path}.part", "w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
    os.replace(f"{path}.part", path)
    sync(path.parent)


def remove(path: Path) -> None:
    path.unlink()
    sync(path.parent)


def sync(path: Path) -> None:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def age(path: Path) -> float:
    return time.time() - path.stat().st_mtime


def size_of(path: Path) -> int:
    """Allocated bytes, without the gcache."""
    return sum(os.lstat(os.path.join(directory, name)).st_blocks * 512
               for directory, _, names in os.walk(path) for name in names if not name.startswith("galera.cache"))
