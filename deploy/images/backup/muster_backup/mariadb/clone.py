"""Turns restored data into a clone: without the original's credentials, and without any trace of the masked values."""
import re
import shutil
import subprocess
from collections.abc import Iterable

from .. import mask, process
from ..config import WORK, Config
from ..driver import Result, Run
from ..errors import Failure
from . import server
from .client import Client, data_directory

DUMP = WORK / "masked.sql"
SYSTEM_DATABASES = {"information_schema", "muster", "mysql", "performance_schema", "sys"}
ISOLATE = """UPDATE mysql.global_priv
        SET Priv=JSON_SET(JSON_REMOVE(Priv, '$.auth_or'), '$.plugin', 'mysql_native_password', '$.authentication_string', 'invalid')
        WHERE (User, Host) NOT IN (('mysql', 'localhost'), ('root', 'localhost'), ('mariadb.sys', 'localhost')) AND Host<>'';
    TRUNCATE mysql.servers; UPDATE mysql.event SET status='DISABLED'; DROP TABLE IF EXISTS muster.events"""
# The server's counters include rows that were rolled back, and statements that failed.
WRITTEN_ROWS = "SELECT table_schema, table_name, rows_changed FROM information_schema.table_statistics WHERE rows_changed"
COUNTERS = """SELECT SUM(IF(variable_name LIKE 'COM%', variable_value, 0)), SUM(IF(variable_name LIKE 'HANDLER%', variable_value, 0))
    FROM information_schema.global_status WHERE variable_name IN
    ('COM_TRUNCATE', 'COM_ALTER_TABLE', 'COM_DROP_TABLE', 'COM_DROP_DB', 'HANDLER_ROLLBACK', 'HANDLER_SAVEPOINT_ROLLBACK')"""
# Each table with its quoted name, in hexadecimal because the client escapes backslashes.
TABLES = """SELECT table_schema, table_name, HEX(CONCAT('`', REPLACE(table_schema, '`', '``'), '`.`', REPLACE(table_name, '`', '``'), '`'))
    FROM information_schema.tables WHERE table_type IN ('BASE TABLE', 'SYSTEM VERSIONED') AND table_schema NOT IN ('mysql', 'performance_schema', 'sys')"""
# ALTER TABLE changes the columns, and TRUNCATE gives an InnoDB table a new ID, even if it was empty.
LAYOUTS = """SELECT table_schema, table_name, column_name, column_type FROM information_schema.columns;
    SELECT name, table_id FROM information_schema.innodb_sys_tables"""
ERROR = re.compile(r"^ERROR \d+ \((?P<state>\w{5})\) at line (?P<line>\d+): (?P<message>.*)", re.MULTILINE)


def prepare(config: Config, run: Run, result: Result) -> None:
    scripts: dict[str, str] = run.work["mask"]
    with server.running(config, "--max-statement-time=0", "--userstat=1") as client:
        result.warnings += mask.uncovered(scripts, {name for (name,) in client.rows("SHOW DATABASES")} - SYSTEM_DATABASES)
        for *_, xid in client.rows("XA RECOVER FORMAT='SQL'"):
            client.rows(f"XA ROLLBACK {xid}")
        client.rows(ISOLATE)
        if not scripts:
            return
        run.progress("masking")
        result.checks += [_mask(client, database, script) for database, script in scripts.items()]
        # Histograms contain values.
        client.rows("TRUNCATE mysql.column_stats")
        run.progress("rewriting the tables")
        process.run(client.argv("mariadb-dump", "--all-databases", "--routines", "--events", "--hex-blob", "--skip-lock-tables", "--max-allowed-packet=1G",
                                "--flush-privileges", "--default-character-set=utf8mb4", f"--result-file={DUMP}"))
    _reload(config)


def _mask(client: Client, database: str, script: str) -> str:
    """The counters say how much the script wrote. A comparison of the tables says whether it was committed."""
    def layouts() -> set[tuple[str, ...]]:
        return set(map(tuple, client.rows(LAYOUTS)))

    tables = {(schema, name): bytes.fromhex(quoted).decode() for schema, name, quoted in client.rows(TABLES)}
    old_checksums, old_layouts = _checksums(client, tables.values()), layouts()
    (before,) = client.rows(f"FLUSH TABLE_STATISTICS; {COUNTERS}")
    _run_script(client, database, script)
    (after,) = client.rows(COUNTERS)
    statements, rollbacks = (int(new) - int(old) for old, new in zip(before, after, strict=True))
    written = {(schema, name): int(count) for schema, name, count in client.rows(WRITTEN_ROWS) if (schema, name) in tables}
    checksums = _checksums(client, tables.values() if statements else (tables[table] for table in written))
    changed = {table for table, quoted in tables.items() if quoted in checksums and checksums[quoted] != old_checksums[quoted]}
    rows = {".".join(table): count for table, count in written.items() if table in changed}
    is_altered = statements and (changed - written.keys() or old_layouts - layouts())
    others = [f"{statements} TRUNCATE, ALTER or DROP statements"] if is_altered else []
    if rollbacks:
        return mask.summary(database, {}, [f"up to {count} rows of {table}" for table, count in sorted(rows.items())] + others)
    return mask.summary(database, rows, others)


def _checksums(client: Client, tables: Iterable[str]) -> dict[str, str]:
    """Reads all rows of the tables, whose names are quoted. The checksum of a missing table is NULL."""
    names = list(tables)
    rows = client.rows("; ".join(f"CHECKSUM TABLE {name} EXTENDED" for name in names)) if names else []
    return {name: checksum for name, (_, checksum) in zip(names, rows, strict=True)}


def _run_script(client: Client, database: str, script: str) -> None:
    # The COMMIT ends a transaction that the script has left open, and that would otherwise be rolled back silently.
    argv = client.argv("mariadb", "--batch", "--default-character-set=utf8mb4", f"--database={database}")
    done = subprocess.run(argv, input=f"{script}\n;\nCOMMIT;", text=True, errors="replace", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    if done.returncode:
        raise mask.failure(database, found.groupdict() if (found := ERROR.search(done.stderr)) else {})


def _reload(config: Config) -> None:
    """Old values remain in free pages, in the undo and redo logs and in the doublewrite buffer, so all files are replaced."""
    shutil.rmtree(data_directory(config))
    _, defaults, directory, *_ = server.command(config)
    process.run(["mariadb-install-db", defaults, directory, "--default-time-zone=+00:00", "--innodb-buffer-pool-size=128M", "--skip-test-db",
                 "--skip-name-resolve", "--auth-root-authentication-method=socket", "--auth-root-socket-user=mysql"])
    with server.running(config, "--max-statement-time=0") as client, open(DUMP, "rb") as dump:
        done = subprocess.run(client.argv("mariadb", "--binary-mode", "--max-allowed-packet=1G"), stdin=dump, capture_output=True, check=False)
    if done.returncode:
        # The rest of the message can quote rows.
        codes = re.findall(r"^ERROR \d+", done.stderr.decode(errors="replace"), re.MULTILINE)
        raise Failure("mask-failed", f"the masked data could not be loaded again: {' '.join(codes[-1:])}", "check that a dump of the original loads")
    DUMP.unlink()
    shutil.rmtree(server.TEMPORARY)
