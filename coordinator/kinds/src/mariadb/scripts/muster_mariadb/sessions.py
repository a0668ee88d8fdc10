"""Waits for client transactions, and ends client sessions."""
import contextlib
import time
from collections.abc import Callable

from .protocol import DRAIN_TIMEOUT, POLL_INTERVAL
from .sql import Connection, Error, rows

KILL_TIMEOUT = 0.5


def uncommitted(db: Connection) -> set[str]:
    """Identifies the open client transactions that have changed rows."""
    found = rows(db, "SELECT trx_mysql_thread_id, trx_started FROM information_schema.innodb_trx JOIN information_schema.processlist "
                     "ON id = trx_mysql_thread_id WHERE trx_rows_modified > 0 AND user <> 'system user'")
    return {f"{thread} {started}" for thread, started in found}


def drain(transactions: Callable[[], set[str]]) -> None:
    """Waits for the transactions that are open now, because a change of writer rolls them back."""
    deadline, initial = time.monotonic() + DRAIN_TIMEOUT, transactions()
    while initial & transactions() and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL)


def kill(db: Connection, matches: Callable[[str, str], bool]) -> bool:
    """Selects sessions by user and address, and returns whether all have ended. Galera refuses to kill one during its commit."""
    def running() -> set[int]:
        found = rows(db, "SELECT id, user, host FROM information_schema.processlist WHERE command <> 'Killed'")
        return {session for session, user, host in found if matches(user, host.rpartition(":")[0])}

    remaining, deadline = running(), time.monotonic() + KILL_TIMEOUT
    while remaining and time.monotonic() < deadline:
        for session in remaining:
            with contextlib.suppress(Error):
                rows(db, "KILL %s", (session,))
        time.sleep(0.005)
        remaining &= running()
    return not remaining
