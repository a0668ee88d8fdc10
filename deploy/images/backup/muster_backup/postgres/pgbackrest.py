"""pgBackRest, configured for one lineage."""

import hashlib
import json
import os
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from .. import process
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
# Status codes of `info`.
_NO_STANZA, _UNREADABLE = (1, 3), 99
_PERCENT = re.compile(r"(\d+(?:\.\d+)?)%\)")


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


class PgBackRest:
    def __init__(self, location: Location, io_seconds: int = 30) -> None:
        self.location, self.io_seconds = location, io_seconds

    def environment(self) -> dict[str, str]:
        """The options of all commands. Variables need no quoting, and keep the keys out of arguments and files."""
        repository = self.location.repository
        endpoint = urlsplit(repository.endpoint)
        options = {
            "stanza": STANZA,
            "repo1-type": "s3",
            "repo1-path": f"/{self.location.path}",
            "repo1-s3-endpoint": endpoint.hostname,
            "repo1-storage-port": endpoint.port or 443,
            "repo1-storage-ca-file": repository.ca_file,
            "repo1-s3-uri-style": "path",
            "repo1-s3-bucket": repository.bucket,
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
        return process.run(["pgbackrest", "--no-config", *arguments], self.environment())

    def run_with_progress(self, progress: Callable[[float], None], *arguments: str, must_stop: Callable[[], bool] | None = None) -> None:
        def on_line(line: str) -> None:
            if percent := _PERCENT.search(line):
                progress(float(percent[1]))

        process.run(["pgbackrest", "--no-config", "--log-level-console=detail", *arguments], self.environment(), on_line=on_line, must_stop=must_stop)

    def stanza(self) -> Stanza | None:
        # With a wrong key, the message quotes raw bytes.
        (raw,) = json.loads(self.run("info", "--output=json"), strict=False)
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
        try:
            with process.start(["pgbackrest", "--no-config", "repo-get", path], self.environment()) as get:
                assert get.stdout
                packed = get.stdout.read()
        except ToolError as error:
            if error.exit_code in DAMAGE:
                return None
            raise
        content = subprocess.run(["zstd", "-dcq"], input=packed, capture_output=True, check=False).stdout
        return content if Path(path).stem.endswith(hashlib.sha1(content, usedforsecurity=False).hexdigest()) else None
