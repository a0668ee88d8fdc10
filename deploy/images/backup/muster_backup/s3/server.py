"""Runs a server on loopback for the duration of a block."""
import contextlib
import socket
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence

from .. import process
from ..errors import Failure
from .service import is_ready

START_SECONDS = 300


class Served(Exception):
    """Makes `process.start` terminate a server that is no longer needed."""


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def serving(argv: Sequence[str], env: Mapping[str, str], port: int, health_path: str | None = None) -> Iterator[None]:
    deadline = time.monotonic() + START_SECONDS
    with contextlib.suppress(Served), process.start(argv, env, stdout=subprocess.DEVNULL) as server:
        while not (is_ready(f"http://127.0.0.1:{port}{health_path}") if health_path else is_listening(port)):
            if server.poll() is not None or time.monotonic() > deadline:
                raise Failure("tool-failed", f"{argv[0]} did not start", "see the log of the backup container: `muster logs`")
            time.sleep(0.05)
        yield
        raise Served
