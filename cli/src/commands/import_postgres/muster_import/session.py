"""Connections to both servers, and the messages to the CLI."""

import contextlib
import json
import os
from collections.abc import Sequence
from typing import Any

import psycopg  # type: ignore[import-not-found]
from psycopg import sql

__all__ = ["APPLY_SETTINGS", "EXCLUDED", "Connection", "Json", "Refused", "column", "connect", "emit", "local", "psycopg", "require_direct", "run", "sql", "value"]

Connection = Any
Json = dict[str, Any]

# Equal values get equal text on both servers, and no setting of a role or a database limits a step.
SETTINGS = {
    "search_path": "pg_catalog", "role": "none", "row_security": "off", "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed", "standard_conforming_strings": "on",
    "statement_timeout": "0", "lock_timeout": "30s", "idle_session_timeout": "0", "transaction_timeout": "0",
    "idle_in_transaction_session_timeout": "0", "tcp_keepalives_idle": "10", "tcp_keepalives_interval": "5", "tcp_keepalives_count": "3",
    "TimeZone": "UTC", "DateStyle": "ISO", "IntervalStyle": "postgres", "extra_float_digits": "3", "bytea_output": "hex", "lc_monetary": "C",
}
APPLY_SETTINGS = f"""DO $$ BEGIN
  PERFORM set_config(key, value, false) FROM json_each_text('{json.dumps(SETTINGS)}') WHERE current_setting(key, true) IS NOT NULL; END $$"""
# The session's setting with the schemas that are not imported.
EXCLUDED = "muster_import.excluded"
POOLER_PROBES = 5
# Some statements on the target contain the source's password.
UNLOGGED = ("-c log_statement=none -c log_min_error_statement=panic -c log_min_duration_statement=-1 -c log_min_duration_sample=-1"
            " -c log_transaction_sample_rate=0 -c track_activities=off -c pg_stat_statements.track=none")


class Refused(Exception):
    """An error that a retry would not fix."""

    def __init__(self, code: str, message: str, hint: str) -> None:
        super().__init__(message)
        self.json = {"code": code, "message": message, "hint": hint}


def emit(**message: object) -> None:
    """A step continues without its client."""
    with contextlib.suppress(OSError):
        data = f"{json.dumps(message)}\n".encode()
        while data:
            data = data[os.write(1, data):]


def _open(conninfo: str, **parameters: str) -> Connection:
    # A replication connection accepts only the simple query protocol.
    return psycopg.connect(conninfo, autocommit=True, client_encoding="UTF8", cursor_factory=psycopg.ClientCursor, **parameters)


def connect(conninfo: str, excluded: Sequence[str] = (), /, **parameters: str) -> Connection:
    db = _open(conninfo, **parameters)
    db.execute("SET search_path = pg_catalog; RESET ROLE")
    db.execute(APPLY_SETTINGS)
    db.execute("SELECT set_config(%s, %s::text[]::text, false)", (EXCLUDED, list(excluded)))
    return db


def require_direct(conninfo: str) -> None:
    """A pooler would pass this program's session settings on to other clients, so this test sets none.

    Proxies that do not pool can have cancellation keys of their own, so those prove nothing.
    """
    query = "SELECT pg_catalog.pg_backend_pid()"
    with _open(conninfo) as first, _open(conninfo) as second:
        own = value(first, query)
        for _ in range(POOLER_PROBES):
            with second.transaction():
                if value(second, query) == own or value(first, query) != own:
                    raise Refused("import-source-pooled", "the source is a connection pooler; nothing was changed",
                                  "connect to the server itself, for example to the provider's direct or unpooled endpoint")


def local(database: str = "postgres") -> Connection:
    return connect("host=/run/postgresql user=postgres", dbname=database, options=f"{UNLOGGED} -c synchronous_commit=on")


def run(db: Connection, statement: str, *names: str) -> None:
    """Executes a statement whose placeholders are identifiers."""
    db.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))


def column(db: Connection, query: str, *arguments: object) -> list[Any]:
    return [row[0] for row in db.execute(query, arguments or None)]


def value(db: Connection, query: str, *arguments: object) -> Any:
    """The first column of the first row, or None."""
    return next(iter(column(db, query, *arguments)), None)
