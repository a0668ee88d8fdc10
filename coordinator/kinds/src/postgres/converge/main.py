"""Makes the primary match /muster/converge.json, and records the result in the table muster.declared.

Patroni runs it as a callback (arguments: event, role, scope), and the agent when the file has changed. It is idempotent.
What the server refuses is recorded and does not fail the run, unless the argument is --strict: the agent repeats a failed
run, and password rotations wait for it. `converge_base` is this script of `defaults: 1`, without its last line.
"""

import json
import sys
import time

import converge_databases as databases
import converge_extensions as extensions
import converge_roles as roles
from converge_common import (
    Connection,
    Entry,
    Problems,
    Refused,
    base,
    connect,
    psycopg,
    value,
)


def accounts(db: Connection, wanted: Entry, problems: Problems) -> None:
    base.own_passwords(db)
    with db.transaction():
        base.probe(db)
        db.execute("ALTER ROLE muster_probe CONNECTION LIMIT 8")
        db.execute("CREATE TABLE IF NOT EXISTS muster.declared (id text NOT NULL, problems text NOT NULL)")
        db.execute("GRANT SELECT ON muster.declared TO muster_probe")
    base.metrics(db, wanted.get("metrics", False))
    for name in wanted["users"]:
        base.user(db, name, base.secret(f"user-{name}"))
    base.dismiss(db, wanted["users"])
    roles.converge(db, wanted["users"], wanted["roles"], problems)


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
    try:
        db = connect()
    except psycopg.OperationalError:
        # A parameter may keep every server from starting, and then there is no primary to take it back.
        if not called_back and base.told("/patroni").get("cluster_unlocked"):
            base.settings(wanted["settings"])
        raise
    with db:
        if value(db, "SELECT pg_is_in_recovery()"):
            if called_back:
                raise RuntimeError("not promoted yet")
            base.follow(db, wanted["users"])
            return []
        db.execute("SELECT pg_advisory_lock(7237128)")
        problems = Problems()
        accounts(db, wanted, problems)
        with problems.step("extensions"):
            for parameter, setting in extensions.trust(db, wanted["trusted"]).items():
                wanted["settings"]["postgresql"]["parameters"].setdefault(parameter, setting)
        try:
            base.settings(wanted["settings"])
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
    for _ in range(base.TRIES if called_back else 3):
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


sys.exit(main())
