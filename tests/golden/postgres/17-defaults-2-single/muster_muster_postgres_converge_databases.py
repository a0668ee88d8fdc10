"""The declared databases: their locales, and the privileges of their readers and writers."""

from .common import Connection, Entry, Refused, connect, run, sql, value

# What a database's readers and writers get on schemas, tables and sequences.
PRIVILEGES = {
    "read": {"SCHEMAS": "USAGE", "TABLES": "SELECT", "SEQUENCES": "SELECT"},
    "write": {"SCHEMAS": "USAGE", "TABLES": "SELECT, INSERT, UPDATE, DELETE", "SEQUENCES": "USAGE, SELECT, UPDATE"},
}

# The schemas, tables and sequences that a role may grant privileges on. Those of extensions keep their own.
OBJECTS = """
    SELECT 'SCHEMAS', 'SCHEMA ' || quote_ident(nspname) FROM pg_namespace
    WHERE pg_has_role(%(owner)s, nspowner, 'USAGE') AND NOT starts_with(nspname, 'pg_')
    UNION ALL
    SELECT CASE relkind WHEN 'S' THEN 'SEQUENCES' ELSE 'TABLES' END, 'TABLE ' || oid::regclass FROM pg_class
    WHERE pg_has_role(%(owner)s, relowner, 'USAGE') AND relkind IN ('r', 'p', 'v', 'm', 'f', 'S') AND relpersistence <> 't'
"""


def create(db: Connection, entry: Entry) -> None:
    """Creates a database, or checks that the existing one has the declared locale."""
    name, locale, icu = entry["name"], entry.get("locale"), entry.get("icu_locale")
    if not value(db, "SELECT true FROM pg_database WHERE datname = %s", name):
        statement = sql.SQL("CREATE DATABASE {} OWNER {}").format(sql.Identifier(name), sql.Identifier(entry["owner"]))
        if locale or icu:
            statement += sql.SQL(" TEMPLATE template0 ENCODING 'UTF8'")
        if locale:
            statement += sql.SQL(" LOCALE {}").format(locale)
        if icu:
            statement += sql.SQL(" LOCALE_PROVIDER icu ICU_LOCALE {}").format(icu)
        db.execute(statement)
        return
    run(db, "ALTER DATABASE {} OWNER TO {}", name, entry["owner"])
    if locale or icu:
        check_locale(value(db, "SELECT to_jsonb(d) FROM pg_database d WHERE datname = %s", name), locale, icu)


def check_locale(row: Entry, locale: str | None, icu: str | None) -> None:
    # PostgreSQL 17 renamed the column, and added the builtin provider.
    provided = row.get("datlocale") or row.get("daticulocale")
    if locale and not spelled(locale) == spelled(row["datcollate"]) == spelled(row["datctype"]):
        has, wanted = f"the locale {row['datcollate']}", locale
    elif spelled(icu or "") != spelled(provided or ""):
        has = f"the ICU or builtin locale {provided}" if provided else f"the locale {row['datcollate']}"
        wanted = f"the ICU locale {icu}" if icu else str(locale)
    else:
        return
    raise Refused(f"it has {has}, not {wanted}, and the locale of an existing database cannot be changed")


def spelled(locale: str) -> list[str]:
    """Equal for spellings of one locale, such as en_US.UTF-8 and en_US.utf8. The server reorders ICU keywords."""
    plain = locale.lower().replace("utf-8", "utf8").replace("_", "-").replace("posix", "c")
    return sorted(part for part in plain.split("-") if part != "true")


def enter(db: Connection, name: str) -> Connection:
    """Connects to a declared database."""
    if not value(db, "SELECT datallowconn AND datconnlimit <> -2 FROM pg_database WHERE datname = %s", name):
        raise Refused(f"database {name} does not exist or accepts no connections")
    return connect(name)


def share(db: Connection, entry: Entry) -> None:
    """Gives the groups of readers and writers their privileges, once: what the owner revokes later stays revoked."""
    owner = entry["owner"]
    shared = """SELECT 1 FROM pg_default_acl, aclexplode(defaclacl)
                WHERE pg_get_userbyid(defaclrole) = %s AND pg_get_userbyid(grantee) = %s"""
    for access, group in entry.get("groups", {}).items():
        with enter(db, entry["name"]) as inside, inside.transaction():
            if value(inside, shared, owner, group):
                continue
            run(inside, "GRANT CONNECT ON DATABASE {} TO {}", entry["name"], group)
            for sort, privileges in PRIVILEGES[access].items():
                run(inside, f"ALTER DEFAULT PRIVILEGES FOR ROLE {{}} GRANT {privileges} ON {sort} TO {{}}", owner, group)
            for sort, quoted in inside.execute(OBJECTS, {"owner": owner}).fetchall():
                statement = sql.SQL("GRANT {} ON {} TO {}")
                inside.execute(statement.format(sql.SQL(PRIVILEGES[access][sort]), sql.SQL(quoted), sql.Identifier(group)))
