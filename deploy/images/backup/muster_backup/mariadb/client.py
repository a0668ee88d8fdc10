"""SQL through the `mariadb` client, for a member or a temporary server."""
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path

from .. import process
from ..config import Config
from ..errors import Failure

# Undoes the parameters that would make these statements wait or fail.
SESSION = "SET SESSION wsrep_sync_wait=0, max_statement_time=0, autocommit=1, sql_mode='', sql_select_limit=DEFAULT"
# Uptime counts from the start of the statement, so the difference is constant even if the clock is stepped.
STATE = """SELECT UNIX_TIMESTAMP() - variable_value, VERSION(), @@log_bin FROM information_schema.global_status WHERE variable_name='uptime';
    SHOW GLOBAL STATUS WHERE variable_name IN ('wsrep_gcomm_uuid', 'wsrep_local_state')"""
SYNCED = "4"


def data_directory(config: Config) -> Path:
    return Path(config.volumes["data"]) / "mysql"


def series(version: str) -> tuple[int, int]:
    """(10, 11) for any text that contains 10.11.6."""
    found = re.search(r"(\d+)\.(\d+)", version)
    if not found:
        raise Failure("unsupported-version", f"`{version[:40]}` is not a version of MariaDB")
    return int(found[1]), int(found[2])


@dataclass(frozen=True)
class Client:
    """`options` are the connection options that MariaDB's tools have in common."""

    options: tuple[str, ...]

    def argv(self, tool: str, *arguments: str) -> list[str]:
        return [tool, *self.options, *arguments]

    def rows(self, statements: str, timeout: float | None = None) -> list[list[str]]:
        """The rows of all statements. Values are escaped, so they contain no tab or line break."""
        argv = self.argv("mariadb", "--batch", "--skip-column-names", "--connect-timeout=5")
        try:
            done = subprocess.run(argv, input=f"{SESSION}; {statements};", capture_output=True, text=True, errors="replace",
                                  timeout=timeout, check=False)
        except subprocess.TimeoutExpired:
            raise Failure("database-unavailable", f"MariaDB did not respond within {timeout} s") from None
        if done.returncode != 0:
            raise Failure("database-unavailable", f"a query to MariaDB failed: {done.stderr.strip()[-300:]}", "check `muster status`")
        return [line.split("\t") for line in done.stdout.split("\n")[:-1]]

    def value(self, statement: str) -> str:
        return self.rows(statement)[0][0]

    def heartbeats(self) -> int:
        """The number of test writes in the history of the data."""
        return int(self.value("SELECT COALESCE(SUM(beats), 0) FROM muster.beat"))


@dataclass(frozen=True)
class State:
    """`started` is in seconds since the epoch, and identifies the server process."""

    started: int
    version: str
    logs: bool
    synced: bool


class Member:
    """The server whose volume this container mounts."""

    def __init__(self, config: Config) -> None:
        login = config.engine["login"]
        if not login["host"]:
            raise Failure("database-unavailable", "the member of this backup container is not placed")
        password = Path(login["password_file"]).read_text().strip().replace("\\", "\\\\").replace('"', '\\"')
        # The connection does not leave the host, so the certificate is not verified.
        lines = ["[client]", f"host={login['host']}", f"port={login['port']}", f"user={login['user']}", f'password="{password}"',
                 "ssl" if login["tls"] else "skip-ssl", "loose-skip-ssl-verify-server-cert", ""]
        self.client = Client((f"--defaults-file={process.write_private(Path('/tmp/mariadb-login.cnf'), chr(10).join(lines))}",))
        self.directory = data_directory(config)
        self.slot = config.slot

    def rows(self, statements: str) -> list[list[str]]:
        return self.client.rows(statements, timeout=15)

    def state(self) -> State:
        (started, version, logs), *rest = self.rows(STATE)
        status = {name.lower(): value for name, value in rest}
        identity = status.get("wsrep_gcomm_uuid")
        # The locks of one server do not protect the files of another.
        view = self.directory / "gvwstate.dat"
        if identity and not (view.exists() and re.search(rf"^my_uuid: *{re.escape(identity)}", view.read_text(), re.MULTILINE)):
            raise Failure("database-unavailable", "the server at the member's address does not use this volume", "check `muster status`")
        return State(int(float(started)), version.partition("-")[0], logs in ("1", "ON"), not identity or status["wsrep_local_state"] == SYNCED)

    def logs(self) -> dict[int, int]:
        """The sizes of the binary logs, by number. The last one is open."""
        return {int(row[0].rpartition(".")[2]): int(row[1]) for row in self.rows("SHOW BINARY LOGS")}
