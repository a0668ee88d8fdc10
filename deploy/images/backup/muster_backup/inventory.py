"""The commands of the platform's backup container that read the repository: `list`, `resolve` and `key`."""
import argparse
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass

from .access import check_access
from .config import MUSTER, Config, Json, format_time, now_ms, parse_time
from .driver import METHODS, BackupInfo, Inventory, Source, driver_of
from .errors import Failure
from .rclone import Rclone


@dataclass
class Lineage:
    service: str
    id: str
    method: str
    content: Inventory
    # Why it cannot be read.
    error: Failure | None = None

    def to_json(self) -> Json:
        return {"service": self.service, "lineage": self.id, "method": self.method, "backups": [asdict(one) for one in self.content.backups],
                "windows": [{"from": one.start, "to": one.end} for one in self.content.windows], "error": self.error and self.error.to_json()}


def paths(config: Config, service: str) -> list[tuple[str, str, str]]:
    """The service, id and method of each lineage, oldest first."""
    config.key_file(service)
    rclone, root = Rclone(config.repository), config.repository.join("services", service)
    found = [entry["Path"].split("/") for entry in rclone.entries(rclone.remote(root), "--dirs-only", "--recursive", "--max-depth=2")]
    return sorted((service, parts[0], parts[1]) for parts in found if len(parts) == 2 and parts[1] in METHODS)


def lineages(config: Config, services: list[str]) -> list[Lineage]:
    def read(path: tuple[str, str, str]) -> Lineage:
        try:
            return Lineage(*path, driver_of(path[2]).inventory(config.location(*path)))
        except Failure as failure:
            return Lineage(*path, Inventory([]), failure)

    check_access(config.repository)
    with ThreadPoolExecutor(2) as pool:
        return list(pool.map(read, [path for service in services for path in paths(config, service)]))


def list_command(config: Config, arguments: list[str]) -> Json:
    """`list [SERVICE...]`: {"lineages": [Lineage.to_json]}."""
    services = arguments or sorted(file.name for file in (MUSTER / "keys").glob("[a-z0-9]*"))
    return {"lineages": [one.to_json() for one in lineages(config, services)]}


def describe_range(found: list[Lineage]) -> str:
    ranges = [f"{format_time(window.start)} to {format_time(window.end)}" for one in found for window in one.content.windows]
    if ranges:
        return f"it can be restored to any time from {', and from '.join(ranges[-3:])}"
    return f"its oldest backup is of {format_time(min(backup.finished for one in found for backup in one.content.backups))}"


def choose(found: list[Lineage], service: str, at: int | None, backup: str | None) -> tuple[Lineage, BackupInfo, int | None]:
    """The lineage, the backup, and the instant that the restore reaches; None is the end of the archive."""
    usable = [one for one in found if one.content.backups and backup in (None, *(info.id for info in one.content.backups))]
    started = [one for one in found if at is None or backup or parse_time(one.id) <= at]
    # Falling back to an older lineage would silently restore older data.
    if not backup and started and started[-1].error:
        raise started[-1].error
    hint = f"`muster backup ls {service}` shows what can be restored"
    if not usable:
        what = f"backup {backup}" if backup else "backup"
        raise Failure("backup-not-found" if backup else "no-backup", f"the repository has no {what} of `{service}`", hint)
    if at is None:
        lineage = usable[-1]
        info = Source(service, lineage.id, backup, "latest", None).choose(lineage.content.backups)
        return lineage, info, None if lineage.content.windows and not backup else info.finished
    if at > now_ms() + 5000:
        raise Failure("outside-window", f"{format_time(at)} is in the future", "check the time zone, or omit --at for the newest state")
    for lineage in reversed(usable):
        if lineage.content.backups[0].finished > at:
            continue
        windows = lineage.content.windows
        # The log of the last minute can still be on its way; the restore waits for it.
        is_arriving = bool(windows) and lineage is found[-1] and at >= windows[-1].start
        if windows and not is_arriving and not any(window.start <= at <= window.end for window in windows):
            break
        info = Source(service, lineage.id, backup, "time", at).choose(lineage.content.backups)
        return lineage, info, at if windows else info.finished
    raise Failure("outside-window", f"`{service}` cannot be restored to {format_time(at)}: {describe_range(usable)}", hint)


def resolve_command(config: Config, arguments: list[str]) -> Json:
    """`resolve SERVICE [--at MS] [--backup ID]`: the `Source` of a restore, its backup, and the instant that it reaches."""
    parser = argparse.ArgumentParser(prog="muster-backup resolve")
    parser.add_argument("service")
    parser.add_argument("--at", type=int)
    parser.add_argument("--backup")
    options = parser.parse_args(arguments)
    lineage, info, instant = choose(lineages(config, [options.service]), options.service, options.at, options.backup)
    has_log = bool(lineage.content.windows)
    target: object = "latest" if instant is None else {"time": instant} if has_log and options.at is not None else "backup"
    source = {"service": options.service, "lineage": lineage.id, "backup": info.id if options.backup or not has_log else None, "target": target}
    return {"source": source, "backup": asdict(info), "instant": instant, "archived_to": lineage.content.windows[-1].end if has_log else None}


def key_command(config: Config, arguments: list[str]) -> Json:
    """`key SERVICE`: what a restore without Muster needs."""
    (service,) = arguments
    key, repository = config.key_file(service).read_text().strip(), config.repository
    bucket = check_access(repository)
    found = [{"lineage": path[1], "method": path[2], "path": bucket.key(config.location(*path).path)} for path in paths(config, service)]
    return {"service": service, "key": key, "endpoint": bucket.endpoint, "bucket": bucket.name, "region": repository.region, "lineages": found}


COMMANDS: dict[str, Callable[[Config, list[str]], object]] = {"list": list_command, "resolve": resolve_command, "key": key_command}
