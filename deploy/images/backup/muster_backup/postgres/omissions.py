"""Warnings about what a physical backup does not bring back in a usable state."""

from pathlib import Path

from ..driver import warning
from ..process import ToolError
from .server import query

# It takes no lock on the tables.
UNLOGGED = "SELECT oid::regclass FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' ORDER BY relname"


def unlogged_tables(socket: Path, data: Path) -> list[str]:
    # Only unlogged relations have an init fork.
    oids = {file.parent.name for pattern in ("base/*/*_init", "pg_tblspc/*/*/*/*_init") for file in data.glob(pattern)}
    names: list[str] = []
    for oid, database in query(socket, "SELECT oid, datname FROM pg_database ORDER BY 2") if oids else ():
        if oid in oids:
            try:
                names += [f"{database}.{table}" for (table,) in query(socket, UNLOGGED, database)]
            except ToolError:
                # It may not allow connections.
                names.append(f"those of {database}")
    return warning("unlogged tables are restored empty", names)


def after_recovery(socket: Path, data: Path) -> list[str]:
    invalid = query(socket, "SELECT datname FROM pg_database WHERE datconnlimit = -2 ORDER BY 1")
    prepared = query(socket, "SELECT quote_literal(gid) FROM pg_prepared_xacts ORDER BY 1")
    return [*unlogged_tables(socket, data),
            *warning("databases were being dropped, and are usable only in a restore to an earlier time", [name for (name,) in invalid]),
            *warning("prepared transactions hold their locks until COMMIT PREPARED or ROLLBACK PREPARED", [name for (name,) in prepared])]
