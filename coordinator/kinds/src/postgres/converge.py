"""Makes the leader have what /muster/converge.json says: dynamic settings, users, databases, the write-path probe.

Runs as a callback of Patroni (arguments: event, role, scope) whenever this member becomes the leader or starts, and
by the agent (no arguments) when the file changed. Does nothing on a replica; doing it twice changes nothing.
"""
import base64
import json
import sys
import time
import urllib.request

import psycopg
from psycopg import sql

SOCKET = "host=/run/postgresql user=postgres connect_timeout=5"
REST = "http://127.0.0.1:8008"
TRIES = 60
FOLLOWS = 8.0  # seconds until a change of the leader is here
# The comment of users that the file names, so that one that it names no more is known.
DECLARED = "declared in the platform's file"
# Made by Patroni when it makes the database; their passwords are the platform's all the same.
OWN = {"postgres": "superuser", "muster_replication": "replication", "muster_rewind": "rewind"}


def secret(name):
    with open(f"/muster/secrets/{name}") as file:
        return file.read().strip()


def connect(database="postgres"):
    # Never waits for a standby: it must also finish while there is none yet. Nor may a parameter of the file keep it from taking
    # that parameter back. It is given up after 30 s: whoever waits for a lock then must have gone, or their connections add up.
    own = "-c synchronous_commit=local -c default_transaction_read_only=off -c statement_timeout=0 -c lock_timeout=20s"
    own += " -c session_preload_libraries= -c local_preload_libraries="
    return psycopg.connect(f"{SOCKET} dbname={database}", autocommit=True, options=own)


def exists(db, table, column, name):
    query = sql.SQL("SELECT 1 FROM {} WHERE {} = %s").format(sql.Identifier(table), sql.Identifier(column))
    return db.execute(query, (name,)).fetchone() is not None


def user(db, name, password, extra=sql.SQL("")):
    role = sql.Identifier(name)
    if not exists(db, "pg_roles", "rolname", name):
        db.execute(sql.SQL("CREATE ROLE {} LOGIN").format(role))
    db.execute(sql.SQL("ALTER ROLE {} LOGIN NOSUPERUSER PASSWORD {} {}").format(role, hashed(db, name, password), extra))


def hashed(db, name, password):
    """As the server stores it, so that the password itself never reaches its log."""
    return sql.Literal(db.pgconn.encrypt_password(password.encode(), name.encode(), b"scram-sha-256").decode())


def own_passwords(db):
    for role, what in OWN.items():
        if exists(db, "pg_roles", "rolname", role):
            new = hashed(db, role, secret(what))
            db.execute(sql.SQL("ALTER ROLE {} PASSWORD {}").format(sql.Identifier(role), new))


def dismiss(db, users):
    """Who left the file keeps what it owns, and gets in no more."""
    for name in users:
        db.execute(sql.SQL("COMMENT ON ROLE {} IS {}").format(sql.Identifier(name), sql.Literal(DECLARED)))
    for name, enters in left(db, users).items():
        if enters:
            db.execute(sql.SQL("ALTER ROLE {} NOLOGIN PASSWORD NULL").format(sql.Identifier(name)))
    cut_off(db, users)


def left(db, users):
    """Users whom the file named once and names no more, and whether each may still log in."""
    query = "SELECT rolname, rolcanlogin FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = %s AND rolname <> ALL(%s)"
    return dict(db.execute(query, (DECLARED, users)).fetchall())


def cut_off(db, users):
    """Ends their sessions on this member: who may not log in any more stays in."""
    for name in left(db, users):
        db.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", (name,))


def follow(db, users):
    """Another member leads. Once it has shut those out who left the file, their sessions here end, too."""
    until = time.monotonic() + FOLLOWS
    while any(left(db, users).values()) and time.monotonic() < until:
        time.sleep(0.3)
    cut_off(db, users)


def database(db, name, owner):
    if not exists(db, "pg_database", "datname", name):
        db.execute(sql.SQL("CREATE DATABASE {} OWNER {}").format(sql.Identifier(name), sql.Identifier(owner)))
    else:
        db.execute(sql.SQL("ALTER DATABASE {} OWNER TO {}").format(sql.Identifier(name), sql.Identifier(owner)))


