"""Requests to the platform's own S3 service.

rclone cannot be used on this side: it skips keys that end in `/`, drops tags, and reads an object's headers and content
in separate requests, between which the object can change.
"""
import base64
import http.client
import threading
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from xml.etree import ElementTree

from ..signature import UNSIGNED_PAYLOAD, Signer

REGION = "us-east-1"
TIMEOUT_SECONDS = 120
CHUNK = 1 << 20
KEPT_HEADERS = frozenset({"cache-control", "content-disposition", "content-encoding", "content-language", "content-type",
                          "expires", "x-amz-website-redirect-location"})
# What a failed request or an interrupted transfer raises.
NETWORK_ERRORS = (OSError, http.client.HTTPException)


class StatusError(http.client.HTTPException):
    """A response with an error status. `code` is S3's error code, if it has one."""

    def __init__(self, request: str, response: http.client.HTTPResponse) -> None:
        self.status = response.status
        try:
            self.code = ElementTree.fromstring(response.read()).findtext("Code", "")
        except ElementTree.ParseError:
            self.code = ""
        super().__init__(f"{request} failed with status {self.status} {self.code}".strip())


class Endpoint:
    """An HTTP server, with one persistent connection for each thread."""

    def __init__(self, address: str, timeout: float = TIMEOUT_SECONDS) -> None:
        self.address, self.timeout = address, timeout
        self.connections: dict[int, http.client.HTTPConnection] = {}

    def send(self, method: str, target: str, headers: Mapping[str, str],
             body: Iterable[bytes] | None = None) -> http.client.HTTPResponse:
        """The caller must read the response to its end, or call `reset`."""
        if (connection := self.connections.get(threading.get_ident())) is None:
            connection = http.client.HTTPConnection(self.address, timeout=self.timeout)
            self.connections[threading.get_ident()] = connection
        connection.request(method, target, body, dict(headers))
        response = connection.getresponse()
        if response.status >= 300:
            raise StatusError(f"{method} {target.partition('?')[0]}", response)
        return response

    def reset(self) -> None:
        """Closes this thread's connection, whose state is unknown after an error."""
        if connection := self.connections.pop(threading.get_ident(), None):
            connection.close()


def chunks(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """The body. Unlike `read` with a size, this fails if it is shorter than announced."""
    while chunk := response.read(CHUNK):
        yield chunk
    if response.length:
        raise http.client.IncompleteRead(b"", response.length)


@dataclass(frozen=True)
class Listed:
    """An object in a listing. `version` changes whenever the object is written."""

    bucket: str
    key: str
    size: int
    version: str
    tags: str


class Client(Endpoint):
    def __init__(self, address: str, user: str, password: str) -> None:
        super().__init__(address)
        self.signer = Signer(address, REGION, user, password, UNSIGNED_PAYLOAD)

    def request(self, method: str, path: str, query: Mapping[str, str] | None = None,
                headers: Mapping[str, str] | None = None, body: Iterable[bytes] | None = None) -> http.client.HTTPResponse:
        target, sent = self.signer.sign(method, path, query or {}, headers or {})
        return self.send(method, target, sent, body)

    def buckets(self) -> list[str]:
        document = ElementTree.fromstring(self.request("GET", "/").read())
        return sorted(name.text or "" for name in document.iterfind("{*}Buckets/{*}Bucket/{*}Name"))

    def create_bucket(self, bucket: str) -> None:
        try:
            self.request("PUT", f"/{bucket}").read()
        except StatusError as error:
            if error.code != "BucketAlreadyOwnedByYou":
                raise

    def page(self, bucket: str, token: str | None, prefix: str = "") -> tuple[list[Listed], str | None]:
        """Up to 1,000 objects, and the token of the next page. `metadata` is MinIO's extension that lists tags."""
        query = {"list-type": "2", "encoding-type": "url", "metadata": "true", "prefix": prefix}
        query |= {"continuation-token": token} if token else {}
        document = ElementTree.fromstring(self.request("GET", f"/{bucket}", query).read())
        objects = [
            Listed(bucket, urllib.parse.unquote_plus(entry.findtext("{*}Key", ""), errors="surrogateescape"),
                   int(entry.findtext("{*}Size", "0")),
                   entry.findtext("{*}LastModified", "") + " " + entry.findtext("{*}ETag", "").strip('"'),
                   entry.findtext("{*}UserTags", ""))
            for entry in document.iterfind("{*}Contents")
        ]
        return objects, document.findtext("{*}NextContinuationToken") or None

    def lists(self, bucket: str, key: str) -> bool:
        return any(listed.key == key for listed in self.page(bucket, None, key)[0])

    def get(self, bucket: str, key: str) -> http.client.HTTPResponse | None:
        """None if the object was deleted."""
        try:
            return self.request("GET", f"/{bucket}/{key}")
        except StatusError as error:
            if error.code == "NoSuchKey":
                return None
            raise

    def holds(self, bucket: str, key: str, md5: str, headers: Mapping[str, str]) -> bool:
        """Whether `put` has already written this content with these headers."""
        try:
            response = self.request("HEAD", f"/{bucket}/{key}")
        except StatusError as error:
            if error.status == 404:
                return False
            raise
        response.read()
        return response.getheader("ETag", "").strip('"') == md5 and kept_headers(response) == headers

    def put(self, bucket: str, key: str, size: int, md5: str, headers: Mapping[str, str], body: Iterable[bytes]) -> None:
        """MinIO accepts objects of any size in one request, and rejects content that does not match `md5`."""
        checks = {"content-length": str(size), "content-md5": base64.b64encode(bytes.fromhex(md5)).decode()}
        self.request("PUT", f"/{bucket}/{key}", headers={**headers, **checks}, body=body).read()


def kept_headers(response: http.client.HTTPResponse) -> dict[str, str]:
    """The content type, user metadata and other headers that the object's writer chose."""
    headers = ((name.lower(), value) for name, value in response.getheaders())
    return {name: value for name, value in headers if name in KEPT_HEADERS or name.startswith("x-amz-meta-")}
