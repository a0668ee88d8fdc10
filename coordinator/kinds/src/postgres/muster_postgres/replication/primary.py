"""Creates and drops the declared slots on the primary, and reports their state.

The table muster.slots records which slots were created. A slot that is recorded and missing is never created again,
because its consumer would continue after a gap without noticing.
"""

import re
from typing import Any

from .. import server
from . import standby

LEDGER = """CREATE TABLE IF NOT EXISTS muster.slots (
    name text PRIMARY KEY, database text NOT NULL, publication text, awaits_publication boolean NOT NULL)"""
# The comment of a publication that Muster created, and may therefore drop.
DECLARED = "declared in the spec"
# A subscription has one of these for each table that it is copying.
TABLE_SYNC = re.compile(r"pg_\d+_sync_\d+_\d+")
UNDECLARED_MAX = 10


def has_database(db: Any, name: str) -> bool:
    return db.execute("SELECT 1 FROM pg_database WHERE datname = %s", (name,)).fetchone() is not None


def create_publication(database: str, name: str) -> None:
    with server.connect(database) as db, db.transaction():
        if db.execute("SELECT 1 FROM pg_publication WHERE pubname = %s", (name,)).fetchone() is None:
            db.execute(f'CREATE PUBLICATION "{name}" FOR ALL TABLES')
            db.execute(f"COMMENT ON PUBLICATION \"{name}\" IS '{DECLARED}'")


def drop_publication(db: Any, database: str, name: str) -> None:
    if not has_database(db, database):
        return
    query = "SELECT 1 FROM pg_publication WHERE pubname = %s AND obj_description(oid, 'pg_publication') = %s"
    with server.connect(database) as own:
        if own.execute(query, (name, DECLARED)).fetchone():
            # The name comes from muster.slots, which a user with pg_write_all_data can change.
            escaped = name.replace('"', '""')
            own.execute(f'DROP PUBLICATION "{escaped}"')


def create(slot: dict[str, Any]) -> None:
    # Waits for the transactions in progress. PostgreSQL 17 holds back only the consumers of `failover` slots.
    failover = ", failover => true" if server.major() >= 17 else ""
    with server.connect(slot["database"]) as db:
        db.execute(f"SELECT pg_create_logical_replication_slot(%s, %s{failover})", (slot["name"], slot["plugin"]))
    server.log(f"slot {slot['name']}", "created")


def enable_failover(db: Any, found: dict[str, Any]) -> None:
    """For a slot that its consumer created. It must be idle, and a consumer that is taking a snapshot is left alone."""
    reader = "FROM pg_stat_replication WHERE pid = %s AND state IN ('catchup', 'streaming')"
    with server.connect(found["database"], replication="database") as own:
        db.execute(f"SELECT pg_terminate_backend(pid, 5000) {reader}", (found["active_pid"],))
        result = own.pgconn.exec_(f'ALTER_REPLICATION_SLOT "{found["slot_name"]}" (FAILOVER true)'.encode())
        if result.error_message:
            raise RuntimeError(result.error_message.decode(errors="replace"))


