"""The repository of an S3 service: an rclone `crypt` remote.

    objects/ID/N/M            the content of one object, uploaded by the run ID and never changed
    manifests/ID.jsonl.gz     one line for each bucket and object of a backup
    backups/ID.json           its summary; written last, so a backup exists only if this does
"""
import base64
import contextlib
import gzip
import hashlib
import json
import secrets
import tempfile
import zlib
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from ..config import WORK, Json, Location, parse_time
from ..driver import BackupInfo
from ..errors import Failure, damaged
from ..process import ToolError
from ..rclone import DIRECTORY_NOT_FOUND, Rclone, crypt_remote
from .client import Endpoint, StatusError, chunks
from .server import free_port, serving


def manifest_path(backup: str) -> str:
    return f"manifests/{backup}.jsonl.gz"


def summary_path(backup: str) -> str:
    return f"backups/{backup}.json"


def read_manifest(file: Path) -> Iterator[Json]:
    try:
        with gzip.open(file, "rt") as lines:
            yield from map(json.loads, lines)
    except (gzip.BadGzipFile, EOFError, zlib.error) as error:
        raise damaged(f"its manifest cannot be read: {error}") from None


class Hashed:
    """Passes chunks through, and computes their size and MD5 hash. `crypt` authenticates content, but not its name."""

    def __init__(self, source: Iterable[bytes]) -> None:
        self.source, self.size, self.hash = source, 0, hashlib.md5(usedforsecurity=False)

    def __iter__(self) -> Iterator[bytes]:
        for chunk in self.source:
            self.size += len(chunk)
            self.hash.update(chunk)
            yield chunk


class Streams(Endpoint):
    """Reads and writes single files through one rclone process."""

    def __init__(self, address: str, password: str) -> None:
        super().__init__(address)
        self.login = {"authorization": "Basic " + base64.b64encode(f"muster:{password}".encode()).decode()}

    def read(self, path: str) -> Iterator[bytes]:
        return chunks(self.send("GET", f"/{path}", self.login))

    def write(self, path: str, size: int, body: Iterable[bytes]) -> None:
        try:
            self.send("POST", f"/{path}", {**self.login, "content-length": str(size)}, body).read()
        except StatusError:
            raise ConnectionError("the repository did not accept an upload") from None


class Store:
    def __init__(self, location: Location) -> None:
        self.rclone = Rclone(location.repository, {"backup": crypt_remote(location)})
        self.lineage = location.lineage
        # The backups whose summary `backups` could not read.
        self.without_summary: list[str] = []

    def files(self, folder: str, found: Callable[[str, int], None]) -> None:
        """Calls `found` with the path and size of each file below a folder."""
        def read(line: str) -> None:
            size, _, path = line.partition(";")
            found(f"{folder}/{path}", int(size))

        try:
            self.rclone.run("lsf", "--recursive", "--files-only", "--format=sp", f"backup:{folder}", on_line=read)
        except ToolError as error:
            if error.exit_code != DIRECTORY_NOT_FOUND:
                raise

    def summary_times(self) -> dict[str, int]:
        """The id of every backup, and when its summary was stored."""
        return {Path(entry["Name"]).stem: parse_time(entry["ModTime"]) for entry in self.rclone.entries("backup:backups", "--files-only")}

    def backups(self) -> list[BackupInfo]:
        """Oldest first. A backup whose summary cannot be read is included, or a restore would silently use an older one."""
        times = self.summary_times()
        lines: list[str] = []
        if times:
            with contextlib.suppress(ToolError):
                self.rclone.run("cat", "backup:backups", on_line=lines.append)
        found = {}
        for line in lines:
            with contextlib.suppress(ValueError, TypeError):
                info = BackupInfo(**json.loads(line))
                found[info.id] = info
        self.without_summary = sorted(times.keys() - found.keys())
        for backup in self.without_summary:
            # The repository's clock must not change the order of the backups.
            earliest = max([parse_time(backup), *(one.finished + 1 for one in found.values() if one.id < backup)])
            finished = max(earliest, min([times[backup], *(parse_time(later) for later in times if later > backup)]))
            found[backup] = BackupInfo(backup, self.lineage, "snapshot", parse_time(backup), finished, self.size_of(backup), 0, "s3")
        return sorted(found.values(), key=lambda one: one.finished)

    def size_of(self, backup: str) -> int:
        """From the manifest. If that is damaged too, the size is 0 and a restore of this backup fails."""
        with contextlib.suppress(Failure), tempfile.TemporaryDirectory(dir=WORK) as folder:
            self.download_manifest(backup, file := Path(folder, "manifest"))
            return sum(entry.get("size", 0) for entry in read_manifest(file))
        return 0

    def has_foreign_files(self, location: Location) -> bool:
        """Whether the location has folders, but none that this key decrypts."""
        return bool(self.rclone.directories(location.path)) and not self.rclone.entries("backup:", "--dirs-only")

    def download_manifest(self, backup: str, file: Path) -> None:
        file.unlink(missing_ok=True)
        try:
            self.rclone.run("copyto", f"backup:{manifest_path(backup)}", str(file))
        except ToolError as error:
            raise damaged(f"the manifest of {backup} cannot be read: {error.detail}") from None
        if not file.is_file():
            raise damaged(f"the manifest of {backup} is missing")

    def commit(self, info: Json, manifest: Path) -> None:
        self.rclone.run("copyto", "--ignore-times", str(manifest), f"backup:{manifest_path(info['id'])}")
        self.rclone.run("rcat", f"backup:{summary_path(info['id'])}", text=json.dumps(info) + "\n")

    def delete(self, paths: list[str]) -> None:
        if paths:
            self.rclone.run("delete", "--no-traverse", "--files-from-raw=-", "backup:", text="\n".join(paths) + "\n")

    @contextlib.contextmanager
    def streams(self) -> Iterator[Streams]:
        """`serve restic` is rclone's only server that streams uploads of a known size without a directory cache."""
        port, password = free_port(), secrets.token_hex(16)
        argv = self.rclone.argv("serve", "restic", f"--addr=127.0.0.1:{port}", "--cache-objects=false", "--server-read-timeout=0",
                                "--server-write-timeout=0", "--s3-upload-concurrency=2", "--low-level-retries=3", "backup:")
        env = {**self.rclone.env, "RCLONE_USER": "muster", "RCLONE_PASS": password, "GOGC": "50"}
        with serving(argv, env, port):
            yield Streams(f"127.0.0.1:{port}", password)
