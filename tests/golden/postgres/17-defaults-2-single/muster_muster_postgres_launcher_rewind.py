"""Patroni's rewind, without the WAL that the rewound server does not need.

pg_rewind copies all of the source's pg_wal: `wal_keep_size`, the recycled files, and one more segment for each failover. That
can be many times the size of the database, and no option turns it off. It learns of the files from one query, so it is connected
through a relay that adds a condition to that query. The segments before the divergence are the same on both servers, and are kept.
"""
# mypy: disable-error-code="import-not-found, misc"
import contextlib
import logging
import os
import re
import shutil
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import patroni.postgresql.connection
import patroni.postgresql.rewind
import patroni.psycopg

SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
# The beginning of pg_rewind's query. If a version has another one, it copies everything.
LISTING = b"WITH RECURSIVE files "
# The end of a timeline that is still open.
OPEN = 1 << 64
# Beside the data directory: hard links to the segments that are kept, because pg_rewind deletes what the source does not list.
KEPT = "rewind-wal"

# Each timeline with the position at which it ended, oldest first.
History = list[tuple[int, int]]


def parse_history(timeline: int, text: str) -> History:
    lines = re.findall(r"^(\d+)\t([0-9A-F]+)/([0-9A-F]+)", text, re.MULTILINE)
    return [*((int(parent), int(high, 16) << 32 | int(low, 16)) for parent, high, low in lines), (timeline, OPEN)]


def divergence(own: History, source: History) -> int:
    """The position up to which both have the same WAL."""
    position = 0
    for (timeline, end), (source_timeline, source_end) in zip(own, source, strict=False):
        if timeline != source_timeline:
            break
        position = min(end, source_end)
        if end != source_end:
            break
    return position


class Segments:
    """The files that recovery reads to follow a history."""

    def __init__(self, history: History, size: int) -> None:
        self.history, self.size, self.per_id = history, size, (1 << 32) // size

    def name(self, number: int) -> str:
        """The segment in which a timeline ends is complete only under its child's name."""
        timeline = next(timeline for timeline, end in self.history if number < end // self.size)
        return f"{timeline:08X}{number // self.per_id:08X}{number % self.per_id:08X}"

    def number(self, name: str) -> int:
        return int(name[8:16], 16) * self.per_id + int(name[16:], 16)


def narrowed(query: bytes, wanted: list[str]) -> bytes:
    """The listing without other segments than `wanted`."""
    paths = ",".join(f"pg_wal/{name}" for name in wanted)
    condition = f"path !~ '^pg_wal/[0-9A-F]{{24}}([.]partial)?$' OR path = ANY ('{{{paths}}}')"
    return b"SELECT * FROM (%b) AS listing (path) WHERE %b\0" % (query.rstrip(b"\0"), condition.encode())


def forward_responses(source: socket.socket, client: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 20):
            client.sendall(data)
    with contextlib.suppress(OSError):
        client.shutdown(socket.SHUT_RDWR)


def forward_requests(client: socket.socket, source: socket.socket, wanted: list[str]) -> None:
    """A message is a type, which the first one lacks, a length that includes itself, and a body."""
    with client.makefile("rb") as requests:
        kind = b""
        while len(length := requests.read(4)) == 4:
            body = requests.read(int.from_bytes(length, "big") - 4)
            if kind == b"Q" and body.startswith(LISTING):
                body = narrowed(body, wanted)
            source.sendall(kind + (len(body) + 4).to_bytes(4, "big") + body)
            kind = requests.read(1)


@contextlib.contextmanager
def relay(address: tuple[str, int], wanted: list[str]) -> Iterator[int]:
    """Yields a port on loopback that forwards one connection."""

    def serve() -> None:
        with contextlib.suppress(OSError), listener.accept()[0] as client, socket.create_connection(address) as source:
            source.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            for end in (client, source):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=forward_responses, args=(source, client), daemon=True).start()
            try:
                forward_requests(client, source, wanted)
            finally:
                source.shutdown(socket.SHUT_RDWR)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            # Ends an `accept` that is still waiting.
            listener.shutdown(socket.SHUT_RDWR)


class Rewind(patroni.postgresql.rewind.Rewind):
    def __init__(self, postgresql: Any) -> None:
        super().__init__(postgresql)
        self.wal, self.kept = Path(postgresql.data_dir, "pg_wal"), Path(postgresql.data_dir).with_name(KEPT)
        # After an interruption, the server streams the segments that it lacks.
        shutil.rmtree(self.kept, ignore_errors=True)

    def pg_rewind(self, conn_kwargs: dict[str, Any]) -> bool:
        try:
            common, wanted = self.divide_wal(conn_kwargs)
            self.kept.mkdir(mode=0o700)
            for name in common:
                os.link(self.wal / name, self.kept / name)
        except (OSError, KeyError, ValueError, patroni.psycopg.Error) as error:
            logging.getLogger("muster").warning("pg_rewind will copy all of pg_wal: %r", error)
            shutil.rmtree(self.kept, ignore_errors=True)
            return bool(super().pg_rewind(conn_kwargs))
        try:
            # The relay must read the requests. The connection between the hosts is encrypted by the mesh.
            with relay((conn_kwargs["host"], int(conn_kwargs["port"])), wanted) as port:
                return bool(super().pg_rewind({**conn_kwargs, "host": "127.0.0.1", "port": port, "sslmode": "disable", "gssencmode": "disable"}))
        finally:
            for name in common:
                with contextlib.suppress(OSError):
                    os.link(self.kept / name, self.wal / name)
            shutil.rmtree(self.kept, ignore_errors=True)

    def divide_wal(self, conn_kwargs: dict[str, Any]) -> tuple[list[str], list[str]]:
        """This server's segments before the divergence, and the source's from there on."""
        control = self._postgresql.controldata()
        timeline = max(int(control["Latest checkpoint's TimeLineID"]), int(control["Min recovery ending loc's timeline"]))
        own = parse_history(timeline, (self.wal / f"{timeline:08X}.history").read_text(errors="replace") if timeline > 1 else "")
        with patroni.postgresql.connection.get_connection_cursor(**conn_kwargs) as cursor:
            cursor.execute("SELECT pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_flush_lsn())")
            newest, text = cursor.fetchone()[0], ""
            if int(newest[:8], 16) > 1:
                cursor.execute("SELECT pg_catalog.pg_read_binary_file(%s)", (f"pg_wal/{newest[:8]}.history",))
                text = bytes(cursor.fetchone()[0]).decode(errors="replace")
        segments = Segments(parse_history(int(newest[:8], 16), text), int(control["Bytes per WAL segment"]))
        position = divergence(own, segments.history)
        if position == OPEN:
            raise ValueError("both servers have the same history")
        first = position // segments.size
        present = map(segments.number, filter(SEGMENT_NAME.fullmatch, names := os.listdir(self.wal)))
        common = {segments.name(number) for number in present if number < first}.intersection(names)
        return sorted(common), [segments.name(number) for number in range(first, max(first, segments.number(newest)) + 1)]
