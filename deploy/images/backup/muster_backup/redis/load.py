"""Prepares the running service for a load, and makes the load durable."""
import contextlib
import json
import time
from collections.abc import Iterator

from ..config import WORK
from ..driver import write_json
from ..errors import Failure
from .resp import Connection, ReplyError
from .topology import SLOTS, Service, Shard, Unsettled

# The settings during a load. A full server would otherwise reject or evict the last keys, a value can be larger than a command
# may be, and a master is idle while other shards are loaded. Staging has checked that the data fits.
NO_LIMITS = {"maxmemory": 0, "proto-max-bulk-len": 1 << 40, "client-query-buffer-limit": 1 << 40, "timeout": 0}
# Their values before the load, for an order that is repeated after it was killed.
LIMITS_FILE = WORK / "limits.json"
REPLICA_SECONDS = 600


def configure(server: Connection, settings: dict[str, int]) -> None:
    server.call("CONFIG", "SET", *(word for setting in settings.items() for word in setting))


@contextlib.contextmanager
def masters_without_limits(service: Service, shards: list[Shard]) -> Iterator[list[Connection]]:
    """The master of each hash slot."""
    def reset(address: str) -> None:
        with service.connect(address) as member:
            configure(member, json.loads(LIMITS_FILE.read_text()) | {"maxmemory": service.engine["maxmemory"]})

    owners: dict[int, Connection] = {}
    # The connections close first, so that their buffers do not count against the limit.
    with contextlib.ExitStack() as resets, contextlib.ExitStack() as connections:
        for shard in shards:
            master = connections.enter_context(service.connect(shard.master))
            if not LIMITS_FILE.exists():
                write_json(LIMITS_FILE, {name: master.setting(name) for name in NO_LIMITS})
            # A replica may have been the master of an interrupted attempt.
            for address in (shard.master, *shard.replicas):
                resets.callback(reset, address)
            configure(master, NO_LIMITS)
            owners |= {slot: master for first, last in shard.slots for slot in range(first, last + 1)}
        yield [owners[slot] for slot in range(SLOTS)]


def persist(service: Service, shard: Shard) -> None:
    """Returns when the shard's members have the data on disk. Redis 7.0 has no WAITAOF, but a rewrite ends with an fsync."""
    replicas = service.synced(shard, REPLICA_SECONDS, len(shard.replicas))
    if replicas != shard.replicas:
        raise Unsettled(f"a replica of {shard.master} did not catch up")
    for address in (shard.master, *replicas):
        with service.connect(address) as member:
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
