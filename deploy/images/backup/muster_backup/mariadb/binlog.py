"""Reads the event headers of a binary log, and its SQL statements. `mariadb-binlog` needs memory for all rows of a statement."""
import struct
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from ..errors import damaged

# The offset of the first event, after the magic number.
FIRST = 4
# Event types. A GTID starts a transaction.
QUERY, GTID, COMPRESSED_QUERY = 2, 162, 165
# Those outside transactions: stop, rotate, format description, checkpoint and GTID list.
BOOKKEEPING = (3, 4, 15, 161, 163)
# Time, type, server id, length, next position, flags.
_HEADER = struct.Struct("<IB4xI6x")
# Thread, duration, length of the database's name, error code, length of the status variables.
_QUERY_HEADER = struct.Struct("<8xB2xH")
_STATEMENT_BYTES = 1 << 16


class Position(NamedTuple):
    log: int
    offset: int


class Event(NamedTuple):
    kind: int
    time_ms: int
    end: int
    # The beginning of a query event's SQL.
    statement: bytes


def events(path: Path, offset: int) -> Iterator[Event]:
    size = path.stat().st_size
    with open(path, "rb") as file:
        while offset < size:
            file.seek(offset)
            header = file.read(_HEADER.size).ljust(_HEADER.size, b"\0")
            seconds, kind, length = _HEADER.unpack(header)
            if not _HEADER.size <= length <= size - offset:
                raise damaged(f"the binary log {path.name} has no valid event at offset {offset}")
            offset += length
            is_query = kind in (QUERY, COMPRESSED_QUERY)
            body = file.read(min(length - _HEADER.size, _STATEMENT_BYTES)) if is_query else b""
            yield Event(kind, seconds * 1000, offset, body and _statement(kind, header, body))


def _statement(kind: int, header: bytes, body: bytes) -> bytes:
    # The checksum at the end is optional.
    body = body.removesuffix(zlib.crc32(header + body[:-4]).to_bytes(4, "little"))
    text = body[_QUERY_HEADER.size + sum(_QUERY_HEADER.unpack_from(body)) + 1:]
    # The low bits of the first byte are the size of the length that precedes compressed data.
    return text if kind == QUERY else zlib.decompressobj().decompress(text[1 + (text[0] & 7):], _STATEMENT_BYTES)
