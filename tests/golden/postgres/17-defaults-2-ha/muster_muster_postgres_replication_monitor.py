"""Runs beside Patroni: sizes the WAL limit, measures progress and maintains logical slots (ADR 44).

The member's `replication` health check starts it if it is not running, and reads the report that it writes.
"""

import contextlib
import json
import os
import shutil
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .. import server
from . import guards, primary, standby
from .progress import Progress

REPORT = Path("/tmp/replication.json")


class Monitor:
    def __init__(self) -> None:
        self.slots: dict[str, Any] = {}
        self.progress = Progress()
        self.settings = guards.LocalSettings()
        self.primary = primary.Primary()
        self.standby = standby.Standby(self.publish)
        self.has_slots_to_remove = False

    def publish(self, slots: dict[str, Any]) -> None:
        self.slots = slots

    def report(self) -> None:
        report = {**self.slots, "progress": self.progress.published}
        server.write(REPORT, json.dumps(report, sort_keys=True).encode(), durable=False)

    def maintain_slots(self) -> None:
        config, running = server.config(), server.postmaster()
        self.has_slots_to_remove |= config["logical"] or bool(server.logical_slots_on_disk())
        if running is None:
            self.publish({})
            if not config["logical"]:
                # The server refuses to start with a logical slot and a lower `wal_level`.
                for directory in server.logical_slots_on_disk():
                    shutil.rmtree(directory)
        elif running[1] == "ready" and self.has_slots_to_remove:
            with server.connect() as db:
                if db.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
                    self.standby.maintain(db, config)
                else:
                    self.publish(self.primary.maintain(db, config))
            self.has_slots_to_remove = False


def repeat(topic: str, seconds: float, step: Callable[[], None]) -> None:
    """Runs a step in a thread of its own, so that a slow step delays no other."""

    def run() -> None:
        while True:
            try:
                step()
            except Exception as error:  # noqa: BLE001 - the server can stop at any moment, and the next round retries
                server.log(topic, server.first_line(error))
            time.sleep(seconds)

    threading.Thread(target=run, daemon=True).start()


def main() -> None:
    os.umask(0o077)
    with contextlib.suppress(OSError):
        os.dup2(os.open("/proc/1/fd/2", os.O_WRONLY), sys.stderr.fileno())
    monitor = Monitor()
    repeat("report", 1, monitor.report)
    repeat("settings", 0.5, monitor.settings.update)
    repeat("progress", 5, monitor.progress.update)
    repeat("slots", 3, monitor.maintain_slots)
    repeat("shutdown", 1, guards.Shutdown().unblock)
    repeat("promotion", 1, guards.skip_ahead_at_promotion)
    repeat("replaced members", 20, guards.drop_slots_of_replaced_members)
    threading.Event().wait()
