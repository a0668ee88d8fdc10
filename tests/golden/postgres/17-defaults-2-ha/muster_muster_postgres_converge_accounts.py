"""Logins and passwords: those of Patroni, of the health checks, of the exporter, and of the declared users."""

import time

from ..server import secret
from .common import Connection, Entry, has_role, run, sql

# The stored comment by which a user is recognized after it has been removed from the spec.
DECLARED = "declared in the platform's file"
# The roles that Patroni creates, with the names of their secrets.
PATRONI_ROLES = {"postgres": "superuser", "muster_replication": "replication", "muster_rewind": "rewind"}
# The longest wait for a change to arrive from the primary.
REPLICATION_SECONDS = 8.0
PROBE_OBJECTS = (
    "CREATE SCHEMA IF NOT EXISTS muster",
    "CREATE TABLE IF NOT EXISTS muster.heartbeat (id int PRIMARY KEY, beats bigint NOT NULL, at timestamptz NOT NULL)",
    """CREATE OR REPLACE FUNCTION muster.beat() RETURNS bigint LANGUAGE sql SECURITY DEFINER
       SET search_path = pg_catalog, muster, pg_temp AS $$
         INSERT INTO muster.heartbeat AS h VALUES (1, 1, now())
         ON CONFLICT (id) DO UPDATE SET beats = h.beats + 1, at = now() RETURNING beats $$""",
    "REVOKE ALL ON FUNCTION muster.beat() FROM PUBLIC",
    "GRANT USAGE ON SCHEMA muster TO muster_probe",
    "GRANT EXECUTE ON FUNCTION muster.beat() TO muster_probe",
    "CREATE TABLE IF NOT EXISTS muster.declared (id text NOT NULL, problems text NOT NULL)",
    "GRANT SELECT ON muster.declared TO muster_probe",
)


def converge(db: Connection, wanted: Entry) -> None:
    for role, name in PATRONI_ROLES.items():
        if has_role(db, role):
            set_password(db, role, name)
    with db.transaction():
        # Without a synchronous standby, each health check leaves a session that hangs.
        login(db, "muster_probe", "probe", "CONNECTION LIMIT 8")
        for statement in PROBE_OBJECTS:
            db.execute(statement)
    if wanted.get("metrics"):
        login(db, "muster_metrics", "metrics", "CONNECTION LIMIT 5")
        db.execute("GRANT pg_monitor TO muster_metrics")
    elif has_role(db, "muster_metrics"):
        disable(db, "muster_metrics")
    for user in wanted["users"]:
        login(db, user, f"user-{user}")
        db.execute(sql.SQL("COMMENT ON ROLE {} IS {}").format(sql.Identifier(user), DECLARED))
    for user, can_log_in in removed(db, wanted["users"]).items():
        if can_log_in:
            disable(db, user)
    end_sessions(db, wanted["users"])


def login(db: Connection, role: str, secret_name: str, options: str = "") -> None:
    if not has_role(db, role):
        run(db, "CREATE ROLE {} LOGIN", role)
    set_password(db, role, secret_name, f"LOGIN NOSUPERUSER {options}")


def set_password(db: Connection, role: str, secret_name: str, options: str = "") -> None:
    """Sends only the verifier, so that the password cannot reach the server's log."""
    verifier = db.pgconn.encrypt_password(secret(secret_name).encode(), role.encode(), b"scram-sha-256").decode()
    db.execute(sql.SQL("ALTER ROLE {} PASSWORD {} " + options).format(sql.Identifier(role), verifier))


def disable(db: Connection, role: str) -> None:
    """The role keeps its objects."""
    run(db, "ALTER ROLE {} NOLOGIN PASSWORD NULL", role)


def removed(db: Connection, users: list[str]) -> dict[str, bool]:
    """The users that the spec no longer has, and whether each can still log in."""
    query = "SELECT rolname, rolcanlogin FROM pg_roles WHERE shobj_description(oid, 'pg_authid') = %s AND rolname <> ALL(%s)"
    return dict(db.execute(query, (DECLARED, users)).fetchall())


def end_sessions(db: Connection, users: list[str]) -> None:
    """Disconnects the removed users from this member, once they cannot reconnect."""
    deadline = time.monotonic() + REPLICATION_SECONDS
    while any((found := removed(db, users)).values()) and time.monotonic() < deadline:
        time.sleep(0.3)
    for user in found:
        db.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", (user,))
