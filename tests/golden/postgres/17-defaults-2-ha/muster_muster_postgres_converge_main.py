"""Makes the primary match /muster/converge.json, and records the result in the table muster.declared.

Patroni runs it as a callback (arguments: event, role, scope), and the agent when the file has changed. It is idempotent.
What the server refuses is recorded and does not fail the run, unless the argument is --strict: the agent repeats a failed
run, and password rotations wait for it.
"""

import json
import sys
import time

from .. import server
from . import accounts, databases, extensions, roles
from .common import Connection, Entry, Problems, Refused, connect, psycopg, value

# A callback runs only once, possibly before the promotion has finished.
CALLBACK_ATTEMPTS = 60


def complete(parameters: Entry) -> None:
    """Adjusts the parameters that members without this script must keep unchanged."""
    if parameters.get("wal_receiver_timeout") == "5s":
        # The monitor sets it by role, and this value would override that.
        del parameters["wal_receiver_timeout"]
    if "cron.database_name" in parameters:
        # Parallel queries must leave a worker for each job, and for the launchers of pg_cron and of logical replication.
        spare = int(parameters.get("max_worker_processes", 8)) - int(parameters.get("cron.max_running_jobs", 4)) - 2
        parameters.setdefault("max_parallel_workers", max(0, spare))


def store_settings(wanted: Entry) -> None:
    """Replaces Patroni's dynamic settings, except for an operator's pause."""
    present = server.get(f"{server.PATRONI}/config", timeout=5)
    if "pause" in present:
        wanted = {**wanted, "pause": present["pause"]}
    if present != wanted:
        server.send("PUT", "/config", wanted, timeout=10)


def contents(db: Connection, wanted: Entry, problems: Problems) -> bool:
    """The databases and what is in them. Returns whether the result is final."""
    for entry in wanted["databases"]:
        with problems.step(f"database {entry['name']}"):
            databases.create(db, entry)
            databases.share(db, entry)
    known = len(problems.permanent)
    for entry in wanted.get("extensions", []):
        subject = f"extension {entry['name']} in database {entry['database']}"
        with problems.step(subject), databases.enter(db, entry["database"]) as inside:
            extensions.create(inside, entry["name"])
    parameters = wanted["settings"]["postgresql"]["parameters"]
    loaded = value(db, "SHOW shared_preload_libraries")
    if len(problems.permanent) > known and parameters.get("shared_preload_libraries", loaded) != loaded:
        # The extension may need the pending restart, after which Patroni runs this script again.
        return False
    # Patroni drops an unknown parameter with only a line in its log.
    for name in parameters:
        with problems.step(f"parameter {name}"):
            if "." not in name and value(db, "SELECT current_setting(%s, true)", name) is None:
                raise Refused("the server has no such parameter")
    return True


def converge(called_back: bool) -> list[str]:
    """Returns what the server refused."""
    with open("/muster/converge.json") as file:
        wanted = json.load(file)
    complete(wanted["settings"]["postgresql"]["parameters"])
    try:
        db = connect()
    except psycopg.OperationalError:
        # A parameter may keep every server from starting, and then there is no primary to take it back.
        if not called_back and server.get(f"{server.PATRONI}/patroni", timeout=5).get("cluster_unlocked"):
            store_settings(wanted["settings"])
        raise
    with db:
        if value(db, "SELECT pg_is_in_recovery()"):
            if called_back:
                raise RuntimeError("not promoted yet")
            accounts.end_sessions(db, wanted["users"])
            return []
        db.execute("SELECT pg_advisory_lock(7237128)")
        problems = Problems()
        accounts.converge(db, wanted)
        roles.converge(db, wanted["users"], wanted["roles"], problems)
        with problems.step("extensions"):
            for parameter, setting in extensions.trust(db, wanted["trusted"]).items():
                wanted["settings"]["postgresql"]["parameters"].setdefault(parameter, setting)
        try:
            store_settings(wanted["settings"])
        except OSError as error:
            problems.transient = error
        is_final = contents(db, wanted, problems)
        if problems.transient:
            raise problems.transient
        if not is_final:
            return problems.permanent
        with db.transaction():
            db.execute("DELETE FROM muster.declared")
            db.execute("INSERT INTO muster.declared VALUES (%s, %s)", (wanted["id"], "; ".join(problems.permanent)[:600]))
        return problems.permanent


def main() -> int:
    extensions.prepare()
    called_back = len(sys.argv) > 2
    if called_back and sys.argv[2] not in ("primary", "master"):
        return 0
    for _ in range(CALLBACK_ATTEMPTS if called_back else 3):
        try:
            refused = converge(called_back)
        except (psycopg.Error, OSError, RuntimeError, ValueError) as error:  # the server may be starting or stopping
            print(f"converge: {error}", file=sys.stderr, flush=True)
            time.sleep(1)
            continue
        for line in refused:
            print(f"converge: {line}", file=sys.stderr, flush=True)
        return 1 if refused and sys.argv[1:] == ["--strict"] else 0
    return 1
