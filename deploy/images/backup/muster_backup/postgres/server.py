"""Queries through a Unix socket, and a temporary server outside Patroni."""

import contextlib
import csv
import io
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from types import TracebackType
from typing import Self

from .. import process
from ..errors import Failure

# A database's own settings must not affect these sessions, and they never wait for a standby.
SESSION = (
    "-c search_path=pg_catalog -c role=none -c synchronous_commit=local -c default_transaction_read_only=off"
    " -c statement_timeout=0 -c lock_timeout=0 -c session_preload_libraries= -c local_preload_libraries="
    " -c idle_session_timeout=0 -c idle_in_transaction_session_timeout=0 -c session_replication_role=replica"
)
DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1"
# No clients, no archiving, and no background worker that could change data or connect to a publisher. Patroni starts a
# member with the higher of its own limits and those of the last run, so these are no higher than any that it accepts.
ISOLATED = {
    "listen_addresses": "",
    "archive_mode": "off",
    "hot_standby": "off",
    "autovacuum": "off",
    "max_connections": "25",
    "max_wal_senders": "0",
    "max_worker_processes": "0",
    "max_logical_replication_workers": "0",
    "wal_log_hints": "on",
    "shared_buffers": "128MB",
    "lc_messages": "C",
    "log_line_prefix": "",
    "timezone": "UTC",
    "log_timezone": "UTC",
}


def bindir(major: str) -> Path:
    return Path("/usr/lib/postgresql", major, "bin")


def control_data(data: Path, major: str) -> dict[str, str]:
    output = process.run([str(bindir(major) / "pg_controldata"), str(data)], {"LC_ALL": "C"})
    return {name: value.strip() for name, _, value in (line.partition(":") for line in output.splitlines())}


def client_environment(socket: Path) -> dict[str, str]:
    return {"PGHOST": str(socket), "PGUSER": "postgres", "PGOPTIONS": SESSION, "PGCONNECT_TIMEOUT": "10", "PGAPPNAME": "muster-backup"}


def query(socket: Path, sql: str, database: str = "postgres", psql: Path | str = "psql") -> list[list[str]]:
    """Runs each statement in a transaction of its own, and returns the rows of all."""
    environment = {**client_environment(socket), "PGDATABASE": database}
    output = process.run([str(psql), "-X", "--quiet", "--csv", "--tuples-only", "--set=ON_ERROR_STOP=1"], environment, sql)
    return list(csv.reader(io.StringIO(output)))


def postmaster_status(data: Path) -> tuple[str, str] | None:
    """The server's start time and status (starting, standby, ready or stopping). A killed server leaves both behind."""
    try:
        lines = (data / "postmaster.pid").read_text().splitlines()
        return lines[2], lines[7].strip()
    except (OSError, IndexError):
        return None


class ServerExited(Failure):
    def __init__(self, detail: str) -> None:
        super().__init__("server-failed", f"the temporary PostgreSQL server stopped: {detail}", "see the log of the backup container: `muster logs`")
        self.detail = detail


class Server:
    """Ignores the data directory's postgresql.conf and pg_hba.conf. Leaving the `with` block kills it if it still runs."""

    def __init__(self, data: Path, scratch: Path, bindir: Path, parameters: Mapping[str, object],
                 environment: Mapping[str, str] | None = None, rules: str = "") -> None:
        self.rules = f"local all postgres trust\n{rules}\n"
        self.data, self.socket, self.bindir = data, scratch, bindir
        self.parameters = {**ISOLATED, **parameters}
        self.log = scratch / "server.log"
        self._environment = {**os.environ, **(environment or {})}
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if self._process and self._process.poll() is None:
            self._process.send_signal(signal.SIGQUIT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                self._process.wait(5)
            self._process.kill()
            self._process.wait()

    def start(self, poll: Callable[[], None] | None = None) -> None:
        """Returns when it accepts writes, which is after any recovery."""
        shutil.rmtree(self.socket, ignore_errors=True)
        self.socket.mkdir(mode=0o700, parents=True)
        rules, config = self.socket / "pg_hba.conf", self.socket / "postgresql.conf"
        rules.write_text(self.rules)
        paths = {"data_directory": self.data, "hba_file": rules, "ident_file": os.devnull, "unix_socket_directories": self.socket}
        config.write_text("".join(f"{name} = '{_escaped(value)}'\n" for name, value in {**self.parameters, **paths}.items()))
        (self.data / "postmaster.pid").unlink(missing_ok=True)
        with open(self.log, "wb") as log:
            self._process = subprocess.Popen([self.bindir / "postgres", f"--config-file={config}"], env=self._environment,
                                             stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        while (postmaster_status(self.data) or ("", ""))[1] != "ready":
            if self._process.poll() is not None:
                raise self._exited()
            if poll:
                poll()
            time.sleep(0.05)

    def stop(self) -> None:
        """A clean shutdown."""
        assert self._process
        self._process.send_signal(signal.SIGINT)
        if self._process.wait() != 0:
            raise self._exited()

    def environment(self) -> dict[str, str]:
        """For client tools."""
        since_17 = " -c transaction_timeout=0" if int(self.bindir.parent.name) >= 17 else ""
        return {**client_environment(self.socket), "PGOPTIONS": SESSION + since_17}

    def query(self, sql: str, database: str = "postgres") -> list[list[str]]:
        return query(self.socket, sql, database, self.bindir / "psql")

    def databases(self) -> list[str]:
        return [name for (name,) in self.query(DATABASES)]

    def log_tail(self) -> list[str]:
        with open(self.log, "rb") as log:
            log.seek(max(0, self.log.stat().st_size - 8192))
            return log.read().decode(errors="replace").splitlines()

    def _exited(self) -> ServerExited:
        lines = self.log_tail()
        print(*lines, sep="\n", file=sys.stderr, flush=True)
        errors = [line for line in lines if line.startswith(("FATAL", "PANIC", "ERROR"))]
        return ServerExited(" ".join((errors or lines)[-3:])[-450:])


def _escaped(value: object) -> str:
    return str(value).replace("\\", "\\\\").replace("'", "''").replace("\n", "\\n")
