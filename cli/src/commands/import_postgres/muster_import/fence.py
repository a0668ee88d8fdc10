"""Stops the writes of all of the source's users, with the rights of the tables' owner. Reads continue.

A trigger on each table rejects writes until a given time. So the source reopens automatically if the import dies.
"""

import contextlib
import time
from collections.abc import Callable
from functools import partial
from typing import TypeVar

from . import catalog
from .record import Import
from .session import Connection, Refused, psycopg, sql, value

T = TypeVar("T")

FOREVER, NEVER = "infinity", "-infinity"
# Longer than `deadlock_timeout`, after which autovacuum releases its lock. Writers queue behind the request for this long.
LOCK_TIMEOUT = "SET LOCAL lock_timeout = '1500ms'"
ATTEMPTS = 5
FUNCTION = """CREATE OR REPLACE FUNCTION {}.fence() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  IF pg_catalog.clock_timestamp() < {} THEN RAISE read_only_sql_transaction USING MESSAGE = 'this database has moved to Muster'; END IF;
  RETURN NULL;
END $$"""


def retried(table: str, attempt: Callable[[], T]) -> T:
    """Repeats an attempt that needs a lock on the table."""
    for _ in range(ATTEMPTS):
        with contextlib.suppress(psycopg.errors.LockNotAvailable):
            return attempt()
        time.sleep(1)
    raise Refused("import-table-busy", f"a long transaction at the source holds a lock on {table}", "end it, and run the command again")


def _tables(source: Connection, job: Import, fenced: bool) -> list[str]:
    return catalog.relations(source, f"relkind IN ('r', 'p') AND {fenced} = EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = '{job.name}')")


def close_until(source: Connection, job: Import, instant: str) -> None:
    source.execute(sql.SQL(FUNCTION).format(sql.Identifier(job.name), instant))


def install(source: Connection, job: Import) -> None:
    """The triggers have no effect yet. One transaction per table cannot deadlock with a client."""
    close_until(source, job, NEVER)
    for table in _tables(source, job, fenced=False):
        retried(table, partial(source.execute, f"""{LOCK_TIMEOUT};
            CREATE TRIGGER {job.name} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} EXECUTE FUNCTION {job.name}.fence();
            ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER {job.name}"""))


def drain(source: Connection, deadline: float) -> bool:
    """Waits for the transactions that may have passed a trigger before it took effect. Any later one sees the new function."""
    writers = """SELECT array_agg(virtualtransaction) FROM pg_locks WHERE mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
                 AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
                 AND relation IN (SELECT tgrelid FROM pg_trigger WHERE tgname ~ '^muster_import_')"""
    remaining = value(source, writers)
    while remaining and time.monotonic() < deadline:
        time.sleep(0.01)
        # A prepared transaction has no process.
        remaining = value(source, f"{writers} AND (virtualtransaction = ANY(%s) OR pid IS NULL)", remaining)
    return not remaining


def remove(source: Connection, job: Import) -> None:
    close_until(source, job, NEVER)
    for table in _tables(source, job, fenced=True):
        retried(table, partial(source.execute, f"{LOCK_TIMEOUT}; DROP TRIGGER {job.name} ON {table}"))
