"""pgBackRest, configured for one lineage."""

import hashlib
import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar
from urllib.parse import urlsplit

from .. import process
from ..access import bucket_of
from ..config import WORK, Json, Location, secret
from ..driver import BackupInfo
from ..errors import damaged
from ..process import ToolError
from .wal import Segment, parse_lsn

STANZA = "main"
# Where asynchronous archive-get keeps the segments that it has prefetched.
PREFETCH = WORK / "prefetch"
# Exit codes: checksum, file-invalid, format, file-missing and crypto.
DAMAGE = (26, 28, 29, 55, 95)
# Exit codes: archive-mismatch and archive-duplicate.
CONFLICT = (44, 45)
# The exit code for an HTTP status of 4xx. Before 2.57, pgBackRest does not repeat a request after 429 (too many requests).
_REFUSED = 39
# A command makes several requests, and each attempt can end at another one.
_RETRY_DELAYS = (1, 1, 1, 2, 2, 2, 4, 4, 8, 8)
# Status codes of `info`.
_NO_STANZA, _UNREADABLE = (1, 3), 99
_PERCENT = re.compile(r"(\d+(?:\.\d+)?)%\)")

T = TypeVar("T")


@dataclass(frozen=True)
class Backup:
    info: BackupInfo
    # The full backup that a differential one depends on.
    prior: str | None
    # The WAL that makes it consistent.
    first: Segment
    last: Segment
    stop_lsn: int


@dataclass(frozen=True)
class Stanza:
    system_id: int
    archive_id: str
    backups: list[Backup]


def processes() -> int:
    """More than four would not fit the container's memory."""
    return min(4, len(os.sched_getaffinity(0)))


def _repeated(command: Callable[[], T], may_repeat: Callable[[], bool] = lambda: True) -> T:
    for delay in _RETRY_DELAYS:
        try:
            return command()
        except ToolError as error:
            if error.exit_code != _REFUSED or not may_repeat():
                raise
        time.sleep(delay)
    return command()


def repeated_in_shell(command: str) -> str:
    """The same retries, for `archive-get`. It reports a refusal as a read error (42) or an invalid repository (103)."""
    delays = " ".join(map(str, _RETRY_DELAYS))
    return f"for delay in {delays} 0; do {command}; code=$?; case $code in {_REFUSED}|42|103) sleep $delay ;; *) break ;; esac; done; exit $code"


class PgBackRest:
    def __init__(self, location: Location, io_seconds: int = 30) -> None:
        self.location, self.io_seconds = location, io_seconds

    def environment(self) -> dict[str, str]:
        """The options of all commands. Variables need no quoting, and keep the keys out of arguments and files."""
        repository, bucket = self.location.repository, bucket_of(self.location.repository)
        endpoint = urlsplit(bucket.endpoint)
        options = {
            "stanza": STANZA,
            "repo1-type": "s3",
            "repo1-path": f"/{bucket.key(self.location.path)}",
            "repo1-s3-endpoint": endpoint.hostname,
            "repo1-storage-port": endpoint.port or 443,
            "repo1-storage-ca-file": repository.ca_file,
            "repo1-s3-uri-style": "host" if bucket.is_virtual_hosted else "path",
            "repo1-s3-bucket": bucket.name,
            "repo1-s3-region": repository.region,
            "repo1-s3-key": secret("access-key"),
            "repo1-s3-key-secret": secret("secret-key"),
            "repo1-cipher-type": "aes-256-cbc",
            "repo1-cipher-pass": self.location.key,
            "repo1-bundle": "y",
            # Muster decides what expires.
            "repo1-retention-full": 9_999_999,
            "compress-type": "zst",
            "process-max": processes(),
            "io-timeout": self.io_seconds,
            "spool-path": PREFETCH,
            "log-level-file": "off",
            "log-level-console": "off",
            "log-level-stderr": "warn",
            "log-timestamp": "n",
        }
        return {f"PGBACKREST_{name.upper().replace('-', '_')}": str(value) for name, value in options.items() if value is not None}

    def run(self, *arguments: str) -> str:
        return _repeated(lambda: process.run(["pgbackrest", "--no-config", *arguments], self.environment()))

    def run_with_progress(self, progress: Callable[[float], None], *arguments: str, must_stop: Callable[[], bool] | None = None) -> None:
        is_copying = False

        def on_line(line: str) -> None:
            nonlocal is_copying
            if percent := _PERCENT.search(line):
                is_copying = True
                progress(float(percent[1]))

        argv = ["pgbackrest", "--no-config", "--log-level-console=detail", *arguments]
        # pgBackRest repeats the transfer of a file after any error.
        _repeated(lambda: process.run(argv, self.environment(), on_line=on_line, must_stop=must_stop), lambda: not is_copying)

    def _info(self) -> Json:
        # With a wrong key, the message quotes raw bytes.
        raw: Json = json.loads(self.run("info", "--output=json"), strict=False)[0]
        # `info` always exits with 0, and gives the name of the exit code instead.
        if raw["status"]["code"] == _UNREADABLE and (message := raw["repo"][0]["status"]["message"]).startswith("[ProtocolError]"):
            raise ToolError("pgbackrest", _REFUSED, message.splitlines()[:1])
        return raw

    def stanza(self) -> Stanza | None:
        raw = _repeated(self._info)
        if raw["status"]["code"] in _NO_STANZA:
            return None
        if raw["status"]["code"] == _UNREADABLE:
            message = raw["repo"][0]["status"]["message"].partition("\n")[0]
            raise damaged(f"pgBackRest cannot read the repository with this service's key: {message[:400]}")
        database = raw["db"][-1]
        backups = [self._backup(one, database["version"]) for one in raw["backup"]]
        return Stanza(database["system-id"], f"{database['version']}-{database['id']}", backups)

    def _backup(self, raw: Json, version: str) -> Backup:
        kind = "full" if raw["type"] == "full" else "differential"
        # pgBackRest truncates times to seconds, and a recovery target must not be before the backup's end.
        started, finished = raw["timestamp"]["start"] * 1000, (raw["timestamp"]["stop"] + 1) * 1000
        sizes = raw["info"]["size"], raw["info"]["repository"]["delta"]
        info = BackupInfo(raw["label"], self.location.lineage, kind, started, finished, *sizes, "postgres", version)
        first, last = Segment.parse(raw["archive"]["start"]), Segment.parse(raw["archive"]["stop"])
        return Backup(info, raw["prior"], first, last, parse_lsn(raw["lsn"]["stop"]))

    def archived(self, stanza: Stanza) -> list[str]:
        """The paths of the WAL archive."""
        directory = f"archive/{STANZA}/{stanza.archive_id}"
        return [f"{directory}/{line}" for line in self.run("repo-ls", "--recurse", directory).splitlines()]

    def read_segment(self, path: str) -> bytes | None:
        """None if it is damaged. Its name ends with its SHA-1."""
        content = self.read_compressed(path)
        return content if content and Path(path).stem.endswith(hashlib.sha1(content, usedforsecurity=False).hexdigest()) else None

    def read_compressed(self, path: str) -> bytes | None:
        """None if it is missing, or cannot be decrypted or decompressed."""
        def download() -> bytes:
            with process.start(["pgbackrest", "--no-config", "repo-get", path], self.environment()) as get:
                assert get.stdout
                return get.stdout.read()

        try:
            packed = _repeated(download)
        except ToolError as error:
            if error.exit_code in DAMAGE:
                return None
            raise
        unpacked = subprocess.run(["zstd", "-dcq"], input=packed, capture_output=True, check=False)
        return unpacked.stdout if unpacked.returncode == 0 else None
