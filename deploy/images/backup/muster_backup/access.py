"""Finds the bucket that an address names, and checks access to it. The tools retry for minutes and report such failures only as text."""
import contextlib
import hashlib
import http.client
import json
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from dataclasses import asdict, dataclass
from pathlib import Path
from xml.etree import ElementTree

from .config import Repository, secret
from .errors import Failure
from .process import write_private
from .signature import Signer

# Providers expect a request with one of these statuses to be repeated.
TRANSIENT = (429, 500, 503)
RETRY_DELAYS = (1, 2)


@dataclass(frozen=True)
class Bucket:
    """A bucket as the tools address it. If it is virtual-hosted, they put its name in front of the endpoint's host."""

    endpoint: str
    name: str
    is_virtual_hosted: bool = False
    # The part of the path that `Repository` holds as `bucket`.
    prefix: str = ""

    def key(self, path: str) -> str:
        """The full key of a result of `Repository.join`."""
        return f"{self.prefix}/{path}" if self.prefix else path


class Refusal(Exception):
    """A response with an error status."""

    def __init__(self, error: urllib.error.HTTPError) -> None:
        self.status, self.region, self.code = error.code, error.headers.get("x-amz-bucket-region"), ""
        with error, contextlib.suppress(ElementTree.ParseError, OSError, http.client.HTTPException):
            self.code = ElementTree.fromstring(error.read(65536)).findtext("{*}Code", "")


def bucket_of(repository: Repository) -> Bucket:
    """Queries the server only if this container has not reached it before."""
    if not may_be_virtual_hosted(repository):
        return Bucket(repository.endpoint, repository.bucket)
    try:
        return Bucket(**json.loads(cache_file(repository).read_text()))
    except FileNotFoundError:
        return check_access(repository)


def may_be_virtual_hosted(repository: Repository) -> bool:
    labels = (urllib.parse.urlsplit(repository.endpoint).hostname or "").split(".")
    return len(labels) > 1 and not labels[-1].isdigit()


def cache_file(repository: Repository) -> Path:
    return Path(f"/tmp/bucket-{hashlib.sha256(f'{repository.endpoint}/{repository.bucket}'.encode()).hexdigest()[:12]}.json")


def check_access(repository: Repository) -> Bucket:
    """Fails with a specific code unless the repository can be listed."""
    try:
        bucket = find_bucket(repository)
    except Refusal as refusal:
        raise explain(repository, refusal) from None
    except (OSError, http.client.HTTPException) as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, ssl.SSLCertVerificationError):
            raise Failure("repository-certificate", f"the certificate of {repository.endpoint} is not trusted: {cause.verify_message}",
                          "for a private CA, put its certificate in `backup.ca`; if the bucket's name has a dot, write it after the host") from None
        raise Failure("repository-unreachable", f"cannot connect to {repository.endpoint}: {cause}",
                      "check `backup.repository`, and that the hosts can reach it") from None
    with contextlib.suppress(OSError):
        write_private(cache_file(repository), json.dumps(asdict(bucket)))
    return bucket


def find_bucket(repository: Repository) -> Bucket:
    """Reads the address as HOST/BUCKET/PATH, and then as BUCKET.HOST/PATH. Both requests go to the host as it is written."""
    prefix, host = repository.join("platform"), urllib.parse.urlsplit(repository.endpoint).netloc
    refusals = []
    if repository.bucket:
        try:
            name = listed_name(repository, f"/{repository.bucket}", prefix)
            if name is not None and (name == repository.bucket or not host.startswith(f"{name}.")):
                return Bucket(repository.endpoint, repository.bucket)
        except Refusal as refusal:
            # At a bucket's own host, that was a request for an object.
            if refusal.code != "NoSuchKey":
                refusals.append(refusal)
    if may_be_virtual_hosted(repository):
        try:
            name = listed_name(repository, "/", f"{repository.bucket}/{prefix}".lstrip("/"))
            if name and host.startswith(f"{name}."):
                return Bucket(f"https://{host.removeprefix(f'{name}.')}", name, True, repository.bucket)
        except Refusal as refusal:
            refusals.append(refusal)
    if refusals:
        raise refusals[0]
    raise Failure("bucket-not-found", f"{repository.endpoint}/{repository.bucket} is not an S3 bucket",
                  "write `backup.repository` as https://HOST/BUCKET[/PATH], with the provider's S3 endpoint as HOST")


def listed_name(repository: Repository, path: str, prefix: str, delays: tuple[int, ...] = RETRY_DELAYS) -> str | None:
    """The name of the bucket that the server lists at this path; None if it responds with something else."""
    # A proxy can remove the default port from `Host`, which would invalidate the signature.
    endpoint = repository.endpoint.removesuffix(":443")
    signer = Signer(endpoint, repository.region, secret("access-key"), secret("secret-key"))
    target, headers = signer.sign("GET", path, {"list-type": "2", "max-keys": "1", "prefix": prefix}, {})
    request = urllib.request.Request(endpoint + target, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=15, context=ssl.create_default_context(cafile=repository.ca_file)) as response:
            return ElementTree.fromstring(response.read(65536)).findtext("{*}Name")
    except ElementTree.ParseError:
        return None
    except urllib.error.HTTPError as error:
        refusal = Refusal(error)
    if refusal.status not in TRANSIENT or not delays:
        raise refusal
    time.sleep(delays[0])
    return listed_name(repository, path, prefix, delays[1:])


def explain(repository: Repository, refusal: Refusal) -> Failure:
    response = f"HTTP {refusal.status} {refusal.code}".strip()
    address = f"{repository.endpoint}/{repository.bucket}"
    if refusal.code == "NoSuchBucket":
        return Failure("bucket-not-found", f"there is no bucket at {address}", "create the bucket, or correct `backup.repository`")
    if refusal.code in ("AuthorizationHeaderMalformed", "PermanentRedirect", "InvalidRegion", "InvalidRegionName"):
        setting = f"backup.region: {refusal.region[:64]}" if refusal.region else "backup.region"
        return Failure("wrong-region", f"the bucket at {address} is not in the region {repository.region} ({response})",
                       f"set `{setting}`, and use that region's endpoint in `backup.repository`")
    if refusal.code == "RequestTimeTooSkewed":
        return Failure("clock-skew", f"{repository.endpoint} rejects this host's time", "synchronize the host's clock")
    if refusal.status in (401, 403):
        return Failure("repository-denied", f"{repository.endpoint} rejects the access key ({response})",
                       "run `muster secret set backup-access-key` and `muster secret set backup-secret-key`, and check the bucket's policy")
    return Failure("repository-unreachable", f"{repository.endpoint} responds with {response}", "check `backup.repository`")
