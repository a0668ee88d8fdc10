"""Commands that build a large key piece by piece. With RESTORE, a member would need memory for several copies of its value."""
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from .resp import Command, Connection, size_of

PIECE_BYTES = 1 << 19
PAGE_ELEMENTS = 1000


class Pager:
    """Adapts the number of elements that are read at once to their size."""

    def __init__(self, source: Connection) -> None:
        self.source, self.count = source, 1

    def read(self, command: Command) -> Any:
        reply = self.source.call(*command)
        self.count = max(1, min(2 * self.count, PAGE_ELEMENTS, self.count * PIECE_BYTES // (size_of(reply) + 1)))
        return reply


def scan(source: Connection, command: str, key: bytes) -> Iterator[list[bytes]]:
    pager, cursor = Pager(source), None
    while cursor != b"0":
        cursor, page = pager.read((command, key, cursor or 0, "COUNT", pager.count))
        if page:
            yield page


def variadic(command: str, key: bytes, elements: Iterable[tuple[bytes, ...]]) -> Iterator[Command]:
    words: list[bytes] = []
    size = 0
    for element in elements:
        words += element
        if (size := size + sum(map(len, element))) >= PIECE_BYTES:
            yield (command, key, *words)
            words, size = [], 0
    if words:
        yield (command, key, *words)


def of_string(source: Connection, key: bytes) -> Iterator[Command]:
    # The last piece comes first, so that the string is allocated once.
    for offset in reversed(range(0, source.call("STRLEN", key), PIECE_BYTES)):
        yield ("SETRANGE", key, offset, source.call("GETRANGE", key, offset, offset + PIECE_BYTES - 1))
    yield ("SETNX", key, b"")


def of_list(source: Connection, key: bytes) -> Iterator[Command]:
    pager = Pager(source)
    while page := pager.read(("LPOP", key, pager.count)):
        yield from variadic("RPUSH", key, zip(page))


def of_set(source: Connection, key: bytes) -> Iterator[Command]:
    for page in scan(source, "SSCAN", key):
        yield from variadic("SADD", key, zip(page))


def of_sorted_set(source: Connection, key: bytes) -> Iterator[Command]:
    pager = Pager(source)
    while page := pager.read(("ZPOPMIN", key, pager.count)):
        yield from variadic("ZADD", key, zip(page[1::2], page[::2], strict=True))


def of_hash(source: Connection, key: bytes) -> Iterator[Command]:
    has_field_expiry = source.call("COMMAND", "INFO", "HPEXPIRETIME") != [None]
    for page in scan(source, "HSCAN", key):
        fields = page[::2]
        yield from variadic("HSET", key, zip(fields, page[1::2], strict=True))
        if has_field_expiry:
            expiries = zip(fields, source.call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields), strict=True)
            # -1 is no expiry, and -2 a field that has just expired.
            yield from (("HPEXPIREAT", key, max(expiry, 1), "FIELDS", 1, field) for field, expiry in expiries if expiry != -1)


def of_stream(source: Connection, key: bytes) -> Iterator[Command]:
    def named(reply: list[Any]) -> dict[bytes, Any]:
        return dict(zip(reply[::2], reply[1::2], strict=True))

    groups = [named(group) for group in source.call("XINFO", "GROUPS", key)]
    for group in groups:
        yield ("XGROUP", "CREATE", key, group[b"name"], 0, "MKSTREAM")
    pager, after = Pager(source), b"-"
    while page := pager.read(("XRANGE", key, after, "+", "COUNT", pager.count)):
        for entry, fields in page:
            yield ("XADD", key, entry, *fields)
        after = b"(" + page[-1][0]
    info = named(source.call("XINFO", "STREAM", key))
    yield ("XSETID", key, info[b"last-generated-id"], "ENTRIESADDED", info[b"entries-added"], "MAXDELETEDID", info[b"max-deleted-entry-id"])
    for group in groups:
        name, read, after = group[b"name"], group[b"entries-read"], b"-"
        for consumer in source.call("XINFO", "CONSUMERS", key, name):
            yield ("XGROUP", "CREATECONSUMER", key, name, named(consumer)[b"name"])
        # As any claim does, this drops pending entries whose messages were deleted.
        while page := source.call("XPENDING", key, name, after, "+", PAGE_ELEMENTS):
            for entry, consumer, idle, deliveries in page:
                yield ("XCLAIM", key, name, consumer, 0, entry, "IDLE", idle, "RETRYCOUNT", deliveries, "FORCE", "JUSTID")
            after = b"(" + page[-1][0]
        yield ("XGROUP", "SETID", key, name, group[b"last-delivered-id"], "ENTRIESREAD", -1 if read is None else read)


def of_module_type(source: Connection, key: bytes) -> Iterator[Command]:
    yield ("RESTORE", key, 0, source.call("DUMP", key))


BY_TYPE: dict[bytes, Callable[[Connection, bytes], Iterator[Command]]] = {
    b"string": of_string, b"list": of_list, b"set": of_set, b"zset": of_sorted_set, b"hash": of_hash, b"stream": of_stream}


def pieces(source: Connection, key: bytes) -> Iterator[Command]:
    """Can consume the key in the source, and keeps it from expiring there halfway."""
    expiry, _, kind = source.pipeline([(command, key) for command in ("PEXPIRETIME", "PERSIST", "TYPE")])
    if kind != b"none":
        yield ("DEL", key)
        yield from BY_TYPE.get(kind, of_module_type)(source, key)
        if expiry > 0:
            yield ("PEXPIREAT", key, expiry)
