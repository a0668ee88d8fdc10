"""Requests to the platform's own S3 service.

rclone cannot be used on this side: it skips keys that end in `/`, drops tags, and reads an object's headers and content
in separate requests, between which the object can change.
"""
import base64
import contextlib
import http.client
import itertools
import math
import re
import threading
import urllib.parse
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from xml.etree import ElementTree

from ..signature import Signer
from .metadata import for_upload

REGION = "us-east-1"
TIMEOUT_SECONDS = 120
CHUNK = 1 << 20
PARTS_MAX = 10_000
# These have the status 400, but concern the transfer and not the object.
TRANSFER_ERRORS = ("BadDigest", "IncompleteBody", "InvalidPart", "RequestTimeout")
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

    @property
    def is_rejection(self) -> bool:
        """Whether the server would refuse the same request again."""
        return self.status in (400, 413, 414, 431, 501) and self.code not in TRANSFER_ERRORS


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
        if connection.sock is None:
            connection.connect()
        # A server can send its refusal and close the connection before it has read the body.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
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
    try:
        while chunk := response.read(CHUNK):
            yield chunk
    except ConnectionResetError:
        # `Endpoint.send` would attribute it to the server that receives these chunks.
        raise http.client.IncompleteRead(b"", response.length) from None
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
        self.signer = Signer(f"http://{address}", REGION, user, password)

    def request(self, method: str, path: str, query: Mapping[str, str | bytes] | None = None,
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

    def enable_versioning(self, bucket: str) -> None:
        self.send_document("PUT", f"/{bucket}", {"versioning": ""}, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")

    def send_document(self, method: str, path: str, query: Mapping[str, str], document: str) -> bytes:
        body = document.encode()
        return self.request(method, path, query, {"content-length": str(len(body))}, [body]).read()

    def page(self, bucket: str, token: str | None, prefix: str = "") -> tuple[list[Listed], str | None]:
        """Up to 1,000 objects, and the token of the next page. `metadata` is MinIO's extension that lists tags."""
        query = {"list-type": "2", "encoding-type": "url", "metadata": "true", "prefix": prefix}
        query |= {"continuation-token": token} if token else {}
        text = self.request("GET", f"/{bucket}", query).read()
        # MinIO uses the names of metadata as element names, even if XML does not allow them.
        document = ElementTree.fromstring(re.sub(rb"(?s)<UserMetadata>.*?</UserMetadata>", b"", text))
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

    def head(self, bucket: str, key: str) -> http.client.HTTPResponse | None:
        """None if there is no such object. That includes an invalid key, for which only other methods give a reason."""
        try:
            response = self.request("HEAD", f"/{bucket}/{key}")
        except StatusError as error:
            if error.status in (400, 404):
                return None
            raise
        response.read()
        return response

    def delete(self, bucket: str, key: str, version: str | None) -> None:
        self.request("DELETE", f"/{bucket}/{key}", {"versionId": version} if version else {}).read()

    def put(self, bucket: str, key: str, size: int, md5: str, stored: Mapping[str, str], body: Iterable[bytes]) -> None:
        """MinIO accepts objects of any size in one request, and rejects content that does not match `md5`."""
        query, headers = for_upload(stored)
        checks = {"content-length": str(size), "content-md5": base64.b64encode(bytes.fromhex(md5)).decode()}
        self.request("PUT", f"/{bucket}/{key}", query, headers | checks, body).read()

    def put_in_parts(self, bucket: str, key: str, size: int, part_size: int, stored: Mapping[str, str], body: Iterator[bytes]) -> None:
        """Every chunk of `body` but the last must have the size CHUNK."""
        path, (query, headers) = f"/{bucket}/{key}", for_upload(stored)
        per_part = math.ceil(max(part_size, size / PARTS_MAX) / CHUNK)
        created = ElementTree.fromstring(self.request("POST", path, query | {"uploads": ""}, headers).read())
        upload, parts = {"uploadId": created.findtext("{*}UploadId", "")}, ""
        try:
            for number, start in enumerate(range(0, size, per_part * CHUNK), 1):
                length = {"content-length": str(min(per_part * CHUNK, size - start))}
                response = self.request("PUT", path, upload | {"partNumber": str(number)}, length, itertools.islice(body, per_part))
                response.read()
                parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{response.getheader('ETag')}</ETag></Part>"
            result = self.send_document("POST", path, upload, f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
            # This request can fail with the status 200.
            if code := ElementTree.fromstring(result.strip()).findtext("Code"):
                raise ConnectionError(f"POST {path} failed with {code}")
        except NETWORK_ERRORS:
            self.reset()
            with contextlib.suppress(*NETWORK_ERRORS):
                self.request("DELETE", path, upload).read()
            raise