def probe(db):
    # Few connections: while no standby confirms, each probe leaves one behind that hangs.
    user(db, "muster_probe", secret("probe"), sql.SQL("CONNECTION LIMIT 4"))
    db.execute("CREATE SCHEMA IF NOT EXISTS muster")
    db.execute("CREATE TABLE IF NOT EXISTS muster.heartbeat (id int PRIMARY KEY, beats bigint NOT NULL, at timestamptz NOT NULL)")
    db.execute(
        """CREATE OR REPLACE FUNCTION muster.beat() RETURNS bigint LANGUAGE sql SECURITY DEFINER
           SET search_path = pg_catalog, muster, pg_temp AS $$
             INSERT INTO muster.heartbeat AS h VALUES (1, 1, now())
             ON CONFLICT (id) DO UPDATE SET beats = h.beats + 1, at = now() RETURNING beats $$"""
    )
    db.execute("REVOKE ALL ON FUNCTION muster.beat() FROM PUBLIC")
    db.execute("GRANT USAGE ON SCHEMA muster TO muster_probe")
    db.execute("GRANT EXECUTE ON FUNCTION muster.beat() TO muster_probe")


def metrics(db, wanted):
    """The login of the exporters; while there are none, nobody's."""
    if wanted:
        user(db, "muster_metrics", secret("metrics"), sql.SQL("CONNECTION LIMIT 5"))
        db.execute("GRANT pg_monitor TO muster_metrics")
    elif exists(db, "pg_roles", "rolname", "muster_metrics"):
        db.execute("ALTER ROLE muster_metrics NOLOGIN PASSWORD NULL")


def extension(name, database_name):
    with connect(database_name) as db:
        db.execute(sql.SQL("CREATE EXTENSION IF NOT EXISTS {} CASCADE").format(sql.Identifier(name)))


def told(path):
    with urllib.request.urlopen(REST + path, timeout=5) as answer:
        return json.load(answer)


def settings(wanted):
    """The dynamic settings, as a whole; only an operator's pause is left as it is."""
    present = told("/config")
    if "pause" in present:
        wanted = dict(wanted, pause=present["pause"])
    if present == wanted:
        return
    login = base64.b64encode(f"muster:{secret('restapi')}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    put = urllib.request.Request(f"{REST}/config", json.dumps(wanted).encode(), headers, method="PUT")
    urllib.request.urlopen(put, timeout=10).close()


def converge(wait):
    with open("/muster/converge.json") as file:
        wanted = json.load(file)
    try:
        db = connect()
    except psycopg.OperationalError:
        # A parameter may keep every server from starting: then there is no leader that could take it back.
        if not wait and told("/patroni").get("cluster_unlocked"):
            settings(wanted["settings"])
        raise
    with db:
        if db.execute("SELECT pg_is_in_recovery()").fetchone()[0]:
            if wait:
                raise RuntimeError("not promoted yet")
            return follow(db, wanted["users"])
        db.execute("SELECT pg_advisory_lock(7237128)")
        own_passwords(db)
        probe(db)
        metrics(db, wanted.get("metrics", False))
        for name in wanted["users"]:
            user(db, name, secret(f"user-{name}"))
        dismiss(db, wanted["users"])
        for entry in wanted["databases"]:
            database(db, entry["name"], entry["owner"])
    settings(wanted["settings"])
    # Last: one that cannot be made must not keep back anything else.
    for entry in wanted.get("extensions", []):
        extension(entry["name"], entry["database"])


def main():
    called_back = len(sys.argv) > 2
    if called_back and sys.argv[2] not in ("primary", "master"):
        return
    for left in reversed(range(TRIES if called_back else 3)):
        try:
            return converge(wait=called_back)
        except Exception as error:  # the server may be starting, or be stopped again: tried until it is settled
            print(f"converge: {error}", file=sys.stderr, flush=True)
            if left == 0:
                sys.exit(1)
            time.sleep(1)


main()
