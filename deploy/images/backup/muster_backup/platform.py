"""Snapshots of the platform's spec and secrets: the commands `save`, `check` and `expire`, which the leading coordinator runs.

Each reads a JSON request from standard input. Plain values are written only to /tmp, which is in memory.
"""
import contextlib
import fcntl
import hashlib
import json
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from . import images
from .access import check_access
from .config import Config, Json, Location, Repository
from .errors import Failure
from .rclone import Rclone
from .restic import Restic, tag_value

KEY_PREFIX = "muster-backup/key-"
# Linux allows 255 bytes in a file name.
NAME_MAX = 200


@dataclass(frozen=True)
class Snapshot:
    id: str
    platform: str
    ancestors: frozenset[str]
    at: int
    images: frozenset[str]

    @classmethod
    def of(cls, raw: Json) -> "Snapshot":
        def values(name: str) -> frozenset[str]:
            return frozenset(tag.partition("=")[2] for tag in raw.get("tags") or () if tag.startswith(f"{name}="))

        return cls(raw["short_id"], tag_value(raw, "platform") or "", values("ancestor"), int(tag_value(raw, "at") or 0), values("image"))


def snapshots(restic: Restic) -> list[Snapshot]:
    """Oldest first. A recovered platform's follow those of its ancestors, whatever their clocks said."""
    found = (Snapshot.of(raw) for raw in restic.snapshots())
    return sorted((one for one in found if one.platform), key=lambda one: (len(one.ancestors), one.at))


@contextlib.contextmanager
def opened(repository: Repository, passphrase: str) -> Iterator[Restic]:
    """The platform's restic repository, with a passphrase in hexadecimal digits."""
    with tempfile.NamedTemporaryFile(dir="/tmp") as file:
        file.write(bytes.fromhex(passphrase))
        file.flush()
        yield Restic(Location(repository, repository.join("platform"), Path(file.name)))


def accepts(restic: Restic) -> bool:
    """Whether the passphrase opens the repository, or there is none yet."""
    try:
        restic.exists()
    except Failure as failure:
        if failure.code != "wrong-key":
            raise
        return False
    return True


def wrong_passphrase(repository: Repository) -> Failure:
    return Failure("wrong-passphrase", f"the passphrase does not open the snapshots in {repository.bucket}/{repository.join('platform')}",
                   "run `muster secret set backup-passphrase`; if the snapshots are another platform's, use another path in `backup.repository`")


def require_owner(found: list[Snapshot], request: Json) -> None:
    """Refuses a repository with snapshots of a platform that this one does not descend from."""
    own = request["platform"]
    # The tags count too, because a control plane that was rebuilt from its agents no longer knows its ancestors.
    known = {own, *request["ancestors"]}.union(*(one.ancestors for one in found if one.platform == own))
    foreign = [one for one in found if one.platform not in known]
    if not foreign:
        return
    other = foreign[-1]
    if own in other.ancestors:
        raise Failure("foreign-repository", f"platform {other.platform} was recovered from this one, and has taken over the repository",
                      "shut this platform down, or give it another `backup.repository`; see docs/troubleshooting/disaster-recovery.md")
    raise Failure("foreign-repository", f"the repository holds the snapshots of another platform (id {other.platform})",
                  "use another path in `backup.repository`; to continue that platform, run `muster recover` on empty servers")


def file_of(secret: str) -> str:
    """The path of a secret's file in a snapshot."""
    if secret.startswith(KEY_PREFIX):
        folder, name = "keys", secret.removeprefix(KEY_PREFIX)
    else:
        folder, name = "secrets", secret
    if any(part in ("", ".", "..") or len(part.encode()) > NAME_MAX for part in name.split("/")):
        name = hashlib.sha256(secret.encode()).hexdigest()
    return f"{folder}/{name}"


def write_files(export: Json, folder: Path) -> None:
    rest = dict(export)
    files = {"muster.yaml": rest.pop("yaml").encode()}
    files |= {file_of(name): bytes.fromhex(secret["value"]) for name, secret in export["secrets"].items()}
    rest["secrets"] = {name: secret.get("details") for name, secret in export["secrets"].items()}
    documents = {f"{name}.json": rest.pop(name) for name in ("spec", "hosts", "pins", "backups")} | {"platform.json": rest}
    files |= {name: json.dumps(value, indent=2).encode() + b"\n" for name, value in documents.items()}
    for name, content in files.items():
        (folder / name).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        (folder / name).touch(0o600)
        (folder / name).write_bytes(content)


