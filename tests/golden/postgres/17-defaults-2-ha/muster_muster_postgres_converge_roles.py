"""Attributes and memberships of the declared users.

The table muster.granted records what the spec has granted. Only that is revoked again, so that grants made with SQL stay.
"""

from .common import Connection, Entry, Problems, Refused, has_role, run, sql, value

# Attributes are recorded in upper case, which no role name of a spec has.
ATTRIBUTES = ("BYPASSRLS", "CREATEDB", "CREATEROLE", "REPLICATION")


def converge(db: Connection, users: list[str], roles: dict[str, Entry], problems: Problems) -> None:
    db.execute("CREATE TABLE IF NOT EXISTS muster.granted (grantee text, what text, PRIMARY KEY (grantee, what))")
    wanted = {(name, what) for name in users for what in grants(db, roles.get(name, {}))}
    for name, what in sorted(set(db.execute("SELECT grantee, what FROM muster.granted")) - wanted):
        with problems.step(f"user {name}"), db.transaction():
            if has_role(db, name):
                revoke(db, name, what)
            db.execute("DELETE FROM muster.granted WHERE grantee = %s AND what = %s", (name, what))
    for name, what in sorted(wanted):
        with problems.step(f"user {name}"), db.transaction():
            grant(db, name, what)
            db.execute("INSERT INTO muster.granted VALUES (%s, %s) ON CONFLICT DO NOTHING", (name, what))
    with problems.step("users"):
        revoke_administration(db, users)


def grants(db: Connection, role: Entry) -> list[str]:
    found = [attribute for attribute in ATTRIBUTES if role.get(attribute.lower())]
    if role.get("replication") and db.info.server_version >= 160000:
        found.append("pg_create_subscription")
    return [*found, *role.get("roles", [])]


def grant(db: Connection, name: str, what: str) -> None:
    if what == "CREATEROLE":
        if db.info.server_version < 160000:
            raise Refused("`createrole` needs PostgreSQL 16 or later; before, it lets a user become a superuser")
        # Otherwise the user could neither SET ROLE to a role that it created nor give it an object.
        run(db, "ALTER ROLE {} SET createrole_self_grant = 'set, inherit'", name)
    if what == "REPLICATION":
        # The server's short timeout is for standbys, and would drop a busy subscriber.
        run(db, "ALTER ROLE {} SET wal_sender_timeout = '60s'", name)
    if what in ATTRIBUTES:
        run(db, "ALTER ROLE {} " + what, name)
        return
    if not what.startswith("pg_"):
        group(db, what)
    run(db, "GRANT {} TO {}", what, name)


def revoke(db: Connection, name: str, what: str) -> None:
    if what == "CREATEROLE":
        run(db, "ALTER ROLE {} RESET createrole_self_grant", name)
    if what == "REPLICATION":
        run(db, "ALTER ROLE {} RESET wal_sender_timeout", name)
    if what in ATTRIBUTES:
        run(db, "ALTER ROLE {} NO" + what, name)
    elif has_role(db, what):
        run(db, "REVOKE {} FROM {}", what, name)


def group(db: Connection, name: str) -> None:
    """Creates a role that cannot log in, unless one of that name exists."""
    is_superuser = value(db, "SELECT rolsuper FROM pg_roles WHERE rolname = %s", name)
    if is_superuser is None:
        run(db, "CREATE ROLE {} NOLOGIN", name)
    elif is_superuser:
        raise Refused(f"role {name} is a superuser")
    elif name.startswith("muster_"):
        # A user with `createrole` may have created it, with a password.
        run(db, "ALTER ROLE {} NOLOGIN PASSWORD NULL", name)


def revoke_administration(db: Connection, users: list[str]) -> None:
    """A user with `createrole` administers the roles that it created, until Muster manages one of that name."""
    if db.info.server_version < 160000:
        return
    query = """SELECT r.rolname, m.rolname, g.rolname FROM pg_auth_members a
               JOIN pg_roles r ON r.oid = a.roleid JOIN pg_roles m ON m.oid = a.member JOIN pg_roles g ON g.oid = a.grantor
               WHERE a.admin_option AND NOT m.rolsuper AND (r.rolname = ANY(%s) OR starts_with(r.rolname, 'muster_'))"""
    for names in db.execute(query, (users,)).fetchall():
        db.execute(sql.SQL("REVOKE {} FROM {} GRANTED BY {} CASCADE").format(*map(sql.Identifier, names)))
