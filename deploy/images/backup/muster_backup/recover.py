"""Reads a platform snapshot and each service's recovery point for `muster recover`. It never writes to the repository.

It runs outside any platform, in a container whose /muster, /tmp and /work are in memory. The request comes on standard
input. The result, or {"error": ...}, goes to standard output.
"""
import json
import sys
import tempfile
from pathlib import Path

from . import images, inventory, platform
from .access import check_access
from .config import MUSTER, Config, Json, Repository, format_time
from .errors import Failure, as_failure
from .process import ToolError
from .restic import Restic


def configure(access: Json) -> Config:
    for folder in ("secrets", "keys"):
        (MUSTER / folder).mkdir(mode=0o700)
    for name in ("access_key", "secret_key"):
        (MUSTER / "secrets" / name.replace("_", "-")).write_bytes(bytes.fromhex(access[name]))
    ca_file = MUSTER / "repository-ca.pem"
    ca_file.write_text(access["ca"] or "")
    repository = Repository(access["endpoint"], access["bucket"], access["path"], access["region"], str(ca_file) if access["ca"] else None)
    return Config("muster-backup", "platform", "platform", 1, 1, {}, repository, {}, {}, {})


def load(restic: Restic, snapshot: platform.Snapshot) -> Json:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        try:
            restic.run("--no-lock", "restore", snapshot.id, f"--target={folder}")
            return platform.read_files(Path(folder))
        except (ToolError, FileNotFoundError) as error:
            raise Failure("snapshot-damaged", f"cannot read snapshot {snapshot.id} of {format_time(snapshot.at)}: {error}",
                          "choose an earlier one with --snapshot; `restic snapshots` lists them") from None


def choose(found: list[platform.Snapshot], at: int | None, wanted: str | None) -> platform.Snapshot:
    if wanted:
        matching = [one for one in found if one.id == wanted[:8]]
        if not matching:
            raise Failure("snapshot-not-found", "the repository has no platform snapshot with this id",
                          f"the newest are {', '.join(one.id for one in found[:-6:-1])}")
        return matching[0]
    earlier = [one for one in found if at is None or one.at <= at]
    if not earlier:
        raise Failure("outside-window", f"the oldest platform snapshot is of {format_time(min(one.at for one in found))}",
                      "choose a later time, or omit --at for the newest state")
    return earlier[-1]


def recovery_point(config: Config, service: str, at: int | None) -> Json:
    try:
        point = inventory.resolve_command(config, [service] if at is None else [service, f"--at={at}"])
        # No more log arrives from a platform that is gone.
        if at is not None and point["archived_to"] is not None and at > point["archived_to"]:
            point = inventory.resolve_command(config, [service])
    except Failure as failure:
        return {"none": None} if failure.code in ("no-backup", "no-backup-key") else {"unusable": failure.to_json()}
    return {"found": {"source": point["source"], "time": point["instant"] or point["archived_to"]}}


def saved_images(config: Config, snapshot: platform.Snapshot) -> list[str]:
    try:
        return sorted(images.stored(config, snapshot.images))
    except Failure:
        # The data must come back in any case. The new platform tries again, and reports the cause.
        return sorted(snapshot.images)


def read(request: Json) -> Json:
    config, at = configure(request["access"]), request.get("at")
    check_access(config.repository)
    with platform.opened(config.repository, request["access"]["passphrase"]) as restic:
        if not platform.accepts(restic):
            raise platform.wrong_passphrase(config.repository)
        found = platform.snapshots(restic)
        if not found:
            raise Failure("no-snapshot", f"there is no platform snapshot in {config.repository.bucket}/{restic.location.path}",
                          "--repository must be the spec's `backup.repository`, including its path")
        chosen = choose(found, at, request.get("snapshot"))
        export = load(restic, chosen)
        if chosen != found[-1] and not request.get("snapshot"):
            # The keys and lineages of later backups must survive in the new platform's snapshots.
            newest = load(restic, found[-1])
            export["backups"] |= newest["backups"]
            export["secrets"] |= {name: secret for name, secret in newest["secrets"].items() if name.startswith(platform.KEY_PREFIX)}
    for name, secret in export["secrets"].items():
        if name.startswith(platform.KEY_PREFIX):
            (MUSTER / platform.file_of(name)).write_bytes(bytes.fromhex(secret["value"]))
    return {
        "snapshot": chosen.id,
        "ancestors": sorted({one.platform for one in found}.union(*(one.ancestors for one in found))),
        "export": export,
        "images": saved_images(config, chosen),
        "points": {service: recovery_point(config, service, at) for service in export["methods"]},
    }


if __name__ == "__main__":
    try:
        print(json.dumps(read(json.load(sys.stdin))))
    except Exception as error:  # noqa: BLE001 - reported to the caller
        print(json.dumps({"error": as_failure(error).to_json()}))
