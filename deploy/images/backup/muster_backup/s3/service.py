"""Runs requests against a ready member of the service, in parallel and with retries."""
import contextlib
import functools
import threading
import time
import urllib.parse
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

from ..config import Config
from ..errors import Failure
from .client import NETWORK_ERRORS, Client, Endpoint, Listed, StatusError

TRANSFERS = 8
# How long a failing request is repeated. The restart of a member takes less.
RETRY_SECONDS = 90

T = TypeVar("T")
U = TypeVar("U")


class TransferFailed(Failure):
    def __init__(self, service: str, cause: Exception) -> None:
        super().__init__("transfer-failed", f"the objects of `{service}` could not be copied: {cause}",
                         f"see `muster status {service}`, and the log of the backup container")
        self.cause = cause
        self.rejection = (cause.code or str(cause.status)) if isinstance(cause, StatusError) and cause.is_rejection else None


def in_parallel(work: Callable[[T], U], items: Iterable[T]) -> Iterator[U]:
    """The results in order. Unlike `Executor.map`, it reads only a limited number of items ahead."""
    pool = ThreadPoolExecutor(TRANSFERS)
    pending: deque[Future[U]] = deque()
    try:
        for item in items:
            pending.append(pool.submit(work, item))
            if len(pending) > TRANSFERS * 32:
                yield pending.popleft().result()
        while pending:
            yield pending.popleft().result()
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


def is_ready(url: str) -> bool:
    """A member that has just started can report existing objects as missing; its gate stays closed until then."""
    parts = urllib.parse.urlsplit(url)
    gate = Endpoint(parts.netloc, timeout=3)
    with contextlib.suppress(*NETWORK_ERRORS):
        try:
            return gate.send("GET", parts.path, {}).status == 200
        finally:
            gate.reset()
    return False


class Service:
    def __init__(self, config: Config) -> None:
        self.name = config.service
        self.retry_seconds = config.engine.get("retry_seconds", RETRY_SECONDS)
        self.client: Client | None = None
        self.lock = threading.Lock()
        self.turn = 0
        self.closed = False

    def close(self) -> None:
        """Ends the retries of other threads."""
        self.closed = True

    def connect(self) -> Client:
        with self.lock:
            if self.client is None:
                engine = Config.read().engine
                members = engine.get("members", [])
                self.turn = (self.turn + 1) % max(len(members), 1)
                ready = next((one for one in members[self.turn:] + members[:self.turn] if is_ready(one["ready"])), None)
                if ready is None:
                    raise ConnectionError("no member is ready")
                self.client = Client(ready["address"], engine["user"], Path(engine["password_file"]).read_text().strip())
            return self.client

    def call(self, request: Callable[[Client], T], other: Endpoint | None = None) -> T:
        """Repeats a failed request at another member. `other` is a second server that the request uses."""
        deadline = None
        while True:
            client = None
            try:
                client = self.connect()
                return request(client)
            except NETWORK_ERRORS as error:
                for endpoint in filter(None, (client, other)):
                    endpoint.reset()
                if self.client is client:
                    self.client = None
                deadline = deadline or time.monotonic() + self.retry_seconds
                failure = TransferFailed(self.name, error)
                if failure.rejection or self.closed or time.monotonic() > deadline:
                    raise failure from None
                time.sleep(1)

    def objects(self, bucket: str) -> Iterator[Listed]:
        token: str | None = None
        while True:
            page, token = self.call(functools.partial(Client.page, bucket=bucket, token=token))
            yield from page
            if token is None:
                return
