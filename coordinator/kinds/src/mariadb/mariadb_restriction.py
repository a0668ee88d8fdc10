"""MariaDB's part of kind/restriction.py, whose class `Server` describes the methods.

The restriction is a prefix of `init_connect`, which is neither stored nor replicated, and which only ordinary users run.
`read_only` would prevent deletions, and a global `tx_read_only` would also apply to Galera's threads and the supervisor.
"""
import contextlib
import os
import re
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pymysql  # type: ignore[import-untyped]

DATA, TEMPORARY = "/data/mysql", "/data/tmp"
OWN_USERS = ("mysql", "root", "system user", "event_scheduler", "unauthenticated user", "muster_backup", "muster_metrics", "muster_monitor")
# The number is that of the first connection that can be restricted.
PREFIX = re.compile(r"/\* muster: disk full (\d+) \*/[^;]*;?")
SESSION = "SET SESSION max_statement_time=0, wsrep_sync_wait=0, sql_log_off=ON"
SESSIONS = "SELECT id, COALESCE(info, '') FROM information_schema.processlist WHERE command <> 'Killed' AND user NOT IN %s"
WRITERS = """SELECT id, user, COALESCE(TIMESTAMPDIFF(SECOND, trx_started, NOW()) - 1, 0), COALESCE(info, '')
    FROM information_schema.processlist LEFT JOIN information_schema.innodb_trx ON id = trx_mysql_thread_id
    WHERE command <> 'Killed' AND user NOT IN %s
        AND (trx_rows_modified > 0 OR time_ms > 50 AND info RLIKE '^[[:space:]]*(insert|replace|load|create|alter|optimize)')"""
OLDEST = SESSIONS + " AND info IS NOT NULL ORDER BY time_ms DESC LIMIT 1"


def size_of(path: str) -> int:
    try:
        return os.stat(path).st_size
    except OSError:
        return 0


def among(users: list[str] | tuple[str, ...]) -> str:
    return f"BINARY SUBSTRING_INDEX(USER(), '@', 1) IN ({', '.join('0x' + user.encode().hex() for user in users)})"


class Server:
    def __init__(self) -> None:
        self.db = pymysql.connect(unix_socket="/run/mysqld/mysqld.sock", user="mysql", autocommit=True, sql_mode="",
                                  init_command=SESSION, connect_timeout=3, read_timeout=5, write_timeout=5)
        self.temporary_bytes = 0

    def rows(self, statement: str, *values: object) -> list[Any]:
        with self.db.cursor() as cursor:
            cursor.execute(statement, values or None)
            return list(cursor.fetchall())

    def settings(self) -> tuple[str, int | None, bool]:
        """The value of `init_connect`, the number in its prefix, and whether this member accepts writes."""
        present, read_only = self.rows("SELECT COALESCE(@@global.init_connect, ''), @@global.read_only")[0]
        prefix = PREFIX.match(present)
        return present, int(prefix[1]) if prefix else None, read_only in (0, "OFF")

    def restrict(self, locked_out: list[str]) -> None:
        present, first, is_writable = self.settings()
        if first is None:
            first = self.rows("SELECT MAX(id) + 1 FROM information_schema.processlist")[0][0]
        # An invalid value ends the connection.
        refusal = f" WHEN {among(locked_out)} THEN 2" if locked_out else ""
        own = f"/* muster: disk full {first} */ SET SESSION tx_read_only = CASE WHEN {among(OWN_USERS)} THEN 0{refusal} ELSE 1 END"
        wanted = ";".join(filter(None, [own, PREFIX.sub("", present, count=1)]))
        if wanted != present:
            self.rows("SET GLOBAL init_connect = %s", wanted)
        for session, _ in self.rows(SESSIONS, OWN_USERS) if is_writable else []:
            if session < first:
                self.end(session)

    def lift(self, deleting: Callable[[str], bool]) -> None:
        present, first, is_writable = self.settings()
        if first is not None:
            self.rows("SET GLOBAL init_connect = %s", PREFIX.sub("", present, count=1))
        # Only a new connection is writable again.
        for session, statement in self.rows(SESSIONS, OWN_USERS) if is_writable else []:
            if session >= (first or 0) and not deleting(statement):
                self.end(session)

    def size(self) -> int:
        return sum(size_of(f"{directory}/{name}") for directory, _, names in os.walk(DATA) for name in names if name != "ibtmp1")

    def free(self) -> int:
        return shutil.disk_usage(DATA).free

    def temporary(self) -> tuple[int, int | None]:
        """Most are deleted as soon as they are open, and do not show their session."""
        total = 0
        for descriptor in Path(f"/proc/{int(Path('/run/mysqld/mysqld.pid').read_text())}/fd").iterdir():
            with contextlib.suppress(OSError):
                if os.readlink(descriptor).startswith(f"{TEMPORARY}/"):
                    total += size_of(str(descriptor))
        has_grown, self.temporary_bytes = total > self.temporary_bytes, total
        oldest = self.rows(OLDEST, OWN_USERS) if has_grown else []
        return total, oldest[0][0] if oldest else None

    def writers(self) -> list[tuple[int, str, float, str]]:
        return self.rows(WRITERS, OWN_USERS)

    def end(self, session: int) -> None:
        # It may have ended, and Galera refuses to kill a commit or a schema change.
        with contextlib.suppress(pymysql.OperationalError):
            self.rows("KILL CONNECTION %s", session)

    def findings(self) -> dict[str, Any]:
        return {}

    def close(self) -> None:
        with contextlib.suppress(pymysql.Error):
            self.db.close()
