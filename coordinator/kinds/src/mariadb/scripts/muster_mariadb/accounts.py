"""Maintains the declared users and grants. All members wait for such statements, so only necessary ones are run."""
import hashlib
import json
import time

from . import config, databases, sessions
from .protocol import DRAIN_TIMEOUT, POLL_INTERVAL
from .sql import Connection, MissingTable, has_table, quoted, rows

EVERYWHERE = "*"
METRICS_USER = "muster_metrics"


def converge(db: Connection, wanted: config.Config) -> None:
    """Runs on the writer."""
    present = databases.create(db, wanted)
    grants = {(grant["user"], grant["on"]): grant["privileges"] for grant in wanted["grants"]}
    granted = recorded_grants(db, create=bool(grants))
    # Revoked first, because the user may have become the database's owner.
    for key in granted.keys() - grants.keys():
        revoke(db, *key)
        rows(db, "DELETE FROM muster.grants WHERE user=%s AND pattern=%s", key)
    for user in wanted["users"]:
        ensure_user(db, user, f"user-{user}")
    lock_removed(db, wanted["users"])
    if "monitor" in wanted:
        ensure_monitor(db, wanted["monitor"]["user"], wanted["monitor"]["reads_accounts"])
    ensure_metrics(db, wanted.get("metrics", False))
    for database in wanted["databases"]:
        pattern = database["name"].replace("_", "\\_")
        if database["name"] in present and not has_grant(db, database["owner"], pattern):
            rows(db, f"GRANT ALL PRIVILEGES ON {scope(pattern)} TO {account(database['owner'])}")
    for (user, pattern), privileges in grants.items():
        if granted.get((user, pattern)) != privileges:
            revoke(db, user, pattern)
            rows(db, f"GRANT {privileges} ON {scope(pattern)} TO {account(user)}")
            rows(db, "REPLACE INTO muster.grants VALUES (%s, %s, %s)", (user, pattern, privileges))


def converge_replica(db: Connection, users: list[str]) -> None:
    """Ends the sessions of removed users, once the writer has locked them."""
    deadline = time.monotonic() + DRAIN_TIMEOUT
    while not all(removed(db, users).values()) and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL)
    disconnect_removed(db, users)


def account(user: str) -> str:
    return f"{quoted(user)}@'%%'"


def scope(pattern: str) -> str:
    return "*.*" if pattern == EVERYWHERE else f"{quoted(pattern)}.*"


def password_hash(password: str) -> str:
    """The form that the server stores, so that no password reaches a log."""
    return "*" + hashlib.sha1(hashlib.sha1(password.encode()).digest()).hexdigest().upper()


def exists(db: Connection, user: str) -> bool:
    return bool(rows(db, "SELECT 1 FROM mysql.global_priv WHERE User=%s AND Host='%%'", (user,)))


def has_grant(db: Connection, user: str, pattern: str) -> bool:
    return bool(rows(db, "SELECT 1 FROM mysql.db WHERE User=%s AND Db=%s AND Host='%%'", (user, pattern)))


def has_privilege(db: Connection, user: str, privilege: str) -> bool:
    return bool(rows(db, "SELECT 1 FROM information_schema.user_privileges WHERE GRANTEE=%s AND PRIVILEGE_TYPE=%s", (f"'{user}'@'%'", privilege)))


def ensure_user(db: Connection, user: str, secret: str) -> None:
    """During a rotation, the user also keeps the password that its apps still have."""
    password = password_hash((config.SECRETS / secret).read_text().strip())
    retained = config.SECRETS / f"{secret}.retained"
    wanted = {password, password_hash(retained.read_text().strip())} if retained.exists() else {password}
    present = rows(db, "SELECT Priv FROM mysql.global_priv WHERE User=%s AND Host='%%'", (user,))
    if not present:
        rows(db, f"CREATE USER IF NOT EXISTS {account(user)} IDENTIFIED BY PASSWORD %s", (password,))
        return
    stored = json.loads(present[0][0])
    hashes = {method["authentication_string"] for method in [stored, *stored.get("auth_or", [])] if "authentication_string" in method}
    if hashes != wanted or stored.get("account_locked"):
        methods = " OR ".join(["mysql_native_password USING %s"] * len(wanted))
        rows(db, f"ALTER USER {account(user)} IDENTIFIED VIA {methods} ACCOUNT UNLOCK", (password, *(wanted - {password})))


def ensure_monitor(db: Connection, user: str, reads_accounts: bool) -> None:
    """The account of ProxySQL or MaxScale. The last grant proves that the earlier one was made."""
    ensure_user(db, user, "monitor")
    if not has_privilege(db, user, "SHOW DATABASES"):
        if reads_accounts:
            rows(db, f"GRANT SELECT ON mysql.* TO {account(user)}")
        rows(db, f"GRANT BINLOG MONITOR, SHOW DATABASES ON *.* TO {account(user)}")


def ensure_metrics(db: Connection, wanted: bool) -> None:
    """The account of the exporters, which can read no table."""
    if wanted:
        ensure_user(db, METRICS_USER, "metrics")
        if not has_privilege(db, METRICS_USER, "PROCESS"):
            rows(db, f"GRANT PROCESS, BINLOG MONITOR, SLAVE MONITOR ON *.* TO {account(METRICS_USER)} WITH MAX_USER_CONNECTIONS 5")
    elif exists(db, METRICS_USER):
        rows(db, f"DROP USER IF EXISTS {account(METRICS_USER)}")


def removed(db: Connection, users: list[str]) -> dict[str, bool]:
    """The users that are no longer declared, and whether each is locked."""
    try:
        names = {user for (user,) in rows(db, "SELECT user FROM muster.declared")} - set(users)
    except MissingTable:
        return {}
    found = rows(db, "SELECT User, JSON_VALUE(Priv, '$.account_locked') FROM mysql.global_priv WHERE Host='%%'")
    return {user: locked in ("1", "true") for user, locked in found if user in names}


def lock_removed(db: Connection, users: list[str]) -> None:
    """A removed user keeps its objects, but cannot log in."""
    if not has_table(db, "declared"):
        rows(db, "CREATE TABLE IF NOT EXISTS muster.declared (user VARCHAR(128) PRIMARY KEY) ENGINE=InnoDB")
    for user in users:
        rows(db, "INSERT IGNORE INTO muster.declared VALUES (%s)", (user,))
    for user, locked in removed(db, users).items():
        if not locked:
            rows(db, f"ALTER USER {account(user)} ACCOUNT LOCK")
    disconnect_removed(db, users)


def disconnect_removed(db: Connection, users: list[str]) -> None:
    names = removed(db, users)
    sessions.kill(db, lambda user, _: user in names)


def recorded_grants(db: Connection, create: bool) -> dict[tuple[str, str], str]:
    """What Muster has granted. Grants that were made by hand are never revoked."""
    if has_table(db, "grants"):
        return {(user, on): privileges for user, on, privileges in rows(db, "SELECT user, pattern, privileges FROM muster.grants")}
    if create:
        rows(db, "CREATE TABLE IF NOT EXISTS muster.grants (user VARCHAR(128), pattern VARCHAR(64), privileges TEXT NOT NULL, "
                 "PRIMARY KEY (user, pattern)) ENGINE=InnoDB COLLATE utf8mb4_bin")
    return {}


def revoke(db: Connection, user: str, pattern: str) -> None:
    everywhere = pattern == EVERYWHERE
    if exists(db, user) if everywhere else has_grant(db, user, pattern):
        rows(db, f"REVOKE {'PROCESS' if everywhere else 'ALL PRIVILEGES'} ON {scope(pattern)} FROM {account(user)}")
