"""Performs a switchover to any replica, while the service's poolers are paused. Runs in the primary's container.

The argument is the JSON of `scripted` in switchover.rs. A pooler or proxy that fails never prevents the switchover.
If this process dies, each pooler's own timer resumes it.
"""
import base64
import contextlib
import json
import sys
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from concurrent import futures
from pathlib import Path
from typing import Any

import psycopg  # type: ignore[import-not-found]

PLAN = json.loads(sys.argv[1])
CHECKPOINT_SECONDS = 10
SYNCHRONIZE_SECONDS = 15
# The longest wait for a replica's flush, for a pooler's console, and for the other proxies once one of them leads to the primary.
STRAGGLER_SECONDS = 2
POLL_SECONDS = 0.02
LOCAL = "host=/run/postgresql user=postgres dbname=postgres"
# The filling of a WAL segment: its time, its steps, and the bytes that are left for the writes until the shutdown.
FILL_SECONDS, FILL_STEP, FILL_MARGIN = 5, 256 << 10, 1 << 20
# The rest of the segment, and the lag of the slowest replica. Logical consumers would receive the filling as messages.
SEGMENT = """SELECT (setting::int8 - mod(pg_current_wal_insert_lsn() - '0/0', setting::int8))::int8,
  (SELECT coalesce(max(pg_current_wal_lsn() - write_lsn), 0)::int8 FROM pg_stat_replication WHERE state = 'streaming')
FROM pg_settings WHERE name = 'wal_segment_size' AND current_setting('archive_mode') <> 'off' AND current_setting('wal_level') = 'replica'"""
BEHIND = "SELECT application_name FROM pg_stat_replication WHERE state = 'streaming' AND application_name = ANY(%s) AND flush_lsn < %s::pg_lsn"


def secret(name: str) -> str:
    return Path("/muster/secrets", name).read_text().strip()


def start(work: Callable[..., Any], *arguments: Any) -> futures.Future[Any]:
    """Runs `work` in a thread that, unlike an executor's, cannot keep the process alive."""
    future: futures.Future[Any] = futures.Future()

    def run() -> None:
        try:
            future.set_result(work(*arguments))
        except (OSError, psycopg.Error) as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def results(started: Iterable[futures.Future[Any]], seconds: float) -> list[Any]:
    """The results of those that succeed in time."""
    return [future.result() for future in futures.wait(started, seconds).done if not future.exception()]


def connect(address: str, user: str, database: str) -> Any:
    host, port = address.rsplit(":", 1)
    return psycopg.connect(host=host, port=port, user=user, dbname=database, password=secret("probe"), autocommit=True,
                           prepare_threshold=None, connect_timeout=STRAGGLER_SECONDS)


def checkpoint() -> None:
    """Shortens the checkpoint of the shutdown, which clients wait for."""
    with psycopg.connect(LOCAL, autocommit=True) as db:
        db.execute("CHECKPOINT")


def fill_segment() -> None:
    """With archiving, the shutdown pads the WAL segment and sends that to each replica, which clients would wait for."""
    deadline, before = time.monotonic() + FILL_SECONDS, sys.maxsize
    with psycopg.connect(LOCAL, autocommit=True, options="-c synchronous_commit=local") as db:
        while time.monotonic() < deadline and (row := db.execute(SEGMENT).fetchone()):
            rest, lag = row
            if not FILL_MARGIN < rest <= before:
                return
            before = rest
            if lag > FILL_STEP:
                time.sleep(POLL_SECONDS)
            else:
                db.execute(f"SELECT pg_logical_emit_message(true, 'muster', repeat(' ', {FILL_STEP}))")


class Pooler:
    """Two connections to an admin console, because PAUSE blocks its own until all transactions have ended."""

    def __init__(self, address: str) -> None:
        self.pausing, self.resuming = (connect(address, "muster_admin", "pgbouncer") for _ in range(2))
        clients = self.resuming.cursor(row_factory=psycopg.rows.dict_row).execute("SHOW CLIENTS")
        self.has_timer = any(client.get("application_name") == "pause-timer" for client in clients)

    def pause(self) -> None:
        self.pausing.execute("PAUSE")

    def resume(self) -> None:
        self.resuming.execute("RESUME")


