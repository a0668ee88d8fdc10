"""Checks access to the bucket. The tools retry for minutes and report such failures only as text."""
import hashlib
import hmac
import ssl
import time
import urllib.error
import urllib.parse
import urllib.request
from xml.etree import ElementTree

from .config import Repository, secret
from .errors import Failure


def signed_request(repository: Repository, query: dict[str, str]) -> urllib.request.Request:
    """A GET of the bucket with an AWS signature of version 4."""
    path, now = f"/{repository.bucket}", time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    encoded = urllib.parse.urlencode(sorted(query.items()), quote_via=urllib.parse.quote)
    empty, scope = hashlib.sha256().hexdigest(), f"{now[:8]}/{repository.region}/s3/aws4_request"
    headers = {"host": urllib.parse.urlsplit(repository.endpoint).netloc, "x-amz-content-sha256": empty, "x-amz-date": now}
    names = ";".join(headers)
    canonical = "\n".join(["GET", path, encoded, *(f"{name}:{value}" for name, value in headers.items()), "", names, empty])
    key = f"AWS4{secret('secret-key')}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"]:
        key = hmac.digest(key, part.encode(), "sha256")
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={secret('access-key')}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return urllib.request.Request(f"{repository.endpoint}{path}?{encoded}", headers=headers)


def check_access(repository: Repository) -> None:
    """Fails with a specific code unless the repository can be listed."""
    request = signed_request(repository, {"list-type": "2", "max-keys": "1", "prefix": repository.join("platform")})
    try:
        with urllib.request.urlopen(request, timeout=15, context=ssl.create_default_context(cafile=repository.ca_file)):
            return
    except urllib.error.HTTPError as error:
        raise refusal(repository, error) from None
    except OSError as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        if isinstance(cause, ssl.SSLCertVerificationError):
            raise Failure("repository-certificate", f"the certificate of {repository.endpoint} is not trusted: {cause.verify_message}",
                          "for a private CA, put its certificate in `backup.ca`") from None
        raise Failure("repository-unreachable", f"cannot connect to {repository.endpoint}: {cause}",
                      "check `backup.repository`, and that the hosts can reach it") from None


def refusal(repository: Repository, error: urllib.error.HTTPError) -> Failure:
    try:
        code = ElementTree.fromstring(error.read(65536)).findtext("Code") or ""
    except (ElementTree.ParseError, OSError):
        code = ""
    response = f"HTTP {error.code} {code}".strip()
    if code == "NoSuchBucket":
        return Failure("bucket-not-found", f"{repository.endpoint} has no bucket `{repository.bucket}`",
                       "create the bucket, or correct `backup.repository`")
    if code in ("AuthorizationHeaderMalformed", "PermanentRedirect", "InvalidRegion"):
        return Failure("wrong-region", f"the bucket `{repository.bucket}` is not in the region {repository.region} ({response})",
                       "set `backup.region`, and use that region's endpoint in `backup.repository`")
    if code == "RequestTimeTooSkewed":
        return Failure("clock-skew", f"{repository.endpoint} rejects this host's time", "synchronize the host's clock")
    if error.code in (401, 403):
        return Failure("repository-denied", f"{repository.endpoint} rejects the access key ({response})",
                       "run `muster secret set backup-access-key` and `muster secret set backup-secret-key`, and check the bucket's policy")
    return Failure("repository-unreachable", f"{repository.endpoint} responds with {response}", "check `backup.repository`")
