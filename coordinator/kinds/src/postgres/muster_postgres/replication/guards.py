"""Keeps slots from filling the disk or blocking a switchover, and consumers from overtaking the standby."""

import itertools
import os
import re
import shutil
import signal
import subprocess
import time
from typing import Any

from .. import server

MIB = 1 << 20
LOCAL = "muster.conf"
# Patroni's postgresql.conf includes the base file first, so a parameter in the spec overrides these.
INCLUDE = f"include_if_exists = '{LOCAL}'"
WAL_LIMIT_MIN = 512 * MIB
# How long an asynchronous primary holds back its consumers after it has lost its last replica.
ALONE_SECONDS = 60
SHUTDOWN_SECONDS = 2


def wal_limit(total: int, free: int, wal: int) -> int:
    """A quarter of the disk, and at most half of the space that is available to WAL."""
    return max(WAL_LIMIT_MIN, min(total // 4, (free + wal) // 2))


class LocalSettings:
    """The parameters that depend on this member's disk, role and standbys."""

    def __init__(self) -> None:
        self.limit = 0
        self.measured = float("-inf")
        self.streaming: list[str] = []
        self.streamed = 0.0

    def update(self) -> None:
        running, base = server.postmaster(), server.DATA / "postgresql.base.conf"
        if running is None or running[1] not in ("ready", "standby") or not base.exists():
            return
        if time.monotonic() - self.measured >= 10:
            self.measure()
        config = server.config()
        text = f"max_slot_wal_keep_size = '{self.limit // MIB}MB'\n"
        # On a primary it applies to subscriptions, and a publisher that decodes a large transaction is silent for up to 30 s.
        text += f"wal_receiver_timeout = '{5 if server.is_standby() else 60}s'\n"
        if config["slots"] and server.major() >= 17 and not server.is_standby():
            slots = ",".join(server.slot_name(name) for name in self.candidates(config))
            text += f"synchronized_standby_slots = '{slots}'\n"
        local, present = server.DATA / LOCAL, base.read_bytes()
        is_included = INCLUDE.encode() in present
        if not is_included:
            server.write(base, present + f"\n{INCLUDE}\n".encode())
        if not is_included or not local.exists() or local.read_text() != text:
            server.write(local, text.encode())
            os.kill(running[0], signal.SIGHUP)

    def measure(self) -> None:
        disk = shutil.disk_usage(server.DATA)
        limit = wal_limit(disk.total, disk.free, len(os.listdir(server.DATA / "pg_wal")) * server.SEGMENT)
        if abs(limit - self.limit) > self.limit // 10:
            self.limit = limit
        self.measured = time.monotonic()

    def candidates(self, config: dict[str, Any]) -> list[str]:
        """The members that a failover can promote. A consumer gets a change only after they have it."""
        if config["synchronous"]:
            # Patroni names a standby here two seconds before it allows its promotion.
            text = (server.DATA / "postgresql.conf").read_text(errors="replace")
            setting = re.search(r"^synchronous_standby_names = (.*)$", text, re.MULTILINE)
            return re.findall(r"[a-z0-9-]+-\d+-\d+", setting[1]) if setting else []
        senders = server.get(f"{server.PATRONI}/patroni").get("replication", [])
        own = (row for row in senders if row["usename"] == "muster_replication" and row["state"] == "streaming")
        streaming = sorted(row["application_name"] for row in own if row["application_name"] in config["members"])
        if streaming or time.monotonic() - self.streamed >= ALONE_SECONDS:
            self.streaming, self.streamed = streaming, time.monotonic()
        return self.streaming


class Shutdown:
    """A server stops only after each consumer has confirmed every change, which a stalled consumer never does."""

    def __init__(self) -> None:
        self.since: float | None = None

    def unblock(self) -> None:
        running = server.postmaster()
        if running is None or running[1] != "stopping":
            self.since = None
        elif self.since is None:
            self.since = time.monotonic()
        elif time.monotonic() - self.since >= SHUTDOWN_SECONDS:
            for pid, title in server.titles().items():
                if re.match(r"postgres: \S+ walsender (?!muster_replication )", title):
                    os.kill(pid, signal.SIGTERM)
                    server.log("shutdown", f"disconnected the logical consumer of process {pid}")


def skip_ahead_at_promotion() -> None:
    """Before PostgreSQL 17 a consumer can be ahead of the standby, and skips the commits below its position.

    Starting new WAL segments at once puts the new primary's commits above that position.
    """
    if not server.config()["slots"] or not server.is_standby() or server.major() >= 17:
        return
    running = server.postmaster()
    if running is None or running[1] != "ready":
        return
    with server.connect() as db:
        for turn in itertools.count():
            if not server.is_standby():
                break
            if turn % 25 == 0:
                # Notices a restart of the server, so that the connection is ready when it is needed.
                db.execute("SELECT 1")
                if not server.config()["slots"]:
                    return
            time.sleep(0.02)
        while db.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
            time.sleep(0.002)
        for _ in range(3):
            db.execute("SELECT pg_logical_emit_message(false, 'muster', ''), pg_switch_wal()")


def drop_slots_of_replaced_members() -> None:
    """Patroni keeps the slot of an absent member for 30 minutes, and creates it again at the present position."""
    running, members = server.postmaster(), server.config()["members"]
    if running is None or running[1] != "ready":
        return
    current = {server.slot_name(member) for member in members}
    service = server.slot_name(members[0].rsplit("-", 2)[0])
    newest = max(int(member.rsplit("-", 1)[1]) for member in members)
    for name in os.listdir(server.SLOTS):
        member = re.fullmatch(rf"{service}_\d+_(\d+)", name)
        # A higher number is a new member that this configuration does not list yet.
        if member and name not in current and int(member[1]) < newest:
            query = (
                "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots"
                f" WHERE slot_name = '{name}' AND slot_type = 'physical' AND NOT active"
            )
            command = ["psql", "-X", "-h", "/run/postgresql", "-U", "postgres", "-c", query]
            subprocess.run(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, timeout=30, check=False)
