"""Loads the image's `muster-mariadb` as the module `base`. It is the same in all of Muster's images since 0.1."""
import importlib.machinery
import shutil
import sys
import time
import types
from typing import Any

import pymysql  # type: ignore[import-untyped]

TOO_MANY_CONNECTIONS = 1040
# Undoes the parameters that would make Muster's own statements wait or fail.
SESSION = "SET SESSION max_statement_time=0, wsrep_sync_wait=0, wait_timeout=28800"


def load() -> Any:
    path = shutil.which("muster-mariadb") or "/usr/local/bin/muster-mariadb"
    module = types.ModuleType("muster_mariadb")
    try:
        importlib.machinery.SourceFileLoader(module.__name__, path).exec_module(module)
    except (OSError, SyntaxError) as error:
        sys.exit(f"muster: `defaults: 2` needs the unmodified {path} of Muster's image: {error}")
    return module


base = load()
rows = base.rows
read_config = base.config
ERRORS = (pymysql.Error, OSError, ValueError)


def config() -> dict[str, Any]:
    """During a rollback to `defaults: 1`, the file loses these keys before the container is replaced."""
    return {"require_primary_key": False, "read_only": False, "events": False, "gcache_grows": False, "grants": [], **read_config()}


def connect(timeout: float = 2, patient: bool = False) -> Any:
    """The server keeps one connection for administrators, but a client occupies it while it is being refused."""
    limit, deadline = None if patient else timeout, time.monotonic() + timeout
    while True:
        try:
            return pymysql.connect(unix_socket=base.SOCKET, user="mysql", autocommit=True, sql_mode="STRICT_TRANS_TABLES",
                                   init_command=SESSION, connect_timeout=timeout, read_timeout=limit, write_timeout=limit)
        except pymysql.Error as error:
            if error.args[0] != TOO_MANY_CONNECTIONS or time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def locally(db: Any, statement: str) -> None:
    """Runs a statement without involving Galera."""
    rows(db, "SET SESSION wsrep_on=OFF")
    try:
        rows(db, statement)
    finally:
        rows(db, "SET SESSION wsrep_on=ON")


def quoted(name: str) -> str:
    """An identifier for a statement of `rows`."""
    return "`" + name.replace("`", "``").replace("%", "%%") + "`"


def has_table(db: Any, name: str) -> bool:
    """Asked before `CREATE TABLE IF NOT EXISTS`, which makes all members wait even if it does nothing."""
    return bool(rows(db, "SELECT 1 FROM information_schema.tables WHERE table_schema='muster' AND table_name=%s", (name,)))


base.config, base.connect = config, connect
