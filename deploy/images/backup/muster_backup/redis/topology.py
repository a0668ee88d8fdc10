"""Finds the shards of a running service, and waits for their replicas."""
import binascii
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypeVar

from ..config import Config, Json
from ..driver import Run
from ..errors import Failure
from .resp import Connection, ReplyError

SLOTS = 16384
# A member that takes longer to describe itself is treated as absent.
SURVEY_SECONDS = 10
# How long failures are retried. A failover takes less.
RETRY_SECONDS = 90
# Error replies that a failover, a restart or a resharding causes.
TRANSIENT = frozenset({"ASK", "BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "MOVED", "NOMASTERLINK", "NOREPLICAS", "READONLY",
                       "TRYAGAIN", "UNBLOCKED", "WRONGPASS"})

T = TypeVar("T")


class Unsettled(Exception):
    """The service is changing; another attempt can succeed."""


@dataclass
class Shard:
    """Two values are equal only if the same process has been the master of the same slots under the same epoch."""

    master: str
    run_id: str
    epoch: int
    # Inclusive ranges.
    slots: list[tuple[int, int]]
    replicas: list[str] = field(default_factory=list, compare=False)


def slot_of(key: bytes) -> int:
    start = key.find(b"{") + 1
    if start and (end := key.find(b"}", start)) > start:
        key = key[start:end]
    return binascii.crc_hqx(key, 0) % SLOTS


def version_of(info: dict[str, str]) -> str:
    """Valkey also reports a Redis version, which is not its own."""
    return info.get("valkey_version") or info["redis_version"]


class Service:
    def __init__(self, engine: Json) -> None:
        self.engine = engine

    def connect(self, address: str, timeout: float = 120) -> Connection:
        connection = Connection(address, timeout)
        try:
            connection.call("AUTH", self.engine["user"], Path(self.engine["password_file"]).read_text().strip())
            connection.call("CLIENT", "NO-EVICT", "ON")
        except BaseException:
            connection.close()
            raise
        return connection

    def info(self, address: str) -> dict[str, str]:
        with self.connect(address, SURVEY_SECONDS) as connection:
            return connection.info()

    def shards(self) -> list[Shard]:
        """In the order of their slots. Every slot must have exactly one master, and none may be migrating."""
        shards, replicas, errors = [], [], []
        for address in self.engine.get("members", ()):
            try:
                info = self.info(address)
                if info["role"] != "master":
                    replicas.append((address, f"{info['master_host']}:{info['master_port']}"))
                elif (shard := self.claim(address, info["run_id"])).slots:
                    shards.append(shard)
            except (OSError, ReplyError) as error:
                errors.append(f"{address}: {error}")
        owned = sorted(slot for shard in shards for first, last in shard.slots for slot in range(first, last + 1))
        if owned != list(range(SLOTS)):
            raise Unsettled("; ".join(["a shard has no master, or more than one", *errors]))
        for shard in shards:
            shard.replicas = [address for address, master in replicas if master == shard.master]
        return sorted(shards, key=lambda shard: shard.slots)

    def claim(self, address: str, run_id: str) -> Shard:
        if not self.engine["cluster"]:
            return Shard(address, run_id, 0, [(0, SLOTS - 1)])
        with self.connect(address, SURVEY_SECONDS) as connection:
            nodes = [line.split() for line in connection.call("CLUSTER", "NODES").decode().splitlines()]
        own = next(node for node in nodes if "myself" in node[2].split(","))
        if any(word.startswith("[") for word in own[8:]):
            raise Unsettled("hash slots are being migrated")
        ranges = [word.split("-") for word in own[8:]]
        return Shard(address, run_id, int(own[6]), sorted((int(ends[0]), int(ends[-1])) for ends in ranges))

    def require_unchanged(self, before: list[Shard]) -> None:
        if self.shards() != before:
            raise Unsettled("a master changed, or hash slots moved")

    def synced(self, shard: Shard, seconds: float, wanted: int) -> list[str]:
        """The replicas that have all that the master has now. Waits for `wanted` of them, for at most `seconds`."""
        master = self.info(shard.master)

        def is_synced(address: str) -> bool:
            try:
                info = self.info(address)
            except (OSError, ReplyError):
                return False
            follows = info.get("master_link_status") == "up" and info["master_replid"] == master["master_replid"]
            return follows and int(info["slave_repl_offset"]) >= int(master["master_repl_offset"])

        deadline = time.monotonic() + seconds
        while len(found := list(filter(is_synced, shard.replicas))) < min(wanted, len(shard.replicas)) and time.monotonic() < deadline:
            time.sleep(0.1)
        return found


def retrying(run: Run, attempt: Callable[[Service], T]) -> T:
    """Repeats an attempt that a change of the service interrupted. Each one reads the members' addresses again."""
    deadline = None
    while True:
        config = Config.read()
        try:
            return attempt(Service(config.engine))
        except (OSError, ReplyError, Unsettled) as error:
            hint = f"see `muster status {config.service}`, and try again when it is healthy"
            if isinstance(error, ReplyError) and error.code == "OOM":
                raise Failure("exceeds-maxmemory", f"`{config.service}` ran out of memory: {error}", "raise `maxmemory`") from None
            if isinstance(error, ReplyError) and error.code not in TRANSIENT:
                raise Failure("command-rejected", f"`{config.service}` rejected a command: {error}", hint) from None
            deadline = deadline or time.monotonic() + config.engine.get("retry_seconds", RETRY_SECONDS)
            if time.monotonic() > deadline:
                raise Failure("service-unavailable", f"`{config.service}` is unavailable or changing: {error}", hint) from None
            run.progress(f"starting again: {error}"[:200])
            time.sleep(2)
