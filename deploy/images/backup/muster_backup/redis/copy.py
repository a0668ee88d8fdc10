"""Copies keys and functions from a private server into masters: those of the service, or a scratch server."""
import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator

from .pieces import pieces
from .private import keyspace
from .resp import Command, Connection, size_of
from .topology import SLOTS, slot_of

# Muster's heartbeats and failover term in database 0. Those of the old service would confuse the new one.
OWN_KEYS = re.compile(rb"muster:(master|beat(:\{\d+\})?)")
SCAN_COUNT = 1000
BATCH_BYTES = 2 << 20
# How long a batch waits for the disk and the replicas to take the previous ones.
DRAIN_SECONDS = 5


def batches(source: Connection, database: int) -> Iterator[dict[bytes, int]]:
    """All keys of the selected database with their sizes, in groups of limited size. A large key is alone in its group."""
    cursor = None
    while cursor != b"0":
        cursor, keys = source.call("SCAN", cursor or 0, "COUNT", SCAN_COUNT)
        keys = [key for key in keys if database != 0 or not OWN_KEYS.fullmatch(key)]
        batch: dict[bytes, int] = {}
        total = 0
        for key, size in zip(keys, source.pipeline([("MEMORY", "USAGE", key, "SAMPLES", 0) for key in keys]), strict=True):
            if batch and total + (size or 0) > BATCH_BYTES:
                yield batch
                batch, total = {}, 0
            batch[key] = size or 0
            total += size or 0
        if batch:
            yield batch


def send(master: Connection, commands: Iterable[Command]) -> None:
    batch: list[Command] = []
    total = 0
    for command in commands:
        batch.append(command)
        if (total := total + size_of(command)) >= BATCH_BYTES:
            send_batch(master, batch)
            batch, total = [], 0
    send_batch(master, batch)


def send_batch(master: Connection, batch: list[Command]) -> None:
    master.pipeline(batch)
    deadline = time.monotonic() + DRAIN_SECONDS
    while time.monotonic() < deadline:
        info = master.info()
        if int(info.get("aof_buffer_length", 0)) + int(info["mem_clients_slaves"]) <= 2 * BATCH_BYTES:
            return
        time.sleep(0.02)


class Copier:
    """Every write replaces what is there, so a copy can be repeated."""

    def __init__(self, owners: list[Connection]) -> None:
        """`owners` has the master of each hash slot."""
        self.owners, self.masters = owners, set(owners)
        self.keys = 0
        self.slot_bytes = [0] * SLOTS

    def copy(self, source: Connection, after_batch: Callable[[float], None]) -> None:
        """`after_batch` receives the fraction of this source that is done."""
        if source.call("FUNCTION", "LIST"):
            functions = source.call("FUNCTION", "DUMP")
            for master in self.masters:
                master.call("FUNCTION", "RESTORE", functions, "REPLACE")
        databases, before = keyspace(source.info()), self.keys
        for database in databases:
            for connection in (source, *self.masters):
                connection.call("SELECT", database)
            for sizes in batches(source, database):
                for key, size in sizes.items():
                    self.slot_bytes[slot_of(key)] += size
                if sum(sizes.values()) > BATCH_BYTES:
                    (large,) = sizes
                    send(self.owners[slot_of(large)], pieces(source, large))
                    self.keys += 1
                else:
                    self.copy_keys(source, list(sizes))
                after_batch((self.keys - before) / sum(databases.values()))

    def copy_keys(self, source: Connection, keys: list[bytes]) -> None:
        replies = source.pipeline([(command, key) for key in keys for command in ("PEXPIRETIME", "DUMP")])
        commands: dict[Connection, list[Command]] = defaultdict(list)
        for key, expiry, payload in zip(keys, replies[::2], replies[1::2], strict=True):
            # It may have expired since the scan.
            if payload is not None:
                commands[self.owners[slot_of(key)]].append(("RESTORE", key, max(expiry, 0), payload, "REPLACE", "ABSTTL"))
        for master, own in commands.items():
            send_batch(master, own)
            self.keys += len(own)
