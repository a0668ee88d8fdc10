"""Skips the health checks whose clients have timed out.

Patroni queues requests without a limit, and serves them in order. After an overload, it would respond only to abandoned checks,
while the proxies add more, and a working primary would stay unavailable.
"""
import contextlib
import socket
import struct
from collections.abc import Callable

ESTABLISHED = 1
# The state, and the milliseconds since data was last received, in `struct tcp_info`.
TCP_INFO = struct.Struct("=B51xI")
# A client may also close its sending side and wait for the response, as `nc` does.
QUEUED_MS = 500


def is_abandoned(request: socket.socket) -> bool:
    state, queued_ms = TCP_INFO.unpack(request.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size))
    return state != ESTABLISHED and queued_ms >= QUEUED_MS and request.recv(8, socket.MSG_PEEK).startswith((b"GET ", b"OPTIONS "))


def serve(request: socket.socket, handle: Callable[[], object]) -> None:
    """A client that has left is no error. Its traceback would cost more than the response."""
    with contextlib.suppress(OSError):
        if not is_abandoned(request):
            handle()
