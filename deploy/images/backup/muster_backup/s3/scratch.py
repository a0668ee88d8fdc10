"""The trial load of a backup into a MinIO server that only this container can reach."""
import contextlib
import hashlib
import secrets
import shutil
from collections.abc import Iterator

from ..config import WORK, Config, Json
from .client import Client
from .load import Loader, content, write
from .metadata import kept_headers
from .server import free_port, serving
from .service import TRANSFERS, Service
from .store import Streams

HOME = WORK / "scratch"
RETRY_SECONDS = 20
WITHOUT_CONTENT = {"size": 0, "md5": hashlib.md5(usedforsecurity=False).hexdigest()}
SETTINGS = {
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",
    "MINIO_API_DELETE_CLEANUP_INTERVAL": "1s",
    "MINIO_API_REQUESTS_MAX": str(2 * TRANSFERS),
    # Without this, MinIO allocates buffers in proportion to the host's memory.
    "MINIO_CI_CD": "on",
    "GOMEMLIMIT": "200MiB",
    "GOMAXPROCS": "4",
}


def has_server() -> bool:
    return shutil.which("minio") is not None


class Scratch(Service):
    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.retry_seconds = min(self.retry_seconds, RETRY_SECONDS)
        self.port, self.password = free_port(), secrets.token_hex(16)
        self.only = Client(f"127.0.0.1:{self.port}", "scratch", self.password)

    def connect(self) -> Client:
        return self.only


class Reader(Loader):
    """Only reads the objects, for an image without a server."""

    def create(self, bucket: str) -> None:
        pass

    def load(self, entry: Json) -> None:
        self.service.call(lambda _: sum(map(len, content(self.streams, entry))), self.streams)


class Trial(Reader):
    """Deletes each object once it is checked, because a service can hold more than fits on one host."""

    def __init__(self, service: Service, streams: Streams, versioned: list[str]) -> None:
        super().__init__(service, streams)
        self.versioned = versioned
        # Services on this host need the disk too.
        self.reserve = shutil.disk_usage(WORK).free // 2

    def create(self, bucket: str) -> None:
        Loader.create(self, bucket)
        if bucket in self.versioned:
            self.service.call(lambda client: client.enable_versioning(bucket))

    def load(self, entry: Json) -> None:
        bucket, key = entry["bucket"], entry["key"]
        if entry["size"] * TRANSFERS <= shutil.disk_usage(WORK).free - self.reserve:
            Loader.load(self, entry)
        else:
            super().load(entry)
            self.service.call(lambda client: write(client, entry | WITHOUT_CONTENT, iter(())))
            self.loaded.too_large.append(entry["size"])
        found = self.service.call(lambda client: client.head(bucket, key))
        if found is None:
            self.loaded.rejected.append(f"{bucket}/{key} (NoSuchKey)")
            return
        if kept_headers(found) != entry["headers"]:
            self.loaded.altered.append(f"{bucket}/{key}")
        self.service.call(lambda client: client.delete(bucket, key, found.getheader("x-amz-version-id")))


@contextlib.contextmanager
def trial(config: Config, streams: Streams) -> Iterator[Loader]:
    with contextlib.closing(Scratch(config)) as scratch:
        if not has_server():
            yield Reader(scratch, streams)
            return
        shutil.rmtree(HOME, ignore_errors=True)
        HOME.mkdir(exist_ok=True)
        env = SETTINGS | {"HOME": str(HOME), "MINIO_ROOT_USER": "scratch", "MINIO_ROOT_PASSWORD": scratch.password}
        try:
            with serving(["minio", "server", "--quiet", "--address", scratch.only.address, str(HOME / "data")], env, scratch.port, "/minio/health/cluster"):
                yield Trial(scratch, streams, config.engine.get("versioned", []))
        finally:
            shutil.rmtree(HOME, ignore_errors=True)
