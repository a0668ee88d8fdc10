"""Creates or removes the login that stands in for a user during a password rotation. Arguments: add|remove, user, login."""

import sys
from typing import Any

import psycopg  # type: ignore[import-not-found]
from psycopg import sql

# What a database's owner can set with ALTER DATABASE must not affect a superuser's session.
OPTIONS = "-c role=none -c search_path=pg_catalog -c default_transaction_read_only=off -c statement_timeout=0 -c lock_timeout=10s"


def connect(database: str) -> Any:
    return psycopg.connect("host=/run/postgresql user=postgres connect_timeout=5", dbname=database, autocommit=True, options=OPTIONS)


def run(db: Any, statement: str, *names: str) -> None:
    db.execute(sql.SQL(statement).format(*map(sql.Identifier, names)))


def oid(db: Any, role: str) -> int | None:
    row = db.execute("SELECT oid FROM pg_roles WHERE rolname = %s::name", (role,)).fetchone()
    return int(row[0]) if row else None


def add(db: Any, user: str, login: str) -> None:
    membership = "SELECT FROM pg_auth_members WHERE roleid = %s AND member = %s"
    if db.execute(membership, (oid(db, user), oid(db, login))).rowcount == 0:
        # A user with `createrole` may have created a role of this name, and must not gain the rights of `user`.
        remove(db, user, login)
    with db.transaction():
        if oid(db, login) is None:
            run(db, "CREATE ROLE {} IN ROLE {}", login, user)
        roles = {"user": oid(db, user), "login": oid(db, login)}
        # A SCRAM verifier does not depend on the role's name.
        db.execute(
            """UPDATE pg_authid SET (rolcanlogin, rolpassword, rolreplication, rolconnlimit) =
                 (SELECT rolcanlogin, rolpassword, rolreplication, rolconnlimit FROM pg_authid WHERE oid = %(user)s)
               WHERE oid = %(login)s""",
            roles,
        )
        db.execute("DELETE FROM pg_db_role_setting WHERE setrole = %(login)s", roles)
        db.execute("INSERT INTO pg_db_role_setting SELECT setdatabase, %(login)s, setconfig FROM pg_db_role_setting WHERE setrole = %(user)s", roles)
        # The login's sessions then have the user's attributes, and the user owns what they create.
        if not any(setting.startswith("role=") for setting in general_settings(db, roles["user"])):
            run(db, "ALTER ROLE {} SET role = {}", login, user)


def general_settings(db: Any, role: int | None) -> list[str]:
    query = "SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setrole = %s AND setdatabase = 0"
    return [setting for (setting,) in db.execute(query, (role,))]


def remove(db: Any, user: str, login: str) -> None:
    role = oid(db, login)
    if role is None:
        return
    run(db, "ALTER ROLE {} NOLOGIN", login)
    db.execute("SELECT pg_terminate_backend(pid, 2000) FROM pg_stat_activity WHERE usesysid = %s", (role,))
    is_ours = db.execute("SELECT FROM pg_auth_members WHERE roleid = %s AND member = %s", (oid(db, user), role)).rowcount > 0
    if is_ours:
        # Sessions own what they create after SET ROLE NONE.
        used = "SELECT datname FROM pg_database WHERE datname = 'postgres' OR oid IN (SELECT dbid FROM pg_shdepend WHERE refobjid = %s)"
        for (database,) in db.execute(used, (role,)).fetchall():
            with connect(database) as inside:
                run(inside, "REASSIGN OWNED BY {0} TO {1}; DROP OWNED BY {0}", login, user)
    run(db, "DROP ROLE {}", login)


if __name__ == "__main__":
    with connect("postgres") as primary:
        {"add": add, "remove": remove}[sys.argv[1]](primary, *sys.argv[2:])
