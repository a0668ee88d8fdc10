"""Creates databases with their collation, maintains declared grants, and finds what differs from the spec."""
from typing import Any

from image import base, has_table, quoted, rows

EVERYWHERE = "*"
NAMES_MAX = 5
# The flags of a sequence in InnoDB's dictionary.
SEQUENCE = 0x3000
create_users_and_owners = base.bring_about


def collation(db: Any, database: dict[str, str]) -> str | None:
    """The collation that a declared database should have, or None if the server has no such collation."""
    if "collation" in database:
        found = rows(db, "SELECT full_collation_name FROM information_schema.collation_character_set_applicability "
                         "WHERE full_collation_name=%s", (database["collation"],))
    elif "charset" in database:
        found = rows(db, "SELECT IF(character_set_name=@@global.character_set_server, @@global.collation_server, default_collate_name) "
                         "FROM information_schema.character_sets WHERE character_set_name=%s", (database["charset"],))
    else:
        found = rows(db, "SELECT @@global.collation_server")
    return str(found[0][0]) if found else None


def collations(db: Any) -> dict[str, str]:
    return dict(rows(db, "SELECT schema_name, default_collation_name FROM information_schema.schemata"))


def scope(pattern: str) -> str:
    return "*.*" if pattern == EVERYWHERE else f"{quoted(pattern)}.*"


def revoke(db: Any, user: str, pattern: str) -> None:
    if pattern == EVERYWHERE:
        present = rows(db, "SELECT 1 FROM mysql.global_priv WHERE User=%s AND Host='%%'", (user,))
    else:
        present = rows(db, "SELECT 1 FROM mysql.db WHERE User=%s AND Db=%s AND Host='%%'", (user, pattern))
    if present:
        privileges = "PROCESS" if pattern == EVERYWHERE else "ALL PRIVILEGES"
        rows(db, f"REVOKE {privileges} ON {scope(pattern)} FROM {quoted(user)}@'%%'")


def converge(db: Any, config: dict[str, Any]) -> None:
    """`muster.grants` lists what Muster granted, so that grants made by hand are never revoked."""
    present = set(collations(db))
    for database in config["databases"]:
        if database["name"] not in present and (name := collation(db, database)):
            rows(db, f"CREATE DATABASE IF NOT EXISTS {quoted(database['name'])} COLLATE %s", (name,))
            present.add(database["name"])
    wanted = {(grant["user"], grant["on"]): grant["privileges"] for grant in config["grants"]}
    granted = {}
    if has_table(db, "grants"):
        granted = {(user, on): privileges for user, on, privileges in rows(db, "SELECT user, pattern, privileges FROM muster.grants")}
    elif wanted:
        rows(db, "CREATE TABLE IF NOT EXISTS muster.grants (user VARCHAR(128), pattern VARCHAR(64), privileges TEXT NOT NULL, "
                 "PRIMARY KEY (user, pattern)) ENGINE=InnoDB COLLATE utf8mb4_bin")
    for key in granted.keys() - wanted.keys():
        revoke(db, *key)
        rows(db, "DELETE FROM muster.grants WHERE user=%s AND pattern=%s", key)
    create_users_and_owners(db, {**config, "databases": [one for one in config["databases"] if one["name"] in present]})
    for (user, pattern), privileges in wanted.items():
        if granted.get((user, pattern)) != privileges:
            revoke(db, user, pattern)
            rows(db, f"GRANT {privileges} ON {scope(pattern)} TO {quoted(user)}@'%%'")
            rows(db, "REPLACE INTO muster.grants VALUES (%s, %s, %s)", (user, pattern, privileges))


def differences(db: Any, config: dict[str, Any]) -> dict[str, list[Any]]:
    """Declared databases that cannot be created, and existing ones with another collation, which are never altered."""
    present = collations(db)
    wanted = [(database, collation(db, database)) for database in config["databases"]]
    unknown = [[one["name"], one.get("collation") or one["charset"]] for one, name in wanted if name is None]
    differ = [[one["name"], present[one["name"]], name] for one, name in wanted if name and present.get(one["name"], name) != name]
    return {"unknown_collations": unknown[:NAMES_MAX], "other_collations": differ[:NAMES_MAX]}


def keyless(db: Any) -> list[str]:
    """Tables for which InnoDB had to generate a hidden key."""
    found = rows(db, "SELECT DISTINCT REPLACE(SUBSTRING_INDEX(t.name, '#P#', 1), '/', '.') FROM information_schema.innodb_sys_indexes i "
                     "JOIN information_schema.innodb_sys_tables t USING (table_id) WHERE i.name='GEN_CLUST_INDEX' "
                     "AND t.flag & %s <> %s AND t.name NOT LIKE 'mysql/%%' AND t.name NOT LIKE '%%/#sql%%' ORDER BY 1 LIMIT %s",
                 (SEQUENCE, SEQUENCE, NAMES_MAX))
    return [name for (name,) in found]


base.bring_about = converge
