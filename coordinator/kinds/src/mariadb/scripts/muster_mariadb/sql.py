"""Connections to the local server."""
import time
from typing import Any, TypeAlias

import pymysql  # type: ignore[import-untyped]

Connection: TypeAlias = Any
Error = pymysql.Error
MissingTable = pymysql.ProgrammingError
ERRORS = (Error, OSError, ValueError)

SOCKET = "/run/mysqld/mysqld.sock"
TOO_MANY_CONNECTIONS = 1040
# Undoes the parameters that would make Muster's own statements wait or fail.
SESSION = "SET SESSION max_statement_time=0, wsrep_sync_wait=0, wait_timeout=28800"


def connect(timeout: float = 2, blocking: bool = False) -> Connection:
    """With `blocking`, statements have no timeout. One that times out continues in the server, and occupies a connection."""
    limit, deadline = None if blocking else timeout, time.monotonic() + timeout
    while True:
        try:
            return pymysql.connect(unix_socket=SOCKET, user="mysql", autocommit=True, sql_mode="STRICT_TRANS_TABLES",
                                   init_command=SESSION, connect_timeout=timeout, read_timeout=limit, write_timeout=limit)
        except Error as error:
            # The server reserves one connection for administrators, but a client occupies it while it is being refused.
            if error.args[0] != TOO_MANY_CONNECTIONS or time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def close(db: Connection | None) -> None:
    if db is not None and db.open:
        db.close()


def rows(db: Connection, statement: str, values: tuple[object, ...] = ()) -> tuple[Any, ...]:
    """A literal percent sign must be doubled, even without values."""
    with db.cursor() as cursor:
        cursor.execute(statement, values)
        return tuple(cursor.fetchall())


def locally(db: Connection, statement: str) -> None:
    """Runs a statement without involving Galera."""
    rows(db, "SET SESSION wsrep_on=OFF")
    try:
        rows(db, statement)
    finally:
        rows(db, "SET SESSION wsrep_on=ON")


def quoted(name: str) -> str:
    """An identifier for a statement of `rows`."""
    return "`" + name.replace("`", "``").replace("%", "%%") + "`"


def has_table(db: Connection, name: str) -> bool:
    """Checked before `CREATE TABLE IF NOT EXISTS`, which makes all members wait even if it does nothing."""
    return bool(rows(db, "SELECT 1 FROM information_schema.tables WHERE table_schema='muster' AND table_name=%s", (name,)))
