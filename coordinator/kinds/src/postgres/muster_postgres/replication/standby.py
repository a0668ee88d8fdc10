"""Keeps a copy of each declared slot on a standby, with the WAL that the slot needs, and advances it."""

import os
import re
import shutil
import time
from collections.abc import Callable
from typing import Any

from .. import server

# Held on the primary by the standby that is restarting.
RESTART_LOCK = 7237129
RESTARTS_PER_HOUR = 4
# How long a restart waits for another member that is not streaming.
PATIENCE = 60
SEGMENT_NAME = re.compile(r"[0-9A-F]{24}")


class WalRemoved(Exception):
    """The primary no longer has WAL that the copy of a slot needs."""


def connect_to(host: str) -> Any:
    """The user of pg_rewind may read the primary's files."""
    login = {"user": "muster_rewind", "password": server.secret("rewind")}
    return server.connect(host=host, tcp_user_timeout=10_000, keepalives_idle=5, **login)


def slots_to_copy(source: Any, config: dict[str, Any]) -> dict[str, dict[str, Any]]:
    if source.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
        raise RuntimeError("the upstream server is not the primary")
    declared = {slot["name"] for slot in config["slots"]}
    slots = server.logical_slots(source).items()
    return {name: slot for name, slot in slots if name in declared and slot["confirmed"] and not slot["invalid"]}


def read(source: Any, path: str) -> bytes | None:
    query = "SELECT pg_read_binary_file(%s, 0, (pg_stat_file(%s, true)).size, true)"
    content: bytes | None = source.execute(query, (path, path), binary=True).fetchone()[0]
    return content


def listing(source: Any, directory: str) -> list[str]:
    return [name for (name,) in source.execute("SELECT pg_ls_dir(%s, true, false)", (directory,))]


def stage(source: Any, name: str) -> None:
    """Writes a slot's state where the server finds it at its next start."""
    state = read(source, f"pg_replslot/{name}/state")
    if state is None:
        raise RuntimeError(f"slot {name} was dropped on the primary")
    temporary = server.SLOTS / f"{name}.tmp"
    temporary.mkdir(exist_ok=True)
    server.write(temporary / "state", state)
    unstage(name)
    temporary.rename(server.SLOTS / name)
    server.sync(server.SLOTS)


def unstage(name: str) -> None:
    shutil.rmtree(server.SLOTS / name, ignore_errors=True)


