"""The tail of a timeline: the flushed part of its open WAL segment. Archiving it avoids a forced switch, which pauses commits.

A tail is stored as pieces named SEGMENT.NN.tail, each a zstd frame with a checksum. A piece starts NN MiB into the segment, at
the last such boundary that was already archived, so an upload repeats less than 1 MiB. Flushed WAL never changes: pieces agree
where they overlap, and an overwritten piece only grows. pgBackRest encrypts them, and expires them with their segment.
"""

import re
import subprocess
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from .. import process
from .pgbackrest import PgBackRest, processes
from .wal import SEGMENT_BYTES, Segment

PIECE_NAME = re.compile(r"([0-9A-F]{24})\.(\d\d)\.tail")
_STEP = 1 << 20
# In memory, so that a full disk does not stop archiving.
_OUTGOING = Path("/tmp")


@dataclass(frozen=True)
class Tail:
    segment: Segment
    content: bytes
    # A piece after `content` is damaged or missing, or comes from another server.
    is_damaged: bool = False

    def write_padded(self, path: Path) -> None:
        """Writes a file that recovery can read. It takes the zeros for the end of WAL."""
        with open(path, "wb") as file:
            file.write(self.content)
            file.truncate(SEGMENT_BYTES)


def push(tool: PgBackRest, tail: Tail, archived: int) -> None:
    """`archived` is the length of the part that the repository already has."""
    index = archived // _STEP
    piece = _OUTGOING / f"{tail.segment.name}.{index:02}.tail"
    try:
        with process.start(["zstd", "-qf", "--check", "-o", str(piece)], stdin=subprocess.PIPE) as zstd:
            assert zstd.stdin
            zstd.stdin.write(memoryview(tail.content)[index * _STEP :])
        tool.run("archive-push", str(piece))
    finally:
        piece.unlink(missing_ok=True)


def read(tool: PgBackRest, segment: Segment, pieces: Mapping[int, str]) -> Tail:
    """`pieces` maps the number in a piece's name to its path."""
    content, indexes = b"", sorted(pieces)
    with ThreadPoolExecutor(processes()) as pool:
        for index, piece in zip(indexes, pool.map(tool.read_compressed, map(pieces.__getitem__, indexes)), strict=True):
            start = index * _STEP
            if not piece or start > len(content) or not piece.startswith(content[start : start + len(piece)]):
                return Tail(segment, content, is_damaged=True)
            content += piece[len(content) - start :]
    return Tail(segment, content)
