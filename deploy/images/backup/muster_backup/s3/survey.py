"""Checks of the running service: what a backup cannot save, and whether a restore may replace its data."""
import contextlib
import functools
import json
import urllib.parse
from collections import defaultdict

from ..config import Config
from ..driver import warning
from ..errors import Failure, human
from .client import NETWORK_ERRORS, Client, StatusError
from .save import MANIFEST, objects_of
from .service import Service

PROBE = "backup-probe"
# A bucket's subresource, the text that shows it to be in use, and the warning.
UNSAVED = (
    ("versioning", b"<Status>", "older versions of objects are not saved"),
    ("lifecycle", b"<Rule>", "lifecycle rules are not saved"),
    ("object-lock", b"<ObjectLockEnabled>", "object locks are not saved"),
    ("tagging", b"<Tag>", "bucket tags are not saved"),
    ("policy", b'"Statement"', "bucket policies are not saved"),
)
# Each object has a directory and a metadata file on every drive.
OVERHEAD = 8192


def uses(bucket: str, subresource: str, mark: bytes, client: Client) -> bool:
    try:
        return mark in client.request("GET", f"/{bucket}", {subresource: ""}).read()
    except StatusError as error:
        if error.status == 404 or error.is_rejection:
            return False
        raise


def hides_nested_keys(bucket: str, client: Client) -> bool:
    """Unpatched MinIO does not list `a/b` while `a` exists. The two objects stay, so that the check also works on full drives."""
    keys = (PROBE, f"{PROBE}/below")
    for key in keys:
        if not client.head(bucket, key):
            client.create_bucket(bucket)
            client.request("PUT", f"/{bucket}/{key}").read()
    return not client.lists(bucket, keys[1])


def omissions(service: Service, config: Config, buckets: list[str]) -> list[str]:
    """Warnings about what the service holds, or may hold, beyond the objects that it lists."""
    found = []
    try:
        if service.call(functools.partial(hides_nested_keys, config.engine["own_bucket"])):
            found.append("this server does not list a key below another object's key (`a/b` beside `a`), so such objects are not saved; "
                         "Muster's current MinIO image lists them")
    except Failure as failure:
        found.append(f"cannot check that the server lists all keys: {failure.message}")
    declared = {(bucket, "policy") for bucket in config.engine.get("public", [])}
    for subresource, mark, problem in UNSAVED:
        candidates = (one for one in buckets if (one, subresource) not in declared)
        found += warning(problem, [one for one in candidates if service.call(functools.partial(uses, one, subresource, mark))])
    return found


def serves_objects(config: Config) -> bool:
    """False if the service is empty or down."""
    service = Service(config)
    try:
        service.connect()
    except NETWORK_ERRORS:
        return False
    return any(next(service.objects(bucket), None) for bucket in service.call(Client.buckets) if bucket != config.engine["own_bucket"])


def require_capacity(config: Config) -> None:
    """The replaced data is kept, so the objects of MANIFEST must fit beside it. A service that is down is not checked."""
    info = None
    with contextlib.suppress(*NETWORK_ERRORS):
        info = json.load(Service(config).connect().request("GET", "/minio/admin/v3/storageinfo"))
    if not info:
        return
    disks: dict[tuple[str, int, int], list[int]] = defaultdict(list)
    for drive in info["Disks"]:
        if drive.get("totalspace"):
            disks[urllib.parse.urlsplit(drive["endpoint"]).netloc, drive.get("major", 0), drive.get("minor", 0)].append(drive.get("availspace", 0))
    data_drives = max(len(info["Disks"]) - max(info["Backend"]["StandardSCParity"], 0), 1)
    per_drive = sum(entry["size"] // data_drives + OVERHEAD for entry in objects_of(MANIFEST))
    for free in disks.values():
        if min(free) < (needed := per_drive * len(free)):
            raise Failure("not-enough-disk", f"the restore needs {human(needed)} on each host of `{config.service}`, but one has {human(min(free))} free",
                          "free disk space (`muster data ls` shows data that was kept), or restore into a new service on other hosts")
