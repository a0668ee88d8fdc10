"""The files that Muster renders into the container, and the layout of the repository."""
import json
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from .errors import Failure

MUSTER = Path("/muster")
# The container's private volume. It survives a restart.
WORK = Path("/work")

Json = dict[str, Any]


def now_ms() -> int:
    return int(datetime.now(UTC).timestamp() * 1000)


def parse_time(text: str) -> int:
    """Milliseconds since the epoch, from ISO 8601 with a zone. This includes ids such as 20260301T030000Z."""
    return int(datetime.fromisoformat(text).timestamp() * 1000)


def format_time(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


def format_id(ms: int) -> str:
    return datetime.fromtimestamp(ms / 1000, UTC).strftime("%Y%m%dT%H%M%SZ")


def secret(name: str) -> str:
    return (MUSTER / "secrets" / name).read_text().strip()


def read_assignment() -> Json:
    """The current `Assignment`."""
    assignment: Json = json.loads((MUSTER / "assignment.json").read_text())
    return assignment


@dataclass(frozen=True)
class Repository:
    """An S3 bucket, and the platform's path in it. Its keys are the secrets `access-key` and `secret-key`.

    The address is split as HOST/BUCKET/PATH even if it is BUCKET.HOST/PATH. Tools need `access.bucket_of`.
    """

    endpoint: str
    bucket: str
    path: str
    region: str
    ca_file: str | None = None

    def join(self, *parts: str) -> str:
        """A path inside the bucket, without leading or trailing slash."""
        return "/".join(part for part in (self.path, *parts) if part)


@dataclass(frozen=True)
class Location:
    """The place of one tool's repository, and the file with its encryption key."""

    repository: Repository
    path: str
    key_file: Path
    lineage: str = ""

    @property
    def key(self) -> str:
        return self.key_file.read_text().strip()


@dataclass(frozen=True)
class Config:
    """The content of /muster/backup.json. It can change while the container runs, so it is read for each use."""

    service: str
    method: str
    role: str
    slot: int
    slots: Any
    platform: dict[str, str]
    repository: Repository
    volumes: dict[str, str]
    source_volumes: dict[str, str]
    engine: Json

    @classmethod
    def read(cls) -> "Config":
        raw = json.loads((MUSTER / "backup.json").read_text())
        return cls(raw["service"], raw["method"], raw["role"], raw.get("slot", 1), raw.get("slots", 1), raw["platform"],
                   Repository(**raw["repository"]), raw.get("volumes") or {}, raw.get("source_volumes") or {}, raw.get("engine") or {})

    def location(self, service: str, lineage: str, method: str | None = None) -> Location:
        path = self.repository.join("services", service, lineage, method or self.method)
        return Location(self.repository, path, self.key_file(service), lineage)

    def key_file(self, service: str) -> Path:
        if self.role != "platform":
            return MUSTER / "secrets" / "key"
        file = MUSTER / "keys" / service
        if "/" in service or not file.is_file():
            raise Failure("no-backup-key", f"this platform has no backup key for `{service}`",
                          "`muster backup ls` lists the services that have backups")
        return file
