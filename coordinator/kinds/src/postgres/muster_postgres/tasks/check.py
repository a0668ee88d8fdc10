"""Starts an empty server with the settings in the first argument (JSON), and prints the verdict that kind/check.rs reads."""

import json
import re
import signal
import subprocess
import sys
import time
from typing import Any, NoReturn

import psycopg  # type: ignore[import-not-found]
from psycopg import sql

DATA, LOG = "/data/check", "/tmp/check.log"
SOCKET = "host=/tmp user=postgres connect_timeout=10"
START_SECONDS = 120
# These take precedence over the file, whose values the server validates all the same.
FIXED = {
    "listen_addresses": "",
    "unix_socket_directories": "/tmp",
    "fsync": "off",
    "archive_command": "",
    "logging_collector": "off",
    "log_destination": "stderr",
    "log_line_prefix": "",
    "log_min_messages": "warning",
    "lc_messages": "C",
}
SESSION = "-c synchronous_commit=local -c default_transaction_read_only=off -c statement_timeout=0 -c search_path=public"
# PostgreSQL 15 has no such parameter.
NO_TIMEOUT = "SELECT set_config(name, '0', false) FROM pg_settings WHERE name = 'transaction_timeout'"
PROGRESS = ("starting PostgreSQL", "listening on", "database system", "configuration file")


def verdict(word: str, message: object = "") -> NoReturn:
    print(f"{word}\n{message}", flush=True)
    sys.exit(0)


def configure(parameters: dict[str, Any]) -> None:
    initdb = ["initdb", "-D", DATA, "--no-sync", "--auth=trust", "-U", "postgres", "-E", "UTF8", "--locale=C.UTF-8"]
    done = subprocess.run(initdb, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        sys.exit(done.stderr)
    with open(f"{DATA}/postgresql.conf", "w") as file:
        for name, value in parameters.items():
            text = str(value).replace("\\", "\\\\").replace("'", "''")
            file.write(f"{name} = '{text}'\n")


def check_memory(limit_mib: int) -> None:
    """The server would start, and be killed later when its buffers fill."""
    done = subprocess.run(["postgres", "-D", DATA, "-C", "shared_memory_size"], capture_output=True, text=True, check=False)
    needed = done.stdout.strip()
    if needed.isdigit() and int(needed) >= limit_mib:
        verdict(
            "rejected",
            f"the server needs {needed} MiB of shared memory, but resources.memory is {limit_mib} MiB: "
            "lower shared_buffers or max_connections, or raise resources.memory",
        )


def complaints() -> str:
    with open(LOG, errors="replace") as file:
        lines = [re.sub(rf'^.* GMT \[\d+\] | in file "{DATA}.*', "", line) for line in file]
    return "".join(line for line in lines if not any(words in line for words in PROGRESS))


def start() -> None:
    options = [f"--{name}={value}" for name, value in FIXED.items()]
    with open(LOG, "w") as log:
        server = subprocess.Popen(["postgres", "-D", DATA, *options], stdout=log, stderr=log)
    until = time.monotonic() + START_SECONDS
    while server.poll() is None:
        if is_ready():
            return
        if time.monotonic() > until:
            sys.exit(f"the server did not start within {START_SECONDS} s: {complaints()}")
        time.sleep(0.1)
    verdict("killed" if server.returncode == -signal.SIGKILL else "rejected", complaints())


def is_ready() -> bool:
    try:
        with open(f"{DATA}/postmaster.pid") as file:
            return file.read().split()[-1:] == ["ready"]
    except FileNotFoundError:
        return False


def run(database: str, statement: str, *parts: sql.Composable) -> None:
    with psycopg.connect(SOCKET, dbname=database, autocommit=True, options=SESSION) as db:
        db.execute(NO_TIMEOUT)
        db.execute(sql.SQL(statement).format(*parts))


def check_objects(wanted: dict[str, Any]) -> None:
    with psycopg.connect(SOCKET, dbname="postgres", autocommit=True, options=SESSION) as db:
        # A library only warns about its own parameters.
        query = "SELECT name FROM pg_file_settings WHERE error IS NOT NULL AND name LIKE '%.%'"
        ignored = [name for (name,) in db.execute(query)]
    if ignored:
        verdict("rejected", f"invalid: {', '.join(ignored)}\n{complaints()}")
    for locale, icu in wanted["locales"]:
        clauses = [("LOCALE {}", locale), ("LOCALE_PROVIDER icu ICU_LOCALE {}", icu)]
        given = sql.SQL(" ").join(sql.SQL(clause).format(name) for clause, name in clauses if name)
        run("postgres", "CREATE DATABASE muster_check TEMPLATE template0 ENCODING 'UTF8' {}", given)
        run("postgres", "DROP DATABASE muster_check")
    # Some extensions accept only the database that a parameter names.
    for database, extensions in wanted["extensions"].items():
        name, is_new = sql.Identifier(database), database not in ("postgres", "template1")
        if is_new:
            run("postgres", "CREATE DATABASE {}", name)
        for extension in extensions:
            run(database, "CREATE EXTENSION IF NOT EXISTS {} CASCADE", sql.Identifier(extension))
        if is_new:
            run("postgres", "DROP DATABASE {} WITH (FORCE)", name)


def main() -> None:
    wanted = json.loads(sys.argv[1])
    configure(wanted["parameters"])
    check_memory(wanted["memory_mib"])
    start()
    try:
        check_objects(wanted)
    except psycopg.Error as error:
        verdict("killed" if "terminated by signal 9" in complaints() else "rejected", error)
    verdict("accepted")


main()
