"""A temporary server on the worker's own volume. No client can reach it, and it runs no events."""
import contextlib
import os
import re
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from .. import process
from ..config import WORK, Config
from ..driver import warning
from ..errors import Failure, damaged
from .client import Client, data_directory

SOCKET = "/tmp/mariadb.sock"
TEMPORARY = WORK / "tmp"
# As for a member's supervisor, the operating system's user is the administrator.
CLIENT = Client(("--no-defaults", f"--socket={SOCKET}", "--user=mysql", "--skip-ssl"))
OPTIONS = [
    f"--socket={SOCKET}", "--pid-file=/tmp/mariadb.pid", f"--tmpdir={TEMPORARY}", "--skip-networking", "--skip-slave-start",
    "--event-scheduler=OFF", "--max-allowed-packet=1G", "--log-bin-trust-function-creators", "--default-time-zone=+00:00",
    "--innodb-buffer-pool-size=128M", "--innodb-log-file-size=64M", "--innodb-buffer-pool-load-at-startup=OFF",
    "--innodb-buffer-pool-dump-at-shutdown=OFF",
    # The order is repeated after a crash.
    "--innodb-flush-log-at-trx-commit=0",
    # Statements from the log of 10.11 must choose the collations that they chose there.
    "--loose-character-set-collations=",
]
# The members unlock the accounts when they set this service's passwords, so a password from the backup never works.
# They create the other tables again, with a new identity.
DETACH = """CREATE TABLE IF NOT EXISTS muster.declared (user VARCHAR(128) PRIMARY KEY) ENGINE=InnoDB;
    UPDATE mysql.global_priv SET Priv=JSON_SET(Priv, '$.account_locked', true)
        WHERE Host='%' AND (BINARY User IN (SELECT BINARY user FROM muster.declared) OR User IN ('muster_metrics', 'muster_monitor'));
    DELETE FROM muster.writer; DELETE FROM muster.identity;
    DROP TABLE IF EXISTS mysql.wsrep_cluster, mysql.wsrep_cluster_members, mysql.wsrep_streaming_log, mysql.wsrep_allowlist"""


def own_version() -> str:
    return process.run(["mariadbd", "--no-defaults", "--version"]).partition("Ver ")[2].partition("-")[0]


def command(config: Config) -> list[str]:
    variables = config.engine["parameters"] | config.engine.get("variables", {})
    lines = [f"{name}={int(value) if isinstance(value, bool) else value}\n" for name, value in variables.items()]
    file = process.write_private(Path("/tmp/mariadb-server.cnf"), "".join(["[mysqld]\n", *lines]))
    return ["mariadbd", f"--defaults-file={file}", f"--datadir={data_directory(config)}", *OPTIONS]


def without_statement(message: str) -> str:
    """A replication error quotes its statement, which can contain a password."""
    return message.partition(" Query: ")[0]


@contextlib.contextmanager
def running(config: Config, *extra: str) -> Iterator[Client]:
    """Shuts the server down cleanly after the block."""
    shutil.rmtree(TEMPORARY, ignore_errors=True)
    TEMPORARY.mkdir()
    with process.start([*command(config), *extra], stdout=subprocess.DEVNULL, redact=without_statement) as server:
        while server.poll() is None and not responds():
            time.sleep(0.1)
        if server.returncode is None:
            yield CLIENT
            server.terminate()
        elif server.returncode == 0:
            raise Failure("tool-failed", "mariadbd stopped before it accepted a connection")


def responds() -> bool:
    """A refused login also counts: the next query reports it."""
    return os.path.exists(SOCKET) and subprocess.run(CLIENT.argv("mariadb-admin", "ping"), capture_output=True, check=False).returncode == 0


def warnings(client: Client) -> list[str]:
    in_memory = client.rows("""SELECT CONCAT(table_schema, '.', table_name) FROM information_schema.tables
        WHERE engine='MEMORY' AND table_type='BASE TABLE' ORDER BY 1""")
    return [*warning("MEMORY tables are restored empty", [row[0] for row in in_memory]),
            *warning("prepared transactions hold their locks until XA COMMIT or XA ROLLBACK", [row[-1] for row in client.rows("XA RECOVER")])]


def check_tables(client: Client) -> str:
    output = process.run(client.argv("mariadb-check", "--all-databases", "--check", "--extended", "--silent"))
    # It prints the type of each message in the first column, and can exit with 0 after an error.
    if re.search(r"^error\s*:", output, re.MULTILINE | re.IGNORECASE):
        raise damaged("mariadb-check reports " + " ".join(output.split())[:300])
    count = client.value("SELECT COUNT(*) FROM information_schema.tables WHERE table_type='BASE TABLE'")
    return f"mariadb-check found no error in {count} tables"


def start_new_cluster(config: Config) -> None:
    """Gives the data a new cluster UUID, and permits a member to bootstrap from it.

    InnoDB stores the position in the old cluster, and only Galera can replace it. So it runs briefly, alone, on the loopback address.
    """
    directory = data_directory(config)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    galera = ["--wsrep-on=ON", "--wsrep-provider=/usr/lib/galera/libgalera_smm.so", "--wsrep-new-cluster", "--wsrep-cluster-address=gcomm://",
              "--binlog-format=ROW", "--innodb-autoinc-lock-mode=2", "--wsrep-node-address=127.0.0.1",
              f"--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:{port};gcache.size=8M"]
    with running(config, *galera) as client:
        while client.rows("SHOW GLOBAL STATUS LIKE 'wsrep_ready'")[0][1] != "ON":
            time.sleep(0.1)
        client.rows("INSERT INTO muster.beat VALUES ('restore', 1) ON DUPLICATE KEY UPDATE beats = beats + 1")
    for name in ("galera.cache", "gvwstate.dat"):
        (directory / name).unlink(missing_ok=True)
    # The mark must equal what `muster-mariadb` recovers at its start. If it has expired by then, a cold start renews it.
    log = Path("/tmp/mariadb-recover.log")
    log.unlink(missing_ok=True)
    process.run([*command(config), *galera[:2], *galera[3:], "--wsrep-recover", f"--log-error={log}"])
    position = re.findall(r"Recovered position:?\s*([0-9a-f-]{36}:\d+)", log.read_text(errors="replace"))
    if not position or position[-1].partition(":")[0] not in (directory / "grastate.dat").read_text():
        raise Failure("tool-failed", "Galera did not store the position of the new cluster", "see the log of the backup container: `muster logs`")
    (directory.parent / "begin-anew").write_text(position[-1])
