"""Prepares the database of a `mode: single` service for Galera. It is sent with each task, so it works with any image.

  check          in the running container: prints the tables that Galera does not replicate safely, as JSON
  convert UUID   on the stopped volume: makes UUID its cluster UUID, and permits the next start to bootstrap from it
"""
import json
import os
import subprocess
import sys
import time
from typing import Any

import pymysql  # type: ignore[import-untyped]

DATA, SOCKET, LOG = "/data/mysql", "/run/mysqld/mysqld.sock", "/tmp/convert.log"
# Only a member with `defaults: 1` lacks this file.
RENDERED = "/muster/scripts/supervisor.py"
SUPERVISOR = ["python3", "-B", RENDERED] if os.path.exists(RENDERED) else ["muster-mariadb"]
# A task's answer is short.
NAMES_MAX, NAME_LENGTH_MAX = 10, 80
TABLES = """SELECT CONCAT(t.table_schema, '.', t.table_name), t.engine, t.table_type = 'SEQUENCE' OR k.table_name IS NOT NULL
    FROM information_schema.tables t LEFT JOIN (
        SELECT DISTINCT BINARY table_schema AS table_schema, BINARY table_name AS table_name
        FROM information_schema.statistics WHERE index_name = 'PRIMARY'
    ) k ON k.table_schema = BINARY t.table_schema AND k.table_name = BINARY t.table_name
    WHERE t.table_type NOT IN ('VIEW', 'SYSTEM VIEW', 'TEMPORARY')
        AND BINARY t.table_schema NOT IN ('mysql', 'information_schema', 'performance_schema', 'sys')
    ORDER BY 1"""


def query(statement: str) -> Any:
    with pymysql.connect(unix_socket=SOCKET, user="mysql", autocommit=True, charset="utf8mb4") as db, db.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall()


def summary(names: list[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(names[:NAMES_MAX]) + more


def unsafe_tables() -> dict[str, str]:
    tables = [("".join(filter(str.isprintable, name))[:NAME_LENGTH_MAX], engine, keyed) for name, engine, keyed in query(TABLES)]
    return {
        "engines": summary([f"{name} ({engine or 'unreadable'})" for name, engine, _ in tables if engine != "InnoDB"]),
        "keyless": summary([name for name, engine, keyed in tables if engine == "InnoDB" and not keyed]),
    }


def position(uuid: str) -> int:
    """The volume's seqno in this cluster, which an earlier attempt may have left."""
    if not os.path.exists(f"{DATA}/grastate.dat"):
        return 0
    found = json.loads(subprocess.check_output([*SUPERVISOR, "position"]).splitlines()[-1])
    return max(int(found["seqno"]), 0) if found["uuid"] == uuid else 0


def remove(*names: str) -> None:
    for name in names:
        if os.path.exists(f"{DATA}/{name}"):
            os.remove(f"{DATA}/{name}")


def assign(uuid: str) -> int:
    """Runs the server as a cluster of one that no client can reach, so that InnoDB stores a position. Returns its seqno."""
    seqno = position(uuid)
    remove("galera.cache", "gvwstate.dat")
    with open(f"{DATA}/grastate.dat", "w") as file:
        file.write(f"# GALERA saved state\nversion: 2.1\nuuid:    {uuid}\nseqno:   {seqno}\nsafe_to_bootstrap: 1\n")
    server = subprocess.Popen([
        "mariadbd", "--defaults-file=/muster/mariadb.cnf", "--skip-networking", f"--log-error={LOG}", "--event-scheduler=OFF",
        "--innodb-buffer-pool-load-at-startup=OFF", "--innodb-buffer-pool-dump-at-shutdown=OFF",
        "--wsrep-new-cluster", "--wsrep-cluster-address=gcomm://", f"--wsrep-start-position={uuid}:{seqno}",
        "--wsrep-node-address=127.0.0.1", "--wsrep-provider-options=gmcast.listen_addr=tcp://127.0.0.1:4567;gcache.size=8M",
    ], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        while server.poll() is None:
            try:
                if query("SHOW GLOBAL STATUS LIKE 'wsrep_ready'")[0][1] == "ON":
                    break
            except pymysql.Error:
                pass
            time.sleep(0.1)
        else:
            with open(LOG, errors="replace") as log:
                sys.exit("the server did not start: " + " ".join(line.strip() for line in log if "ERROR" in line)[:600])
        if query("SELECT uuid FROM muster.identity") != ((uuid,),):
            sys.exit(f"this volume does not hold the database {uuid}")
        if tables := unsafe_tables()["engines"]:
            sys.exit(f"Galera does not replicate these tables, which were created after the check: {tables}")
        query("INSERT INTO muster.beat VALUES ('grow', 1) ON DUPLICATE KEY UPDATE beats = beats + 1")
    finally:
        server.terminate()
        server.wait()
    remove("galera.cache")
    with open(f"{DATA}/grastate.dat") as file:
        return next(int(line.split()[1]) for line in file if line.startswith("seqno:"))


def convert(uuid: str) -> None:
    """Can be repeated after an interruption at any point."""
    if not os.path.exists(f"{DATA}/ibdata1"):
        sys.exit("this volume holds no database")
    seqno = assign(uuid)
    sys.exit(subprocess.run([*SUPERVISOR, "mark", f"{uuid}:{seqno}"], check=False).returncode)


if __name__ == "__main__":
    if sys.argv[1] == "check":
        print(json.dumps(unsafe_tables(), ensure_ascii=False))
    else:
        convert(sys.argv[2])
