"""Removes or names the data that a masking script cannot see, or that its author would not think of."""

import re
import shutil
from pathlib import Path

from ..driver import warning
from .server import Server

# Their commands and error messages can quote rows.
CLEAR_JOB_LOG = r"SELECT 'TRUNCATE cron.job_run_details' FROM pg_extension WHERE extname = 'pg_cron' \gexec"
CLOSED = "SELECT datname, format('%I', datname), datistemplate FROM pg_database WHERE (NOT datallowconn OR datconnlimit = -2) AND datname <> 'template0'"
FILE_NODES = "SELECT pg_relation_filenode(oid) FROM pg_class WHERE relpersistence <> 't'"
# A fork or a segment of a relation. That of a temporary one begins with its session.
RELATION_FILE = re.compile(r"(?P<node>(t\d+_)?\d+)(_[a-z]+)?(\.\d+)?")


def clear(server: Server, database: str) -> list[str]:
    """Returns warnings."""
    server.query(CLEAR_JOB_LOG, database)
    ((count,),) = server.query("SELECT count(*) FROM pg_largeobject_metadata", database)
    return [f"{database} has {count} large objects, which only the script can mask: see lo_unlink()"] if int(count) else []


def drop_closed_databases(server: Server) -> list[str]:
    """No script can run in a database that accepts no connections. Returns warnings."""
    closed = server.query(CLOSED)
    for _, name, is_template in closed:
        server.query(f"ALTER DATABASE {name} IS_TEMPLATE false;" * (is_template == "t") + f"DROP DATABASE {name}")
    return warning("databases that accept no connections were dropped", [name for name, *_ in closed])


def orphaned_files(server: Server) -> list[Path]:
    """What transactions that were still open at the end of the backup had created. Nothing may write until they are deleted."""
    names = {oid: name for oid, name in server.query("SELECT oid, datname FROM pg_database")}
    found = []
    for directory in (server.data / "base").iterdir():
        if directory.name not in names:
            found.append(directory)
        elif names[directory.name] != "template0":
            nodes = {row[0] for row in server.query(FILE_NODES, names[directory.name]) if row}
            found += [file for file in directory.iterdir() if (match := RELATION_FILE.fullmatch(file.name)) and match["node"] not in nodes]
    return found


def delete(paths: list[Path]) -> None:
    """The shutdown has removed the files of dropped relations."""
    for path in paths:
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink(missing_ok=True)