class Primary:
    def __init__(self) -> None:
        # For each slot that awaits a publication: the end of WAL when there was last seen to be none.
        self.unpublished: dict[str, int] = {}

    def maintain(self, db: Any, config: dict[str, Any]) -> dict[str, Any]:
        declared = {slot["name"]: slot for slot in config["slots"]}
        if db.execute("SELECT to_regclass('muster.slots')").fetchone()[0] is None:
            db.execute(LEDGER)
        ledger = dict(db.execute("SELECT name, to_jsonb(s) FROM muster.slots s").fetchall())
        wanted = {(slot["database"], slot["publication"]) for slot in declared.values()}
        for name, entry in ledger.items():
            if name not in declared:
                server.drop(db, name)
            if entry["publication"] and (entry["database"], entry["publication"]) not in wanted:
                drop_publication(db, entry["database"], entry["publication"])
            if name not in declared:
                db.execute("DELETE FROM muster.slots WHERE name = %s", (name,))
        if not config["logical"]:
            for name in server.logical_slots(db):
                server.drop(db, name)
            return {}
        states, errors = {}, {}
        for name, slot in declared.items():
            try:
                states[name] = self.maintain_slot(db, slot, ledger.get(name))
            except Exception as error:  # noqa: BLE001 - reported in status, and must not hold up the other slots
                server.log(f"slot {name}", server.first_line(error))
                states[name], errors[name] = "failed", server.first_line(error)
        found = server.logical_slots(db)
        undeclared = sorted(name for name in found if name not in declared and not TABLE_SYNC.fullmatch(name))
        return {
            "slots": states,
            "errors": errors,
            "idle": sorted(name for name in declared if name in found and not found[name]["active"]),
            "undeclared": undeclared[:UNDECLARED_MAX],
        }

    def maintain_slot(self, db: Any, slot: dict[str, Any], entry: dict[str, Any] | None) -> str:
        name = slot["name"]
        found = server.logical_slots(db).get(name)
        if db.execute("SHOW wal_level").fetchone()[0] != "logical" or not has_database(db, slot["database"]):
            return "pending"
        if found is None and not db.execute("SELECT 1 FROM pg_replication_slots WHERE slot_name = %s", (name,)).fetchone():
            # Left by a promotion between the copy of a slot and the restart.
            standby.unstage(name)
        if slot["publication"] and (entry is None or entry["publication"] != slot["publication"]):
            create_publication(slot["database"], slot["publication"])
        if entry is None:
            if found is None:
                create(slot)
            awaits = found is None and slot["plugin"] == "pgoutput" and not slot["publication"]
            db.execute("INSERT INTO muster.slots VALUES (%s, %s, %s, %s)", (name, slot["database"], slot["publication"], awaits))
            found = server.logical_slots(db).get(name)
        elif entry["publication"] != slot["publication"]:
            db.execute("UPDATE muster.slots SET publication = %s WHERE name = %s", (slot["publication"], name))
        if found is None:
            return "missing"
        if found["invalid"]:
            return "invalidated"
        if (found["database"], found["plugin"]) != (slot["database"], slot["plugin"]):
            raise RuntimeError(f"a slot of this name exists in database {found['database']} with plugin {found['plugin']}")
        if not found["confirmed"]:
            return "pending"
        if found.get("failover") is False:
            enable_failover(db, found)
        if entry and entry["awaits_publication"] and not found["active"] and self.skip_unpublished(found):
            db.execute("UPDATE muster.slots SET awaits_publication = false WHERE name = %s", (name,))
        return "ready"

    def skip_unpublished(self, found: dict[str, Any]) -> bool:
        """Moves a new slot up to the first publication of its database; true once there is one.

        pgoutput fails for ever on a change that is older than the publication.
        """
        name = found["slot_name"]
        with server.connect(found["database"]) as db:
            end = int(db.execute("SELECT pg_current_wal_flush_lsn() - '0/0'").fetchone()[0])
            creator = db.execute("SELECT xmin::text FROM pg_publication ORDER BY oid LIMIT 1").fetchone()
            if creator is None:
                # One round late, because a commit is in the WAL before it is visible.
                position, self.unpublished[name] = self.unpublished.get(name, 0), end
            else:
                db.execute("SELECT pg_copy_logical_replication_slot(%s, 'muster_peek', true, 'test_decoding')", (name,))
                changes = "pg_logical_slot_peek_changes('muster_peek', NULL, NULL)"
                commit = f"SELECT max(lsn) - '0/0' FROM {changes} WHERE xid::text = %s AND data LIKE 'COMMIT%%'"
                position = int(db.execute(commit, creator).fetchone()[0] or 0)
            if position > found["confirmed"]:
                server.advance(db, name, position)
        return creator is not None
