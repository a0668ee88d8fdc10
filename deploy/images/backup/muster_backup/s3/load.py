"""Writes the objects of MANIFEST to a server. A verification and both passes of a restore use it."""
import functools
import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field

from ..config import Json
from ..driver import BackupInfo, Run
from ..errors import damaged
from .client import NETWORK_ERRORS, Client
from .metadata import kept_headers
from .save import MANIFEST, objects_of
from .service import Service, TransferFailed, in_parallel
from .store import Hashed, Streams, read_manifest

PART_SIZE = 16 << 20


class Unreadable(ConnectionError):
    """The repository did not return an object's content intact."""


@dataclass
class Loaded:
    objects: int = 0
    rejected: list[str] = field(default_factory=list)
    # Objects that the server returns with other headers than the backup has.
    altered: list[str] = field(default_factory=list)
    # The sizes of objects that a trial wrote without their content.
    too_large: list[int] = field(default_factory=list)


def content(streams: Streams, entry: Json) -> Iterator[bytes]:
    """Holds the last chunk back until the size and hash match, so that no server receives a damaged object in full."""
    last = b""
    try:
        for chunk in (hashed := Hashed(streams.read(entry["file"]))):
            if hashed.size > entry["size"]:
                break
            if last:
                yield last
            last = chunk
    except NETWORK_ERRORS as error:
        raise Unreadable(str(error)) from None
    if (hashed.size, hashed.hash.hexdigest()) != (entry["size"], entry["md5"]):
        raise Unreadable("the size or hash differs")
    yield last


def is_multipart(entry: Json) -> bool:
    """A single request needs free space of twice its size, so a large object that arrived in parts is restored in parts."""
    etag = entry["version"].rpartition(" ")[2]
    return entry["size"] > PART_SIZE and "-" in etag


class Loader:
    def __init__(self, service: Service, streams: Streams) -> None:
        self.service, self.streams, self.loaded = service, streams, Loaded()

    def run(self, run: Run, backup: BackupInfo, phase: str) -> Loaded:
        run.progress(phase, 0)
        for entry in itertools.takewhile(lambda entry: "key" not in entry, read_manifest(MANIFEST)):
            self.create(entry["bucket"])
        done = 0
        for size in in_parallel(self.transfer, objects_of(MANIFEST)):
            self.loaded.objects, done = self.loaded.objects + 1, done + size
            run.progress(phase, done * 100 / max(backup.bytes, 1))
        if done != backup.bytes:
            raise damaged(f"its manifest lists {done} bytes instead of {backup.bytes}")
        return self.loaded

    def create(self, bucket: str) -> None:
        self.service.call(functools.partial(Client.create_bucket, bucket=bucket))

    def transfer(self, entry: Json) -> int:
        name = f"{entry['bucket']}/{entry['key']}"
        try:
            self.load(entry)
        except TransferFailed as failure:
            if isinstance(failure.cause, Unreadable):
                raise damaged(f"the copy of {name} is missing or has changed") from None
            if not failure.rejection:
                raise
            self.loaded.rejected.append(f"{name} ({failure.rejection})")
        return int(entry["size"])

    def load(self, entry: Json) -> None:
        def write_once(client: Client) -> None:
            # Writing it again would add a version in a bucket with versioning.
            found = client.head(entry["bucket"], entry["key"])
            if found and int(found.getheader("Content-Length", "")) == entry["size"] and kept_headers(found) == entry["headers"]:
                etag = found.getheader("ETag", "").strip('"')
                if "-" in etag if is_multipart(entry) else etag == entry["md5"]:
                    return
            write(client, entry, content(self.streams, entry))

        self.service.call(write_once, self.streams)


def write(client: Client, entry: Json, body: Iterator[bytes]) -> None:
    headers = entry["headers"] | ({"x-amz-tagging": entry["tags"].encode().decode("latin-1")} if entry["tags"] else {})
    if is_multipart(entry):
        client.put_in_parts(entry["bucket"], entry["key"], entry["size"], PART_SIZE, headers, body)
    else:
        client.put(entry["bucket"], entry["key"], entry["size"], entry["md5"], headers, body)
