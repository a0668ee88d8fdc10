"""What the steps share: connections, and the collection of errors that a retry would not fix."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg  # type: ignore[import-not-found]
from psycopg import sql

__all__ = ["Connection", "Entry", "Problems", "Refused", "connect", "has_role", "psycopg", "run", "sql", "value"]

Connection = Any
Entry = dict[str, Any]

# SQLSTATEs and classes of transient errors: lost connections, rollbacks, resources, locks, shutdowns.
TRANSIENT = ("08", "25006", "40", "53", "55006", "55P03", "57")


class Refused(Exception):
    """The spec asks for something that this server cannot provide."""


class Problems:
    """Runs steps so that a failed one does not keep back the others."""

    def __init__(self) -> None:
        self.permanent: list[str] = []
        self.transient: Exception | None = None

    @contextmanager
    def step(self, subject: str) -> Iterator[None]:
        try:
            yield
        except Refused as error:
            self.permanent.append(f"{subject}: {error}")
        except psycopg.Error as error:
            if error.sqlstate is None or error.sqlstate.startswith(TRANSIENT):
                self.transient = error
            else:
                self.permanent.append(f"{subject}: {error.diag.message_primary}")


def connect(database: str = "postgres") -> Connection:
    """A superuser's session that ignores what the database's owner has set with ALTER DATABASE."""
    settings = {
        "role": "none",
        # The scripts of PostGIS take their path from this default. The session itself does not use it.
        "search_path": "public",
        "client_encoding": "UTF8",
        "synchronous_commit": "local",
        "default_transaction_read_only": "off",
        "default_transaction_isolation": r"read\ committed",
        "statement_timeout": "0",
        "idle_session_timeout": "0",
        "idle_in_transaction_session_timeout": "0",
        "lock_timeout": "20s",
        "session_preload_libraries": "",
        "local_preload_libraries": "",
    }
    options = " ".join(f"-c {name}={setting}" for name, setting in settings.items())
    db = psycopg.connect("host=/run/postgresql user=postgres connect_timeout=5", dbname=database, autocommit=True, options=options)
    db.execute("SET search_path = pg_catalog")
    if db.info.server_version >= 170000:
        db.execute("SET transaction_timeout = 0")
    return db


def run(db: Connection, statement: str, *names: str) -> None:
    """Executes a statement whose placeholders are identifiers."""
    db.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))


def value(db: Connection, query: str, *arguments: object) -> Any:
    """The first column of the first row, or None."""
    row = db.execute(query, arguments or None).fetchone()
    return row[0] if row else None


def has_role(db: Connection, name: str) -> bool:
    return bool(value(db, "SELECT true FROM pg_roles WHERE rolname = %s", name))
