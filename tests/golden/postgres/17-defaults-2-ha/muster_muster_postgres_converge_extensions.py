"""Creates the declared extensions, and lets users create some that PostgreSQL reserves for superusers.

For the latter, the server finds a copy of the extension's control file that marks it as trusted. PostgreSQL 18 has
`extension_control_path` for that, and Debian's builds of earlier versions have `extension_destdir`.
"""

import os
import re
import tempfile
from pathlib import Path

from .common import Connection, run, sql, value

ROOT = Path("/tmp/extensions")

# Dumps contain the rows of an extension's configuration tables, such as spatial_ref_sys, so the owner must write them.
GRANTS = """
DO $muster$ DECLARE item record; BEGIN
  FOR item IN
    SELECT CASE relkind WHEN 'S' THEN 'USAGE, SELECT, UPDATE' ELSE 'SELECT, INSERT, UPDATE, DELETE' END AS privileges,
           'TABLE ' || c.oid::regclass AS object
    FROM pg_extension e JOIN pg_class c ON c.oid = ANY(e.extconfig) WHERE extname = {0}
    UNION ALL
    SELECT 'USAGE', 'FOREIGN DATA WRAPPER ' || quote_ident(fdwname) FROM pg_foreign_data_wrapper
    WHERE ({0}, fdwname) IN (('postgres_fdw', 'postgres_fdw'), ('dblink', 'dblink_fdw'))
  LOOP EXECUTE format('GRANT %s ON %s TO pg_database_owner', item.privileges, item.object); END LOOP;
END $muster$;
"""

# There is no ALTER EXTENSION ... OWNER TO. The result is what CREATE EXTENSION of a trusted extension leaves: the user owns
# the extension, and a superuser its functions.
HAND_OVER = """
WITH RECURSIVE needed(oid) AS (
    SELECT oid FROM pg_extension WHERE extname = %(name)s
    UNION SELECT refobjid FROM pg_depend JOIN needed ON objid = needed.oid
    WHERE classid = 'pg_extension'::regclass AND refclassid = classid
), changed AS (
    UPDATE pg_extension e SET extowner = d.datdba FROM pg_database d
    WHERE d.datname = current_database() AND e.oid IN (TABLE needed) AND extname <> 'plpgsql'
      AND pg_get_userbyid(extowner) = 'postgres'
    RETURNING d.oid AS database, e.oid, extowner
)
INSERT INTO pg_shdepend SELECT database, 'pg_extension'::regclass, oid, 0, 'pg_authid'::regclass, extowner, 'o' FROM changed
"""


def create(db: Connection, name: str) -> None:
    """Creates an extension in the connection's database, and gives it to that database's owner."""
    with db.transaction():
        if name == "pg_cron":
            # It writes all users' jobs as the extension's owner, who must remain a superuser.
            db.execute("CREATE EXTENSION IF NOT EXISTS pg_cron; GRANT USAGE ON SCHEMA cron TO pg_database_owner")
            return
        if name == "pg_partman" and not value(db, "SELECT true FROM pg_extension WHERE extname = %s", name):
            db.execute("CREATE SCHEMA IF NOT EXISTS partman AUTHORIZATION pg_database_owner; CREATE EXTENSION pg_partman SCHEMA partman")
        db.execute("SET LOCAL search_path = public")
        run(db, "CREATE EXTENSION IF NOT EXISTS {} CASCADE", name)
        db.execute("SET LOCAL search_path = pg_catalog")
        db.execute(HAND_OVER, {"name": name})
        db.execute(sql.SQL(GRANTS).format(name))


def prepare() -> None:
    """Runs on every member: with `extension_destdir`, the server fails to list extensions if this directory is missing."""
    for installed in Path("/usr/share/postgresql").glob("*/extension"):
        mirrored(installed).mkdir(parents=True, exist_ok=True)


def mirrored(path: Path) -> Path:
    return ROOT / path.relative_to("/")


def trust(db: Connection, names: list[str]) -> dict[str, str]:
    """Lets users create these extensions where they have the CREATE privilege. Returns the server parameter for that.

    As a dynamic setting, the parameter is removed again by the script of `defaults: 1`, which writes no such files.
    """
    query = "SELECT name, boot_val FROM pg_settings WHERE name IN ('extension_control_path', 'extension_destdir') ORDER BY 1"
    found = db.execute(query).fetchone()
    if found is None:
        return {}
    parameter, default = found
    is_path = parameter == "extension_control_path"
    installed = Path(value(db, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'")) / "extension"
    directory = ROOT / "extension" if is_path else mirrored(installed)
    directory.mkdir(parents=True, exist_ok=True)
    wanted = {f"{name}.control": text for name in names if (text := control(db, installed, name))}
    for stale in directory.glob("*.control"):
        if stale.name not in wanted:
            stale.unlink()
    for file, text in wanted.items():
        write(directory / file, text.encode())
    # The superuser keeps the original files, with all upgrade scripts.
    db.execute(sql.SQL("ALTER ROLE postgres SET {} = {}").format(sql.Identifier(parameter), default))
    return {parameter: f"{ROOT}:{default}" if is_path else str(ROOT)}


def control(db: Connection, installed: Path, name: str) -> str | None:
    """The control file that marks an extension as trusted; None if it is missing or needs none."""
    original = installed / f"{name}.control"
    text = original.read_text() if original.exists() else ""
    version = re.search(r"^default_version\s*=\s*'(.+)'", text, re.MULTILINE)
    if not version or re.search(r"^(trusted\s*=\s*'?true|directory\s*=)", text, re.MULTILINE):
        return None
    scripts = ROOT / "scripts" / name
    if not scripts.exists():
        partial = Path(tempfile.mkdtemp(dir=ROOT))
        direct = installed / f"{name}--{version[1]}.sql"
        content = direct.read_bytes() if direct.exists() else b""
        if b"pg_extension_config_dump" in content:
            # Users get only this script. PostGIS has others that adopt existing objects, which a user could have planted.
            grants = sql.SQL(GRANTS).format(name).as_bytes(db)
            write(partial / direct.name, content + b"\nSET LOCAL search_path = pg_catalog, pg_temp;" + grants)
        else:
            for script in installed.glob(f"{name}--*.sql"):
                (partial / script.name).symlink_to(script)
        mirrored(scripts).mkdir(parents=True, exist_ok=True)
        scripts.parent.mkdir(exist_ok=True)
        partial.rename(scripts)
    return f"{text}\ntrusted = true\ndirectory = '{scripts}'\n"


def write(path: Path, content: bytes) -> None:
    """Replaces a file atomically, because sessions read it at any time."""
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_suffix(".partial")
    partial.write_bytes(content)
    os.replace(partial, path)
