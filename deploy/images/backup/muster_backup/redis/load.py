"""Copies keys and functions from a private server into the running service."""
import contextlib
import re
import time
from collections import defaultdict
from collections.abc import Callable, Iterator

from ..errors import Failure
from .private import keyspace
from .resp import Connection, ReplyError, Word
from .topology import SLOTS, Service, Shard, Unsettled, slot_of

# Muster's heartbeats and failover term in database 0. Those of the old service would confuse the new one.
OWN_KEYS = re.compile(rb"muster:(master|beat(:\{\d+\})?)")
SCAN_COUNT = 1000
BATCH_BYTES = 2 << 20
# The settings that limit the size of a command.
SIZE_LIMITS = ("proto-max-bulk-len", "client-query-buffer-limit")
# Their minimum, and the space that the rest of a command needs.
SIZE_MARGIN = 1 << 20
REPLICA_SECONDS = 600


def batches(source: Connection, database: int) -> Iterator[list[bytes]]:
    """All keys of the selected database, in groups of limited size. A large key is alone in its group."""
    cursor = None
    while cursor != b"0":
        cursor, keys = source.call("SCAN", cursor or 0, "COUNT", SCAN_COUNT)
        keys = [key for key in keys if database != 0 or not OWN_KEYS.fullmatch(key)]
        batch: list[bytes] = []
        total = 0
        for key, size in zip(keys, source.pipeline([("MEMORY", "USAGE", key) for key in keys]), strict=True):
            if batch and total + (size or 0) > BATCH_BYTES:
                yield batch
                batch, total = [], 0
            batch.append(key)
            total += size or 0
        if batch:
            yield batch


@contextlib.contextmanager
def accepting(target: Connection, size: int) -> Iterator[None]:
    """Lifts the server's size limits where necessary: a collection can grow larger than any one command may be."""
    limits = {name: target.setting(name) for name in SIZE_LIMITS} if size >= SIZE_MARGIN // 2 else {}
    low = {name: limit for name, limit in limits.items() if limit < size + SIZE_MARGIN}
    target.pipeline([("CONFIG", "SET", name, size + SIZE_MARGIN) for name in low])
    try:
        yield
    finally:
        target.pipeline([("CONFIG", "SET", name, limit) for name, limit in low.items()])


class Loader:
    """Every write replaces what is there, so a load can be repeated."""

    def __init__(self, service: Service, stack: contextlib.ExitStack) -> None:
        self.service = service
        self.shards = service.shards()
        self.masters = [stack.enter_context(service.connect(shard.master)) for shard in self.shards]
        self.owners = [self.masters[0]] * SLOTS
        for shard, master in zip(self.shards, self.masters, strict=True):
            for first, last in shard.slots:
                self.owners[first:last + 1] = [master] * (last + 1 - first)
        self.keys = 0

    def copy(self, source: Connection, progress: Callable[[float], None]) -> None:
        """`progress` receives the fraction of this source that is done."""
        if source.call("FUNCTION", "LIST"):
            functions = source.call("FUNCTION", "DUMP")
            for master in self.masters:
                master.call("FUNCTION", "RESTORE", functions, "REPLACE")
        databases, before = keyspace(source.info()), self.keys
        for database in databases:
            for connection in (source, *self.masters):
                connection.call("SELECT", database)
            for keys in batches(source, database):
                self.copy_keys(source, keys)
                progress((self.keys - before) / sum(databases.values()))

    def copy_keys(self, source: Connection, keys: list[bytes]) -> None:
        replies = source.pipeline([(command, key) for key in keys for command in ("PEXPIRETIME", "DUMP")])
        commands: dict[Connection, list[tuple[Word, ...]]] = defaultdict(list)
        largest = 0
        for key, expiry, payload in zip(keys, replies[::2], replies[1::2], strict=True):
            # It may have expired since the scan.
            if payload is not None:
                commands[self.owners[slot_of(key)]].append(("RESTORE", key, max(expiry, 0), payload, "REPLACE", "ABSTTL"))
                largest = max(largest, len(payload))
        for master, own in commands.items():
            with accepting(master, largest):
                master.pipeline(own)
            self.keys += len(own)

    def persist(self, shard: Shard) -> None:
        """Returns when the shard's members have the data on disk. Redis 7.0 has no WAITAOF, but a rewrite ends with an fsync."""
        replicas = self.service.synced(shard, REPLICA_SECONDS, len(shard.replicas))
        if replicas != shard.replicas:
            raise Unsettled(f"a replica of {shard.master} did not catch up")
        for address in (shard.master, *replicas):
            with self.service.connect(address) as member:
                rewrite_aof(member)


def rewrite_aof(member: Connection) -> None:
    def wait() -> dict[str, str]:
        while "1" in ((info := member.info())["aof_rewrite_in_progress"], info["aof_rewrite_scheduled"]):
            time.sleep(0.05)
        return info

    # A rewrite that is already running may have begun before the last write.
    wait()
    try:
        member.call("BGREWRITEAOF")
    except ReplyError:
        # The server started one itself in the meantime.
        if member.info()["aof_rewrite_in_progress"] != "1":
            raise
    if wait()["aof_last_bgrewrite_status"] != "ok":
        raise Failure("not-persisted", f"the member at {member.address} cannot rewrite its append-only file",
                      "check the free disk space and memory of its host")
