"""A minimal RESP2 client: pipelined commands, and the RDB transfer that `redis-cli --rdb` uses."""
import io
import socket
import time
from collections.abc import Callable, Sequence
from typing import Any, BinaryIO, Self

Word = bytes | str | int
Command = tuple[Word, ...]
CONNECT_SECONDS = 3
CHUNK = 1 << 20
EOF_MARK_LENGTH = 40
# A server starts an RDB transfer only after its current AOF rewrite, and sends newlines until then.
SYNC_START_SECONDS = 1800


def size_of(value: object) -> int:
    """The approximate bytes of a command or a reply."""
    return len(value) + 8 if isinstance(value, bytes) else sum(map(size_of, value)) if isinstance(value, list | tuple) else 8


class ReplyError(Exception):
    """An error reply. `code` is its first word, such as `MOVED` or `OOM`."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.code = text.partition(" ")[0]


class Connection:
    """A connection to `HOST:PORT`, or to the Unix socket at an absolute path."""

    def __init__(self, address: str, timeout: float = 120) -> None:
        self.address = address
        if address.startswith("/"):
            self.socket = socket.socket(socket.AF_UNIX)
            if code := self.socket.connect_ex(address):
                self.socket.close()
                raise OSError(code, f"cannot connect to {address}")
        else:
            host, _, port = address.rpartition(":")
            self.socket = socket.create_connection((host, int(port)), CONNECT_SECONDS)
            self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.socket.settimeout(timeout)
        self.input = io.BufferedReader(self.socket.makefile("rb", 0), 1 << 16)
        self.output = io.BufferedWriter(self.socket.makefile("wb", 0), 1 << 16)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.input.close()
        # Closing the raw stream discards unsent commands instead of waiting for a dead server.
        self.output.raw.close()
        self.socket.close()

    def call(self, *words: Word) -> Any:
        return self.pipeline([words])[0]

    def pipeline(self, commands: Sequence[Sequence[Word]]) -> list[Any]:
        """Sends all commands, reads all replies, and then raises the first error among them."""
        for words in commands:
            self._write(words)
        self.output.flush()
        replies = [self._read() for _ in commands]
        for reply in replies:
            if isinstance(reply, ReplyError):
                raise reply
        return replies

    def info(self) -> dict[str, str]:
        lines = self.call("INFO").decode(errors="replace").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def setting(self, name: str) -> int:
        return int(self.call("CONFIG", "GET", name)[1])

    def fetch_rdb(self, file: BinaryIO, tick: Callable[[], None]) -> None:
        """Writes a snapshot of the server to `file`. With `rdb-only`, the server never counts this client as a replica."""
        self.pipeline([("REPLCONF", "capa", "eof"), ("REPLCONF", "rdb-only", 1)])
        self._write(("SYNC",))
        self.output.flush()
        deadline = time.monotonic() + SYNC_START_SECONDS
        while not (header := self._line()):
            tick()
            if time.monotonic() > deadline:
                raise TimeoutError(f"{self.address} did not start its snapshot")
        if header.startswith(b"-"):
            raise ReplyError(header[1:].decode(errors="replace"))
        mark = header[5:] if header.startswith(b"$EOF:") else None
        left, tail = (CHUNK if mark else int(header[1:])), b""
        while left and tail != mark:
            tick()
            if not (chunk := self.input.read1(min(left, CHUNK))):
                raise ConnectionError(f"{self.address} closed the connection during its snapshot")
            file.write(chunk)
            if mark:
                tail = (tail + chunk[-EOF_MARK_LENGTH:])[-EOF_MARK_LENGTH:]
            else:
                left -= len(chunk)
        if mark:
            file.truncate(file.tell() - EOF_MARK_LENGTH)

    def _write(self, words: Sequence[Word]) -> None:
        write = self.output.write
        write(b"*%d\r\n" % len(words))
        for word in words:
            data = word if isinstance(word, bytes) else str(word).encode()
            if len(data) < CHUNK:
                write(b"$%d\r\n%b\r\n" % (len(data), data))
            else:
                write(b"$%d\r\n" % len(data))
                write(data)
                write(b"\r\n")

    def _line(self) -> bytes:
        line = self.input.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError(f"{self.address} closed the connection")
        return line.rstrip(b"\r\n")

    def _read(self) -> Any:
        line = self._line()
        kind, rest = line[:1], line[1:]
        if kind == b"+":
            return rest
        if kind == b"-":
            return ReplyError(rest.decode(errors="replace"))
        number = int(rest)
        if kind == b":":
            return number
        if number < 0:
            return None
        if kind == b"*":
            return [self._read() for _ in range(number)]
        data = self.input.read(number)
        if self.input.read(2) != b"\r\n":
            raise ConnectionError(f"{self.address} closed the connection")
        return data
