"""PostgreSQL's part of kind/restriction.py, whose class `Server` describes the methods."""
import contextlib
import os
import re
import shutil
import time
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psycopg  # type: ignore[import-not-found]

DATA = Path("/data/pgdata")
# In memory, so that no restart, backup or copy of the data directory keeps the setting.
SETTING = Path(__file__).parent / "read-only.conf"
# Patroni's file includes this one first, and ALTER SYSTEM does not touch it. So the owner's settings stay as they are.
BASE = DATA / "postgresql.base.conf"
# Patroni writes this file again at every start.
HBA = DATA / "pg_hba.conf"
MARK = " # muster: disk full\n"
OPTIONS = (
    "-c search_path=pg_catalog -c synchronous_commit=local -c default_transaction_read_only=off -c statement_timeout=3s"
    " -c idle_session_timeout=0 -c role=none -c client_encoding=UTF8 -c log_statement=none -c log_min_duration_statement=-1"
    r" -c session_preload_libraries= -c local_preload_libraries= -c default_transaction_isolation=read\ committed"
)
PROBE_IS_EXEMPT = """SELECT pg_is_in_recovery() OR EXISTS (SELECT FROM pg_db_role_setting
    WHERE setrole = 'muster_probe'::regrole AND 'default_transaction_read_only=off' = ANY (setconfig))"""
WRITERS = """SELECT pid, CASE WHEN client_addr IS NULL THEN '' ELSE usename::text END,
        coalesce(extract(epoch FROM now() - xact_start), 0)::float8, coalesce(query, '')
    FROM pg_stat_activity
    WHERE (backend_xid IS NOT NULL OR pid IN (SELECT pid FROM pg_stat_progress_create_index))
        AND usename <> 'muster_probe' AND backend_type <> 'autovacuum worker' AND pid <> pg_backend_pid()"""
SLOT = """SELECT slot_name::text, (pg_current_wal_lsn() - restart_lsn)::bigint FROM pg_replication_slots
    WHERE NOT pg_is_in_recovery() AND restart_lsn IS NOT NULL ORDER BY restart_lsn LIMIT 1"""


def files(directory: Path | str, skip: str = "") -> Iterator[tuple[str, int]]:
    """Paths and sizes. The server removes files meanwhile."""
    with contextlib.suppress(FileNotFoundError), os.scandir(directory) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                if not entry.is_dir():
                    yield entry.path, entry.stat().st_size
                elif entry.name != skip:
                    yield from files(entry.path)


def set_marked_lines(path: Path, lines: list[str]) -> bool:
    """Puts them first, in place of the earlier ones. Returns whether the file changed."""
    old = path.read_bytes()
    others = [line for line in old.splitlines(keepends=True) if not line.endswith(MARK.encode())]
    new = "".join(line + MARK for line in lines).encode() + b"".join(others)
    if new == old:
        return False
    temporary = path.with_name(f"{path.name}.muster")
    with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "wb") as file:
        file.write(new)
        file.flush()
        os.fsync(file.fileno())
    temporary.replace(path)
    return True


class Server:
    def __init__(self) -> None:
        self.db = psycopg.connect("host=/run/postgresql user=postgres dbname=postgres connect_timeout=3",
                                  application_name="muster-restriction", options=OPTIONS, autocommit=True)
        self.is_loaded = False

    def restrict(self, locked_out: list[str]) -> None:
        # A failing write check would cause a failover. The role's setting applies only to new sessions.
        if not self.db.execute(PROBE_IS_EXEMPT).fetchone()[0]:
            self.db.execute("ALTER ROLE muster_probe SET default_transaction_read_only = off")
            self.db.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'muster_probe'")
        if not SETTING.exists():
            SETTING.write_text("default_transaction_read_only = on\n")
        rejected = [f'host all "{user}" all reject' for user in locked_out if re.fullmatch(r"[\w.-]+", user)]
        changes = [set_marked_lines(BASE, [f"include_if_exists = '{SETTING}'"]), set_marked_lines(HBA, rejected)]
        if any(changes) or not self.is_loaded:
            self.db.execute("SELECT pg_reload_conf()")
            self.is_loaded = True
            # The reload is asynchronous.
            time.sleep(0.05)

    def lift(self, _deleting: Callable[[str], bool]) -> None:
        SETTING.unlink(missing_ok=True)
        try:
            set_marked_lines(HBA, [])
            set_marked_lines(BASE, [])
        finally:
            self.db.execute("SELECT pg_reload_conf()")

    def size(self) -> int:
        return sum(size for part in ("base", "pg_wal") for _, size in files(DATA / part, skip="pgsql_tmp"))

    def free(self) -> int:
        return shutil.disk_usage(DATA).free

    def temporary(self) -> tuple[int, int | None]:
        sizes: Counter[int] = Counter()
        for path, size in files(DATA / "base/pgsql_tmp"):
            if owner := re.search(r"/pgsql_tmp(\d+)\.", path):
                sizes[int(owner[1])] += size
        return sizes.total(), max(sizes, key=sizes.__getitem__, default=None)

    def writers(self) -> list[tuple[int, str, float, str]]:
        return list(self.db.execute(WRITERS).fetchall())

    def end(self, session: int) -> None:
        self.db.execute("SELECT pg_terminate_backend(%s)", (session,))

    def findings(self) -> dict[str, Any]:
        """In whole segments, so that the answer rarely changes."""
        slot, held = self.db.execute(SLOT).fetchone() or ("", 0)
        unarchived = sum(path.endswith(".ready") for path, _ in files(DATA / "pg_wal/archive_status"))
        return {"slot": slot if held >> 24 else "", "slot_bytes": max(held, 0) >> 24 << 24, "unarchived_bytes": unarchived << 24}

    def close(self) -> None:
        self.db.close()
