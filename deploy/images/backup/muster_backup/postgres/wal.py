"""WAL segment names, timeline histories, and the records in a segment."""

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass

SEGMENT_BYTES = 16 << 20
SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")
HISTORY_NAME = re.compile(r"[0-9A-F]{8}\.history")

_SEGMENTS_PER_ID = (1 << 32) // SEGMENT_BYTES
_PAGE = 8192
# XLogPageHeaderData: magic, flags, timeline, the page's position, what is left of a record from the previous page.
_PAGE_HEADER = struct.Struct("<HHIQI4x")
_LONG_PAGE_HEADER_BYTES = 40
# XLogRecord: length, transaction, previous record, flags, resource manager, CRC.
_RECORD_HEADER = struct.Struct("<IIQBB2xI")
_TRANSACTION_MANAGER = 1
_OPERATION_MASK = 0x70
_COMMITS = (0x00, 0x30)  # XLOG_XACT_COMMIT, XLOG_XACT_COMMIT_PREPARED
# The sizes of the headers that can precede a commit's data, by their first byte; the data's own header is last.
_ORIGIN, _TOP_TRANSACTION, _LONG_DATA, _SHORT_DATA = 253, 252, 254, 255
_HEADER_BYTES = {_ORIGIN: 3, _TOP_TRANSACTION: 5, _LONG_DATA: 5, _SHORT_DATA: 2}
_POSTGRES_EPOCH_MS = 946_684_800_000


@dataclass(frozen=True, order=True)
class Segment:
    timeline: int
    number: int

    @classmethod
    def parse(cls, name: str) -> "Segment":
        return cls(int(name[:8], 16), int(name[8:16], 16) * _SEGMENTS_PER_ID + int(name[16:24], 16))

    @property
    def name(self) -> str:
        high, low = divmod(self.number, _SEGMENTS_PER_ID)
        return f"{self.timeline:08X}{high:08X}{low:08X}"


@dataclass(frozen=True)
class Commit:
    lsn: int
    time_ms: int


@dataclass(frozen=True)
class Record:
    lsn: int
    transaction: int
    manager: int
    operation: int
    # What follows the header. Of a long record, only the beginning.
    body: bytes

    @property
    def data(self) -> bytes:
        """The main data of a record without block references."""
        offset = 0
        while offset < len(self.body) and (tag := self.body[offset]) in _HEADER_BYTES:
            offset += _HEADER_BYTES[tag]
            if tag in (_SHORT_DATA, _LONG_DATA):
                return self.body[offset:]
        return b""

    @property
    def commit(self) -> Commit | None:
        if self.manager != _TRANSACTION_MANAGER or self.operation not in _COMMITS or len(data := self.data) < 8:
            return None
        return Commit(self.lsn, int.from_bytes(data[:8], "little", signed=True) // 1000 + _POSTGRES_EPOCH_MS)


@dataclass(frozen=True)
class History:
    """A timeline, and its ancestors with the positions at which they ended, oldest first."""

    timeline: int
    ancestors: tuple[tuple[int, int], ...] = ()

    @classmethod
    def parse(cls, timeline: int, text: str) -> "History":
        lines = re.findall(r"^(\d+)\t([0-9A-F]+/[0-9A-F]+)", text, re.MULTILINE)
        return cls(timeline, tuple((int(parent), parse_lsn(end)) for parent, end in lines))

    def segment(self, number: int) -> Segment:
        """The file that recovery reads. The segment in which a timeline ends is complete only under its child's name."""
        ancestor = (timeline for timeline, end in self.ancestors if number < end // SEGMENT_BYTES)
        return Segment(next(ancestor, self.timeline), number)

    def contains(self, timeline: int, lsn: int) -> bool:
        return timeline == self.timeline or any(timeline == parent and lsn <= end for parent, end in self.ancestors)


def history_name(timeline: int) -> str:
    return f"{timeline:08X}.history"


def parse_lsn(text: str) -> int:
    high, low = text.split("/")
    return int(high, 16) << 32 | int(low, 16)


def format_lsn(lsn: int) -> str:
    return f"{lsn >> 32:X}/{lsn & 0xFFFFFFFF:X}"


def is_segment(content: bytes, segment: Segment) -> bool:
    """Whether the file holds this segment. A recycled file has a new name and its old content."""
    return len(content) == SEGMENT_BYTES and starts_segment(content, segment)


def starts_segment(content: bytes, segment: Segment) -> bool:
    return _is_page(content, segment, 0)


def last_commit(content: bytes, segment: Segment) -> Commit | None:
    """The last commit that is complete in the segment. It is read here because only some images have `pg_waldump`."""
    return next((commit for record in records_backwards(content, segment) if (commit := record.commit)), None)


def records_backwards(content: bytes, segment: Segment) -> Iterator[Record]:
    """The records that are complete in `content`, which is a segment or its beginning."""
    for page in reversed(range(0, len(content), _PAGE)):
        if _is_page(content, segment, page):
            yield from reversed(list(_records(content, segment, page)))


def _is_page(content: bytes, segment: Segment, page: int) -> bool:
    if len(content) < page + _PAGE_HEADER.size:
        return False
    magic, _, _, position, _ = _PAGE_HEADER.unpack_from(content, page)
    return bool(magic and position == segment.number * SEGMENT_BYTES + page)


def _records(content: bytes, segment: Segment, page: int) -> Iterator[Record]:
    """The records that start on a page."""
    header_bytes = _PAGE_HEADER.size if page else _LONG_PAGE_HEADER_BYTES
    following = page + _PAGE
    # A record's first bytes can continue on the next page.
    records = content[page:following] + content[following + _PAGE_HEADER.size : following + 1200]
    # The bytes from this page on, without the headers of later pages.
    pages, rest = divmod(max(0, len(content) - following), _PAGE)
    room = min(_PAGE, len(content) - page) + pages * (_PAGE - _PAGE_HEADER.size) + max(0, rest - _PAGE_HEADER.size)
    offset = _aligned(header_bytes + _PAGE_HEADER.unpack_from(content, page)[4])
    while offset < _PAGE and offset + _RECORD_HEADER.size <= len(records):
        length, transaction, _, flags, manager, _ = _RECORD_HEADER.unpack_from(records, offset)
        if length < _RECORD_HEADER.size or offset + length > room:
            return
        body = records[offset + _RECORD_HEADER.size : offset + length]
        yield Record(segment.number * SEGMENT_BYTES + page + offset, transaction, manager, flags & _OPERATION_MASK, body)
        offset += _aligned(length)


def _aligned(size: int) -> int:
    return (size + 7) & ~7