def segment_number(name: str) -> int:
    return int(name[8:16], 16) * (2**32 // server.SEGMENT) + int(name[16:], 16)


def fetch_history(source: Any, restart: int) -> None:
    """Fetches what decoding from `restart` needs and this member lacks, because it is newer than the slot's position."""
    # Without the saved snapshot, decoding skips the transactions that were in progress at `restart`.
    for directory in ("pg_logical/snapshots", "pg_logical/mappings"):
        for name in set(listing(source, directory)) - set(os.listdir(server.DATA / directory)):
            if not name.endswith(".tmp") and (content := read(source, f"{directory}/{name}")) is not None:
                server.write(server.DATA / directory / name, content)
    oldest = min(map(segment_number, filter(SEGMENT_NAME.fullmatch, os.listdir(server.DATA / "pg_wal"))))
    available: dict[int, list[str]] = {}
    for name in filter(SEGMENT_NAME.fullmatch, listing(source, "pg_wal")):
        available.setdefault(segment_number(name), []).append(name)
    # Newest first, so that an interruption leaves no gap.
    for number in reversed(range(restart // server.SEGMENT, oldest)):
        if number not in available:
            raise WalRemoved
        for name in sorted(available[number], reverse=True):
            if (content := read(source, f"pg_wal/{name}")) is None:
                raise WalRemoved
            server.write(server.DATA / "pg_wal" / name, content)


class Standby:
    def __init__(self, publish: Callable[[dict[str, Any]], None]) -> None:
        self.publish = publish
        # The slots whose history is known to be complete.
        self.complete: set[str] = set()
        self.restarts: list[float] = []
        self.waiting_since: float | None = None

    def maintain(self, db: Any, config: dict[str, Any]) -> None:
        declared = {slot["name"] for slot in config["slots"]}
        # Without an upstream, this may be the primary, which Patroni starts as a standby and then promotes.
        upstream = db.execute("SELECT sender_host FROM pg_stat_wal_receiver WHERE status = 'streaming'").fetchone()
        for name, slot in server.logical_slots(db).items():
            is_useless = slot["invalid"] or (name not in declared and not slot["active"])
            if not config["logical"] or (upstream and is_useless):
                server.drop(db, name)
        staged = {directory.name for directory in server.logical_slots_on_disk()}
        known = {name for (name,) in db.execute("SELECT slot_name::text FROM pg_replication_slots")}
        for name in staged - known:
            unstage(name)
        self.complete &= known & declared
        self.report(declared)
        if declared and upstream and db.execute("SHOW wal_level").fetchone()[0] == "logical":
            with connect_to(upstream[0]) as source:
                self.follow(db, source, config)

    def report(self, declared: set[str]) -> None:
        self.publish({"slots": {name: "ready" if name in self.complete else "pending" for name in declared}})

    def follow(self, db: Any, source: Any, config: dict[str, Any]) -> None:
        declared = {slot["name"] for slot in config["slots"]}
        remote, local = slots_to_copy(source, config), server.logical_slots(db)
        replayed = int(db.execute("SELECT pg_last_wal_replay_lsn() - '0/0'").fetchone()[0])
        for name in declared & local.keys():
            slot, original = local[name], remote.get(name)
            try:
                if original is None or any(slot[key] != original[key] for key in ("database", "plugin")):
                    raise WalRemoved
                if name not in self.complete:
                    fetch_history(source, slot["restart"])
                    self.complete.add(name)
                    self.report(declared)
            except WalRemoved:
                self.complete.discard(name)
                server.drop(db, name)
                continue
            if (position := min(original["confirmed"], replayed)) > slot["confirmed"]:
                with server.connect(slot["database"], timeout="0") as own:
                    server.advance(own, name, position)
        self.report(declared)
        missing = remote.keys() - local.keys()
        if not missing:
            self.waiting_since = None
        elif self.may_restart(db, config, len(missing)):
            self.load(source, missing)

    def may_restart(self, db: Any, config: dict[str, Any], slots: int) -> bool:
        now = time.monotonic()
        self.restarts = [at for at in self.restarts if now - at < 3600]
        if len(self.restarts) >= RESTARTS_PER_HOUR * len(config["slots"]):
            raise RuntimeError("the copies of the slots keep being invalidated; is this member's disk nearly full?")
        free = "SELECT current_setting('max_replication_slots')::int - count(*) FROM pg_replication_slots"
        if db.execute(free).fetchone()[0] < slots:
            raise RuntimeError("no room for the copies of the slots; increase max_replication_slots")
        cluster = server.get(f"{server.PATRONI}/cluster")
        working = [member for member in cluster["members"] if member["state"] == "streaming" or member["role"] == "leader"]
        self.waiting_since = self.waiting_since or now
        others_work = len(working) >= len(config["members"]) or now - self.waiting_since >= PATIENCE
        return others_work and not cluster.get("pause")

    def load(self, source: Any, names: set[str]) -> None:
        """Restarts the server with the slots, one standby at a time."""
        if not source.execute("SELECT pg_try_advisory_lock(%s)", (RESTART_LOCK,)).fetchone()[0]:
            return
        for name in names:
            stage(source, name)
        server.log("slots", f"restarting this standby to load {', '.join(sorted(names))}")
        server.send("POST", "/restart", {"role": "replica"}, timeout=300)
        self.restarts.append(time.monotonic())
        self.waiting_since = None
        # The next standby waits until this one streams again.
        deadline = time.monotonic() + PATIENCE
        while server.get(f"{server.PATRONI}/patroni").get("replication_state") != "streaming" and time.monotonic() < deadline:
            time.sleep(0.5)