def read_files(folder: Path) -> Json:
    """The inverse of `write_files`."""
    export: Json = json.loads((folder / "platform.json").read_text())
    export |= {name: json.loads((folder / f"{name}.json").read_text()) for name in ("spec", "hosts", "pins", "backups")}
    export["yaml"] = (folder / "muster.yaml").read_bytes().decode()
    export["secrets"] = {name: {"value": (folder / file_of(name)).read_bytes().hex(), "details": details}
                         for name, details in export["secrets"].items()}
    return export


def read_request(config: Config) -> Json:
    request: Json = json.load(sys.stdin)
    if any(request["access"][field] != getattr(config.repository, field) for field in ("endpoint", "bucket", "path")):
        raise Failure("backup-service-unavailable", "muster-backup has not received the new repository yet", "run `muster explain muster-backup`")
    check_access(config.repository)
    return request


def change_passphrase(restic: Restic, request: Json) -> None:
    """Replaces the previous passphrase if it still opens the repository, which also completes an interrupted change."""
    previous = request.get("previous_passphrase")
    if not previous or bytes.fromhex(previous).strip() == bytes.fromhex(request["access"]["passphrase"]).strip():
        return
    with opened(restic.location.repository, previous) as old:
        if not accepts(old) or not old.exists():
            return
        require_owner(snapshots(old), request)
        old.prepare()
        if not accepts(restic):
            old.run("key", "add", "--user=muster", "--host=muster", f"--new-password-file={restic.location.key_file}")
        restic.run("key", "remove", next(key["id"] for key in json.loads(old.run("key", "list", "--json")) if key["current"]))


def owned_snapshots(restic: Restic, request: Json) -> list[Snapshot]:
    try:
        found = snapshots(restic)
    except Failure as failure:
        raise (wrong_passphrase(restic.location.repository) if failure.code == "wrong-key" else failure) from None
    require_owner(found, request)
    return found


def save(config: Config, _arguments: list[str]) -> Json:
    """Stores a snapshot, and deletes those that are no longer needed."""
    request = read_request(config)
    export, needed = request["snapshot"], set(request.get("images", ()))
    with open("/tmp/platform.lock", "w") as lock, opened(config.repository, request["access"]["passphrase"]) as restic:
        # The command of a former leader may still be running.
        fcntl.flock(lock, fcntl.LOCK_EX)
        change_passphrase(restic, request)
        found = owned_snapshots(restic, request)
        restic.prepare()
        ancestors = sorted({*request["ancestors"], *(ancestor for one in found for ancestor in one.ancestors)})
        with tempfile.TemporaryDirectory(dir="/tmp") as folder:
            write_files(export, Path(folder))
            tags = {"platform": request["platform"], "at": str(export["at"])}
            repeated = [*(f"--tag=ancestor={one}" for one in ancestors), *(f"--tag=image={one}" for one in needed)]
            summary = restic.backup("muster", tags, *repeated, "--force", ".", cwd=folder)
        # The newest of the old snapshots describes the start of the retention period.
        old = [one.id for one in found if one.at < export["at"] - request["keep_hours"] * 3_600_000]
        # The snapshot is saved in any case, and the next one repeats this.
        with contextlib.suppress(Failure):
            restic.forget(old[:-1])
            needed = needed.union(*(one.images for one in found if one.id not in old[:-1]))
            if any(one.images - needed for one in found):
                images.expire(config, needed)
    return {"id": summary["snapshot_id"][:8]}


def check(config: Config, _arguments: list[str]) -> Json:
    """Fails as `save` would, and tells whether the repository still has a snapshot of this platform."""
    request = read_request(config)
    with opened(config.repository, request["access"]["passphrase"]) as restic:
        return {"present": any(one.platform == request["platform"] for one in owned_snapshots(restic, request))}


def expire(config: Config, _arguments: list[str]) -> Json:
    """Deletes one lineage of a service."""
    request = read_request(config)
    service, lineage = request["service"], request["lineage"]
    if not re.fullmatch(r"[a-z0-9][a-z0-9-]*", service) or not re.fullmatch(r"\d{8}T\d{6}Z", lineage):
        raise Failure("invalid-lineage", "a lineage is named by a service and a time such as 20260301T030000Z")
    with opened(config.repository, request["access"]["passphrase"]) as restic:
        owned_snapshots(restic, request)
    rclone = Rclone(config.repository)
    # Not `purge`, which also deletes the old versions that a versioned bucket keeps.
    rclone.run("delete", rclone.remote(config.repository.join("services", service, lineage)) + "/")
    return {}


COMMANDS: dict[str, Callable[[Config, list[str]], object]] = {"save": save, "check": check, "expire": expire}
