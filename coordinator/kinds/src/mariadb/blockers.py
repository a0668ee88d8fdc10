"""Names the session that blocks a server, and ends the readers that block its appliers: blockers.py REQUEST.

It watches for some seconds, and then prints the `Report` of kind/blockers.rs. Galera aborts a transaction that is in an
applier's way, but waits for explicit locks, and flow control then stops the commits of all members (ADR 61).
"""
import contextlib
import json
import re
import sys
import time
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped]

Row = dict[str, Any]

ENDED = Path("/tmp/muster-ended-session")
ENDED_SHOWN_SECONDS = 60
POLL_SECONDS = 0.5
# For this long an applier may wait, so that a dump of a small database completes.
APPLIER_SECONDS = 0.9
AGE_MIN_SECONDS = 10
APPLIER = "system user"
# State transfers run as `mysql`. Both have their own limits.
BACKUP_USERS = ("mysql", "muster_backup")
TABLE_WAIT, BACKUP_WAIT = "Waiting for table metadata lock", "Waiting for backup lock"
# A schema change that has aborted a transaction can show this while it waits for a table.
ISOLATION_WAIT = "Waiting to execute in isolation"
SETUP = "SET SESSION wsrep_sync_wait=0, wsrep_on=OFF, sql_log_bin=OFF, lock_wait_timeout=1, max_statement_time=3, sql_mode=''"
LOCKS = """SELECT processlist_id AS number, object_schema AS db, object_name AS name, lock_type AS mode, lock_status AS status
FROM performance_schema.metadata_locks JOIN performance_schema.threads ON thread_id = owner_thread_id WHERE object_type = %s"""
# The Performance Schema shows LOCK TABLES ... READ like the lock of any SELECT.
EXACT_LOCKS = """SELECT thread_id AS number, table_schema AS db, table_name AS name, SUBSTRING(lock_mode, 5) AS mode
FROM information_schema.metadata_lock_info WHERE lock_type = 'Table metadata lock'"""
EXCLUDES_WRITES = ("SHARED_READ_ONLY", "SHARED_NO_WRITE", "SHARED_NO_READ_WRITE", "EXCLUSIVE")
GLOBAL_LOCKS = ("BACKUP_FTWRL", "BACKUP_BLOCK_DDL", "BACKUP_WAIT_")
SESSIONS = """SELECT p.id AS number, {id} AS id, p.user, SUBSTRING_INDEX(p.host, ':', 1) AS client, p.command, p.state,
  GREATEST(p.time, COALESCE(TIMESTAMPDIFF(SECOND, t.trx_started, CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM')), 0)) AS seconds, t.trx_state
FROM information_schema.processlist p LEFT JOIN information_schema.innodb_trx t ON t.trx_mysql_thread_id = p.id
WHERE p.user <> 'system user' ORDER BY seconds DESC"""
ROW_LOCK_HOLDERS = """SELECT b.trx_mysql_thread_id AS number FROM information_schema.innodb_lock_waits
JOIN information_schema.innodb_trx r ON r.trx_id = requesting_trx_id AND r.trx_state = 'LOCK WAIT'
JOIN information_schema.innodb_trx b ON b.trx_id = blocking_trx_id AND b.trx_lock_structs > 0
WHERE r.trx_wait_started <= CONVERT_TZ(UTC_TIMESTAMP(), '+00:00', 'SYSTEM') - INTERVAL %s SECOND"""


class Server:
    """A connection for one sample: clients may have left only the one that the supervisor needs too."""

    def __init__(self, id_expression: str) -> None:
        self.id = id_expression
        self.db = pymysql.connect(unix_socket="/run/mysqld/mysqld.sock", user="mysql", autocommit=True, init_command=SETUP,
                                  cursorclass=pymysql.cursors.DictCursor, connect_timeout=2, read_timeout=4)

    def rows(self, statement: str, *values: object) -> list[Row]:
        with self.db.cursor() as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())

    def sessions(self, numbers: set[int]) -> list[Row]:
        """Oldest first."""
        return [row for row in self.rows(SESSIONS.format(id=self.id)) if row["number"] in numbers] if numbers else []

    def held_locks(self) -> list[Row]:
        """The plugin is loaded only on this member, and only for this query."""
        with contextlib.suppress(pymysql.Error):
            return self.rows(EXACT_LOCKS)
        try:
            self.rows("INSTALL SONAME 'metadata_lock_info'")
        except pymysql.Error:
            return [lock for lock in self.rows(LOCKS, "TABLE") if lock["status"] == "GRANTED"]
        try:
            return self.rows(EXACT_LOCKS)
        finally:
            with contextlib.suppress(pymysql.Error):
                self.rows("UNINSTALL SONAME 'metadata_lock_info'")

    def locks_against(self, waiting: list[Row]) -> list[Row]:
        """The locks on the tables that these threads wait for. Without the Performance Schema, their statements name the tables."""
        numbers = {thread["Id"] for thread in waiting}
        held = [lock for lock in self.held_locks() if lock["number"] not in numbers]
        wanted = {(lock["db"], lock["name"]) for lock in self.rows(LOCKS, "TABLE") if lock["number"] in numbers and lock["status"] == "PENDING"}
        if wanted:
            return [lock for lock in held if (lock["db"], lock["name"]) in wanted]
        words = set(re.findall(r"[\w$]+", " ".join(thread["Info"] or "" for thread in waiting)))
        named = [lock for lock in held if lock["name"] in words]
        # A trigger or a foreign key leads to further tables.
        is_certain = any(thread["State"] == TABLE_WAIT for thread in waiting)
        return named or [lock for lock in held if is_certain and lock["mode"] in EXCLUDES_WRITES]

    def applier_blockers(self, waiting: list[Row]) -> list[Row]:
        """Galera marks the holder of an open HANDLER or a BACKUP LOCK as killed, but an idle session does not notice that."""
        locks = self.locks_against(waiting)
        explicit = {lock["number"] for lock in locks if lock["mode"] in EXCLUDES_WRITES}
        return [row for row in self.sessions({lock["number"] for lock in locks}) if row["number"] in explicit or row["command"] == "Killed"]

    def global_lock_holders(self) -> list[Row]:
        locks = self.rows(LOCKS, "BACKUP")
        return self.sessions({lock["number"] for lock in locks if lock["status"] == "GRANTED" and lock["mode"].startswith(GLOBAL_LOCKS)})

    def is_writer(self) -> bool:
        return bool(self.rows("SELECT 1 FROM muster.writer WHERE BINARY node = BINARY @@wsrep_node_name"))

    def session_blockers(self, threads: list[Row]) -> list[Row]:
        """The sessions that others have long been waiting for, and that do not wait themselves."""
        waiting = [thread for thread in threads if thread["User"] != APPLIER and (thread["Time"] or 0) >= AGE_MIN_SECONDS]
        numbers = {row["number"] for row in self.rows(ROW_LOCK_HOLDERS, AGE_MIN_SECONDS)}
        if for_tables := [thread for thread in waiting if thread["State"] == TABLE_WAIT]:
            numbers |= {lock["number"] for lock in self.locks_against(for_tables)}
        if any(thread["State"] == BACKUP_WAIT for thread in waiting):
            numbers |= {row["number"] for row in self.global_lock_holders()}
        return [row for row in self.sessions(numbers) if row["state"] not in (TABLE_WAIT, BACKUP_WAIT) and row["trx_state"] != "LOCK WAIT"]

    def end(self, sessions: list[Row], need: str) -> bool:
        ended = []
        for session in sessions:
            with contextlib.suppress(pymysql.Error):
                self.rows("KILL CONNECTION %s", session["number"])
                ended.append(session)
        if ended:
            with contextlib.suppress(OSError):
                ENDED.write_text(json.dumps({**ended[0], "need": need, "others": len(ended) - 1}))
        return bool(ended)


