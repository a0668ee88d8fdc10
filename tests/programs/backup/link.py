"""A connection to the repository that a test can cut, freeze and measure."""
import contextlib
import socket
import threading
from urllib.parse import urlsplit

from lab import BUCKET, ENDPOINT, free_port


class Link:
    """Forwards a port to the repository, unless it is cut."""

    def __init__(self):
        self.port, self.sockets = free_port(), []
        # `round_trips` counts how often a client sent data after a reply.
        self.frozen, self.round_trips = False, 0
        self.restore()

    def repository(self, path):
        """The section of backup.json."""
        return {"endpoint": f"https://{urlsplit(ENDPOINT).hostname}:{self.port}", "bucket": BUCKET, "path": path,
                "region": "us-east-1", "ca_file": "/muster/repository-ca.pem"}

    def restore(self):
        listener = socket.create_server(("127.0.0.1", self.port))
        self.sockets.append(listener)
        threading.Thread(target=self._accept, args=(listener,), daemon=True).start()

    def cut(self):
        while self.sockets:
            with self.sockets.pop() as one, contextlib.suppress(OSError):
                one.shutdown(socket.SHUT_RDWR)

    def _accept(self, listener):
        with contextlib.suppress(OSError):
            while True:
                ends = [listener.accept()[0], socket.create_connection(("127.0.0.1", urlsplit(ENDPOINT).port))]
                self.sockets += ends
                replied = threading.Event()
                for pair in (ends, ends[::-1]):
                    pair[0].setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    threading.Thread(target=self._copy, args=(*pair, pair is ends, replied), daemon=True).start()

    def _copy(self, origin, target, is_request, replied):
        with contextlib.suppress(OSError):
            while data := origin.recv(1 << 16):
                if is_request:
                    self.round_trips += replied.is_set()
                    replied.clear()
                else:
                    replied.set()
                if not self.frozen:
                    target.sendall(data)
            target.shutdown(socket.SHUT_WR)
