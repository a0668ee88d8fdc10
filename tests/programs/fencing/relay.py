"""A TCP relay that a test can cut, or make drop the responses."""
import contextlib
import socket
import struct
import threading

Address = tuple[str, int]


class Relay:
    """Forwards `address` to `target`."""

    def __init__(self, host: str, target: Address) -> None:
        self.target, self.is_cut, self.drops_responses = target, False, False
        self.response_bytes = 0
        self.listener = socket.create_server((host, 0))
        self.address = f"{host}:{self.listener.getsockname()[1]}"
        self.sockets: set[socket.socket] = set()
        threading.Thread(target=self._accept, daemon=True).start()

    def cut(self) -> None:
        """Resets open and new connections, as the fence does."""
        self.is_cut = True
        for end in list(self.sockets):
            self._end(end)

    def restore(self) -> None:
        self.is_cut = False

    def close(self) -> None:
        self._end(self.listener)
        self.cut()

    def _end(self, end: socket.socket) -> None:
        self.sockets.discard(end)
        with end, contextlib.suppress(OSError):
            if self.is_cut:
                end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            end.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, server = self.listener.accept()[0], socket.socket()
                self.sockets.update((client, server))
                if self.is_cut or server.connect_ex(self.target):
                    self._end(client)
                    self._end(server)
                    continue
                for arguments in ((client, server, False), (server, client, True)):
                    threading.Thread(target=self._copy, args=arguments, daemon=True).start()

    def _copy(self, origin: socket.socket, target: socket.socket, is_response: bool) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (data := origin.recv(1 << 16)) and not self.is_cut:
                self.response_bytes += is_response * len(data)
                if not (is_response and self.drops_responses):
                    target.sendall(data)
        self._end(origin)
        self._end(target)
