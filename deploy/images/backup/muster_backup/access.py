"""Checks access to the bucket. The tools retry for minutes and report such failures only as text."""
import ssl
import urllib.error
import urllib.parse
import urllib.request
from xml.etree import ElementTree

from .config import Repository, secret
from .errors import Failure
from .signature import EMPTY_PAYLOAD, Signer


def signed_request(repository: Repository, query: dict[str, str]) -> urllib.request.Request:
    """A GET of the bucket."""
    host = urllib.parse.urlsplit(repository.endpoint).netloc
    signer = Signer(host, repository.region, secret("access-key"), secret("secret-key"), EMPTY_PAYLOAD)
    target, headers = signer.sign("GET", f"/{repository.bucket}", query, {})
    return urllib.request.Request(f"{repository.endpoint}{target}", headers=headers)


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
