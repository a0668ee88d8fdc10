"""Applies binary logs as the relay logs of the temporary server.

Its replication thread reads one event at a time, with the session settings of the source. A pipe from `mariadb-binlog` to a
client would hold all rows of a statement in memory several times, and cannot carry more than 2 GB of them.
"""
import time
from collections.abc import Callable

from ..config import WORK
from ..errors import Failure
from .binlog import Position
from .catalog import LOG_NAME, log_file
from .client import Client
from .server import without_statement

DIRECTORY = WORK / "binlog"
INDEX = DIRECTORY / f"{LOG_NAME}.index"
SERVER_OPTIONS = [
    f"--relay-log={DIRECTORY / LOG_NAME}", f"--relay-log-index={INDEX}", f"--relay-log-info-file={DIRECTORY}/relay-log.info",
    f"--master-info-file={DIRECTORY}/master.info",
    # A server skips events that have its own id.
    "--server-id=4294967291",
    # A session can relax these limits, and the log does not record that.
    "--innodb-strict-mode=OFF", "--system-versioning-alter-history=KEEP", "--max-heap-table-size=1G",
]
# Columns of SHOW SLAVE STATUS.
_FILE, _OFFSET, _RUNNING, _ERROR_CODE, _ERROR = 7, 8, 11, 18, 19
# A missing row, a duplicate key, and violated foreign keys.
_ROW_CONFLICTS = ("1032", "1062", "1451", "1452")


class Applier:
    def __init__(self, client: Client, start: Position, progress: Callable[[Position], None]) -> None:
        self.client, self.progress = client, progress
        self.warnings: list[str] = []
        # A host is required, but the thread that would connect to it is never started.
        client.rows(f"CHANGE MASTER TO master_host='localhost', master_use_gtid=no, {_clause(start)}")

    def apply(self, end: Position) -> None:
        status = self._run(end)
        if status[_ERROR_CODE] in _ROW_CONFLICTS and not self.warnings:
            # Rows that could not be saved must not cost all later transactions.
            self.warnings.append("the binary log changes rows that were not saved (MEMORY tables, or writes with sql_log_bin=0), first: "
                                 + without_statement(status[_ERROR]).partition(";")[0])
            self.client.rows("SET GLOBAL slave_exec_mode=IDEMPOTENT")
            status = self._run(end)
        if status[_ERROR_CODE] != "0" or _position(status) < end:
            raise Failure("tool-failed", f"the replay stopped in {status[_FILE]} at offset {status[_OFFSET]}: {without_statement(status[_ERROR])}",
                          "choose an earlier time with --at, and take a new backup with `muster backup run`")

    def _run(self, end: Position) -> list[str]:
        self.client.rows(f"START SLAVE SQL_THREAD UNTIL {_clause(end)}")
        pause = 0.02
        while (status := self.client.rows("SHOW SLAVE STATUS")[0])[_RUNNING] == "Yes":
            self.progress(_position(status))
            time.sleep(pause := min(2 * pause, 1))
        return status

    def close(self) -> None:
        self.client.rows("RESET SLAVE ALL; SET GLOBAL gtid_slave_pos=''")


def _clause(position: Position) -> str:
    return f"relay_log_file='{log_file(position.log)}', relay_log_pos={position.offset}"


def _position(status: list[str]) -> Position:
    return Position(int(status[_FILE].rpartition(".")[2]), int(status[_OFFSET]))
