"""Patroni's method for creating a replica: pg_basebackup with a progress report, followed by the logical slots."""

import argparse
import json
import os
import re
import subprocess
import sys
import time
from typing import Any

from psycopg.conninfo import conninfo_to_dict  # type: ignore[import-not-found]

from .. import server
from . import standby

# The primary's Patroni creates a new member's slot in its next loop, which takes at most 10 s.
SLOT_SECONDS = 12
# A database whose size this user may not read counts as large.
IS_LARGE = """SELECT sum(CASE WHEN has_database_privilege(oid, 'CONNECT') THEN pg_database_size(oid) ELSE 2 ^ 28 END) > 2 ^ 28
              FROM pg_database WHERE datallowconn"""
# In kB/s. The rate is raised for a copy that would take longer than PACED_SECONDS. pg_basebackup accepts at most RATE_MAX.
RATE_PER_CORE = 32 * 1024
RATE_MAX = 1024 * 1024
PACED_SECONDS = 3600
# Any user may read the size of the default tablespace.
SIZE_AND_STANDBYS = """SELECT pg_tablespace_size('pg_default') / 1024, count(*) FROM pg_stat_replication
                       WHERE application_name = ANY(%s)"""


def usable_slot(source: Any, name: str) -> bool:
    query = "SELECT 1 FROM pg_replication_slots WHERE slot_name = %s AND NOT active AND wal_status <> 'lost'"
    deadline = time.monotonic() + SLOT_SECONDS
    while source.execute(query, (name,)).fetchone() is None:
        if time.monotonic() >= deadline:
            return False
        time.sleep(0.25)
    return True


def slot_option(host: str) -> list[str]:
    """With the member's own slot, the primary can recycle the WAL that the copy has received, and keeps the rest."""
    name = server.slot_name(server.config()["member"])
    try:
        with standby.connect_to(host) as source:
            # Patroni's slot is in time for a database that is copied in seconds.
            is_large = source.execute(IS_LARGE).fetchone()[0]
            return [f"--slot={name}"] if is_large and usable_slot(source, name) else []
    except Exception as error:  # noqa: BLE001 - the copy works without this step
        server.log("clone", f"using a temporary slot: {server.first_line(error)}")
        return []


def rate_option(host: str) -> list[str]:
    """Leaves the source capacity for its clients. Without another standby, the copy is urgent and has no limit."""
    config = server.config()
    others = [name for name in config["members"] if name != config["member"]]
    try:
        with standby.connect_to(host) as source:
            size, standbys = source.execute(SIZE_AND_STANDBYS, (others,)).fetchone()
    except Exception as error:  # noqa: BLE001 - the copy works without this step
        server.log("clone", f"copying without a rate limit: {server.first_line(error)}")
        return []
    rate = max(RATE_PER_CORE * len(os.sched_getaffinity(0)), size // PACED_SECONDS)
    if not standbys or rate > RATE_MAX:
        return []
    server.log("clone", f"copying at up to {rate // 1024} MiB/s")
    return [f"--max-rate={rate}"]


def base_backup(connstring: str, options: list[str]) -> int:
    command = ["pg_basebackup", f"--pgdata={server.DATA}", f"--dbname={connstring}", "--wal-method=stream"]
    # The server's timeout is short, to notice a lost standby. A copy must outlast a stalled disk or network.
    patient = "-c wal_sender_timeout=10min -c tcp_keepalives_idle=60 -c tcp_keepalives_interval=10"
    environment = {**os.environ, "PGOPTIONS": patient, "LC_ALL": "C"}
    command += ["--checkpoint=fast", "--progress", "--no-password", *options]
    with subprocess.Popen(command, env=environment, stderr=subprocess.PIPE, text=True, errors="replace") as process:
        for line in process.stderr or ():
            if sizes := re.match(r" *(\d+)/(\d+) kB", line):
                progress = [int(sizes[1]) * 1024, int(sizes[2]) * 1024]
                server.write(server.COPY_PROGRESS, json.dumps(progress).encode(), durable=False)
            else:
                print(line, end="", file=sys.stderr, flush=True)
    return process.returncode


def copy_slots(host: str) -> None:
    """The server reads them at its first start. After a failure the monitor copies them, at the cost of a restart."""
    try:
        with standby.connect_to(host) as source:
            for name, slot in standby.slots_to_copy(source, server.config()).items():
                standby.stage(source, name)
                standby.fetch_history(source, slot["restart"])
    except Exception as error:  # noqa: BLE001 - the copy works without this step
        server.log("clone", f"cannot copy the logical slots: {server.first_line(error)}")


def main() -> int:
    os.umask(0o077)
    parser = argparse.ArgumentParser()
    parser.add_argument("--connstring", required=True)
    connstring = parser.parse_known_args()[0].connstring
    host = str(conninfo_to_dict(connstring)["host"])
    try:
        status = base_backup(connstring, slot_option(host) + rate_option(host))
        if status == 0 and server.config()["slots"]:
            copy_slots(host)
        return status
    finally:
        server.COPY_PROGRESS.unlink(missing_ok=True)