def patroni(method: str, path: str, body: str = "") -> str:
    login = base64.b64encode(f"muster:{secret('restapi')}".encode()).decode()
    request = urllib.request.Request(f"http://{PLAN['patroni']}{path}", body.encode() or None,
                                     {"Authorization": f"Basic {login}", "Content-Type": "application/json"}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as response:
        return str(response.read().decode())


def roles() -> dict[str, str]:
    return {member["name"]: member["role"] for member in json.loads(patroni("GET", "/cluster"))["members"]}


def lagging_replicas() -> list[str]:
    """The streaming members that do not flush the primary's current WAL in time."""
    members = list(roles())
    with psycopg.connect(LOCAL, autocommit=True) as db:
        position, deadline = db.execute("SELECT pg_current_wal_flush_lsn()").fetchone()[0], time.monotonic() + STRAGGLER_SECONDS
        while (behind := [name for (name,) in db.execute(BEHIND, (members, position))]) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
    return behind


def next_standby_count() -> int:
    """Patroni 4.1 fails in every cycle if it must go from one of two standbys to three of three. Two of two comes first."""
    with psycopg.connect(LOCAL, autocommit=True) as db:
        names = db.execute("SHOW synchronous_standby_names").fetchone()[0]
    return 2 if names.startswith("ANY 1 ") and "," in names else int(PLAN["standbys"])


@contextlib.contextmanager
def synchronous_candidate() -> Iterator[None]:
    """Patroni promotes only a synchronous standby, and cannot be told which replica to pick. So it picks all of them.

    If this process dies, converge/main.py resets the number at the next change of a role or of the settings.
    """
    if behind := lagging_replicas():
        sys.exit(f"commits would wait for {', '.join(behind)}, whose replication lags by over {STRAGGLER_SECONDS} s; "
                 "try again later, or switch over to a sync_standby")
    candidate, deadline = json.loads(PLAN["request"])["candidate"], time.monotonic() + SYNCHRONIZE_SECONDS
    try:
        while time.monotonic() < deadline:
            # Each request also starts a cycle.
            patroni("PATCH", "/config", json.dumps({"synchronous_node_count": next_standby_count()}))
            time.sleep(0.5)
            if roles().get(candidate) == "sync_standby":
                break
        yield
    finally:
        with contextlib.suppress(OSError):
            patroni("PATCH", "/config", json.dumps({"synchronous_node_count": None}))


def switch_over() -> tuple[bool, str]:
    """Whether Patroni reports success, and its response."""
    try:
        return True, patroni("POST", "/switchover", PLAN["request"])
    except urllib.error.HTTPError as error:
        return False, f"{error.code}: {error.read().decode()}"


def await_primary(address: str, keeps_connection: bool) -> None:
    """Returns once the server at this address has left recovery. A proxy chooses a server for each connection."""
    while True:
        with contextlib.suppress(psycopg.Error), connect(address, "muster_probe", "postgres") as db:
            while True:
                if not db.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
                    return
                if not keeps_connection:
                    break
                time.sleep(POLL_SECONDS)
        time.sleep(POLL_SECONDS if not keeps_connection else 1)


def await_path(switchover: futures.Future[Any], deadline: float) -> None:
    """Waits until the proxies lead to the new primary, or to the old one if the switchover has failed."""
    promotion = start(await_primary, PLAN["candidate"], True)
    futures.wait([promotion, switchover], deadline - time.monotonic(), futures.FIRST_COMPLETED)
    # PgBouncer fails its waiting clients if a login fails, and would keep a connection to a server in recovery.
    paths = [start(await_primary, proxy, False) for proxy in PLAN["proxies"]]
    futures.wait(paths, deadline - time.monotonic(), futures.FIRST_COMPLETED)
    futures.wait(paths, min(STRAGGLER_SECONDS, deadline - time.monotonic()))


def main() -> int:
    results([start(checkpoint)], CHECKPOINT_SECONDS)
    results([start(fill_segment)], FILL_SECONDS)
    reached = results([start(Pooler, address) for address in PLAN["poolers"]], STRAGGLER_SECONDS)
    poolers = [pooler for pooler in reached if pooler.has_timer]
    began = time.monotonic()
    deadline = began + PLAN["pause_seconds"]
    try:
        drained = results([start(pooler.pause) for pooler in poolers], PLAN["drain_seconds"])
        switchover = start(switch_over)
        if poolers:
            await_path(switchover, deadline)
    finally:
        results([start(pooler.resume) for pooler in poolers], STRAGGLER_SECONDS)
    paused = time.monotonic() - began
    succeeded, response = switchover.result() if not switchover.exception() else (False, str(switchover.exception()))
    print(f"{response}; {len(poolers)} of {len(PLAN['poolers'])} poolers paused for {paused:.2f} s, "
          f"{len(poolers) - len(drained)} with open transactions")
    return 0 if succeeded else 1


if __name__ == "__main__":
    with synchronous_candidate() if PLAN["standbys"] else contextlib.nullcontext():
        sys.exit(main())