def is_backup(session: Row) -> bool:
    """The sessions of `muster exec` have the same user as a state transfer."""
    if session["user"] != "mysql":
        return session["user"] in BACKUP_USERS
    for path in Path("/proc").glob("[0-9]*/comm"):
        with contextlib.suppress(OSError):
            if path.read_text().strip() in ("mariadb-backup", "mariabackup"):
                return True
    return False


class Watch:
    def __init__(self, request: Row) -> None:
        self.request = request
        # Since when each applier has been waiting without interruption.
        self.waiting: dict[int, float] = {}
        self.blocker: Row | None = None

    def free_appliers(self, server: Server, threads: list[Row]) -> bool:
        now = time.monotonic()
        appliers = [thread for thread in threads if thread["User"] == APPLIER and (thread["Info"] or thread["State"] == TABLE_WAIT)]
        pending = {lock["number"] for lock in server.rows(LOCKS, "TABLE") if lock["status"] == "PENDING"} if appliers else set()
        waiting = [thread for thread in appliers if thread["Id"] in pending or thread["State"] in (TABLE_WAIT, ISOLATION_WAIT)]
        self.waiting = {thread["Id"]: self.waiting.get(thread["Id"], now) for thread in waiting}
        overdue = [thread for thread in waiting if now - self.waiting[thread["Id"]] >= APPLIER_SECONDS]
        return bool(overdue) and server.end(server.applier_blockers(overdue), "commits")

    def pausing_sessions(self, server: Server) -> list[Row]:
        """A global lock desyncs a member. That delays no commit, but the member cannot become the writer."""
        holders = server.global_lock_holders() if self.request["cluster"] else []
        return [] if not holders or server.is_writer() else holders

    def sample(self, server: Server, is_last: bool) -> bool:
        """Returns whether a session was ended."""
        threads = server.rows("SHOW PROCESSLIST")
        if self.free_appliers(server, threads):
            return True
        if self.request["needed"]:
            readers = [row for row in self.pausing_sessions(server) if row["user"] not in BACKUP_USERS]
            if server.end(readers, "role"):
                return True
        if is_last:
            pausing = [row for row in self.pausing_sessions(server) if row["seconds"] >= AGE_MIN_SECONDS and not is_backup(row)]
            found = [{**row, "blocks": "applying"} for row in pausing] + [{**row, "blocks": "sessions"} for row in server.session_blockers(threads)]
            self.blocker = found[0] if found else None
        return False

    def run(self) -> None:
        deadline = time.monotonic() + self.request["seconds"]
        while True:
            is_last = time.monotonic() >= deadline
            try:
                server = Server(self.request["id"])
                with server.db:
                    # The next run would start the appliers' time again.
                    if self.sample(server, is_last) or (is_last and (not self.waiting or time.monotonic() >= deadline + 2)):
                        return
            except (pymysql.Error, OSError):
                # The agent takes a successful probe for proof that the member has data.
                if is_last:
                    sys.exit(1)
            time.sleep(POLL_SECONDS if self.request["cluster"] else max(deadline - time.monotonic(), 0))


def main() -> None:
    watch, ended = Watch(json.loads(sys.argv[1])), None
    watch.run()
    with contextlib.suppress(OSError, ValueError):
        if time.time() - ENDED.stat().st_mtime < ENDED_SHOWN_SECONDS:
            ended = json.loads(ENDED.read_text())
    print(json.dumps({"blocker": watch.blocker, "ended": ended}))


if __name__ == "__main__":
    main()
