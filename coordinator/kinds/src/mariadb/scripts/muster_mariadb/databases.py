"""Creates the declared databases, and finds objects that differ from the spec."""
from typing import Any

from .config import Config
from .sql import Connection, quoted, rows

NAMES_MAX = 5
# The flags of a sequence in InnoDB's dictionary.
SEQUENCE = 0x3000


def collation(db: Connection, database: dict[str, str]) -> str | None:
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


def collations(db: Connection) -> dict[str, str]:
    return dict(rows(db, "SELECT schema_name, default_collation_name FROM information_schema.schemata"))


def create(db: Connection, config: Config) -> set[str]:
    """Returns the names of all databases. One with an unknown collation is not created."""
    present = set(collations(db))
    for database in config["databases"]:
        if database["name"] not in present and (name := collation(db, database)):
            rows(db, f"CREATE DATABASE IF NOT EXISTS {quoted(database['name'])} COLLATE %s", (name,))
            present.add(database["name"])
    return present


def differences(db: Connection, config: Config) -> dict[str, list[Any]]:
    """Declared databases that cannot be created, and existing ones with another collation, which are never altered."""
    present = collations(db)
    wanted = [(database, collation(db, database)) for database in config["databases"]]
    unknown = [[one["name"], one.get("collation") or one["charset"]] for one, name in wanted if name is None]
    differ = [[one["name"], present[one["name"]], name] for one, name in wanted if name and present.get(one["name"], name) != name]
    return {"unknown_collations": unknown[:NAMES_MAX], "other_collations": differ[:NAMES_MAX]}


def keyless(db: Connection) -> list[str]:
    """Tables for which InnoDB had to generate a hidden key."""
    found = rows(db, "SELECT DISTINCT REPLACE(SUBSTRING_INDEX(t.name, '#P#', 1), '/', '.') FROM information_schema.innodb_sys_indexes i "
                     "JOIN information_schema.innodb_sys_tables t USING (table_id) WHERE i.name='GEN_CLUST_INDEX' "
                     "AND t.flag & %s <> %s AND t.name NOT LIKE 'mysql/%%' AND t.name NOT LIKE '%%/#sql%%' ORDER BY 1 LIMIT %s",
                 (SEQUENCE, SEQUENCE, NAMES_MAX))
    return [name for (name,) in found]
