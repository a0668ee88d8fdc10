"""Runs scheduled events on the writer only.

Galera replicates an event as SLAVESIDE_DISABLED, whatever its status. So `muster.events` records the status, and a new writer
restores it in its own copy.
"""
import contextlib
from typing import Any

from .sql import ERRORS, Connection, has_table, locally, quoted, rows

REPLICATED = "SLAVESIDE_DISABLED"


def schedule(db: Connection, on: bool) -> None:
    if (rows(db, "SELECT @@global.event_scheduler")[0][0] == "ON") != on:
        rows(db, f"SET GLOBAL event_scheduler={'ON' if on else 'OFF'}")


def read(db: Connection) -> tuple[dict[Any, Any], dict[Any, str]]:
    """This member's events with status and definer, and the recorded statuses."""
    own = {(schema, name): rest for schema, name, *rest in rows(db, "SELECT db, name, status, definer FROM mysql.event")}
    if has_table(db, "events"):
        return own, {(schema, name): status for schema, name, status in rows(db, "SELECT db, name, status FROM muster.events")}
    if own:
        rows(db, "CREATE TABLE IF NOT EXISTS muster.events (db VARCHAR(64), name VARCHAR(64), status VARCHAR(20) NOT NULL, "
                 "PRIMARY KEY (db, name)) ENGINE=InnoDB COLLATE utf8mb4_bin")
    return own, {}


def contribute(db: Connection) -> None:
    """At a start: records the events that were created on this member and are not recorded yet."""
    own, recorded = read(db)
    for key, (status, _) in own.items():
        if status != REPLICATED and key not in recorded:
            rows(db, "INSERT IGNORE INTO muster.events VALUES (%s, %s, %s)", (*key, status))


def reconcile(db: Connection, promoted: bool) -> None:
    """On the writer: restores the status of replicated events, and records that of the others."""
    own, recorded = read(db)
    for key, (status, definer) in own.items():
        # An event that ran for the last time on the previous writer is disabled only there.
        expired = promoted and (status, recorded.get(key)) == ("ENABLED", "DISABLED")
        if key in recorded and (status == REPLICATED or expired):
            user, _, host = definer.rpartition("@")
            account = f"{quoted(user)}@{quoted(host)}" if host else quoted(user)
            verb = "ENABLE" if recorded[key] == "ENABLED" else "DISABLE"
            # One event that cannot be altered must not keep the others from running.
            with contextlib.suppress(*ERRORS):
                locally(db, f"ALTER DEFINER={account} EVENT {quoted(key[0])}.{quoted(key[1])} {verb}")
        elif status not in (REPLICATED, recorded.get(key)):
            rows(db, "REPLACE INTO muster.events VALUES (%s, %s, %s)", (*key, status))
    for key in recorded.keys() - own.keys():
        rows(db, "DELETE FROM muster.events WHERE db=%s AND name=%s", key)
