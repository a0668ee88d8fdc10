"""Turns a restored cluster into a clone: without the original's credentials, and without any trace of the masked values."""

import os
import re
import shutil
import subprocess
from typing import NamedTuple

from .. import mask, process
from ..config import Config
from ..driver import Result, Run, warning
from ..errors import Failure
from . import handover, leftovers, stage
from .server import Server

SYSTEM_DATABASES = ("postgres", "template1")
# That of muster_replication is already the clone's.
FORGET_PASSWORDS = "UPDATE pg_authid SET rolpassword = NULL WHERE rolname <> 'muster_replication'; VACUUM FULL pg_authid"
# A script fires the triggers of the database's owner, so it must not run as a superuser. Row-level security would hide rows from it.
CREATE_ROLE = r"""
CREATE ROLE muster_mask LOGIN BYPASSRLS IN ROLE pg_read_all_data, pg_write_all_data;
SELECT format('GRANT CONNECT ON DATABASE %I TO muster_mask', current_database()) \gexec
SELECT format('GRANT %I TO muster_mask', rolname) FROM pg_roles WHERE NOT rolsuper AND rolname !~ '^pg_'
  AND oid IN (SELECT relowner FROM pg_class UNION SELECT datdba FROM pg_database WHERE datname = current_database()) \gexec
"""
DROP_ROLE = r"""
SELECT format('REASSIGN OWNED BY muster_mask TO %s', datdba::regrole) FROM pg_database WHERE datname = current_database() \gexec
DROP OWNED BY muster_mask;
DROP ROLE muster_mask;
"""
# Materialized views, statistics, indexes and dead rows still have the old values. A view that reads an emptied one is tried again,
# and one that cannot be computed here, such as a view of a foreign table, stays empty.
REWRITE = """
SET search_path = pg_catalog, public;
DO $$ DECLARE item regclass; pending regclass[] := ARRAY(SELECT oid FROM pg_class WHERE relkind = 'm' AND relispopulated); BEGIN
  FOREACH item IN ARRAY pending LOOP EXECUTE pg_catalog.format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', item); END LOOP;
  FOR round IN 1..pg_catalog.cardinality(pending) LOOP
    FOREACH item IN ARRAY pending LOOP BEGIN
      EXECUTE pg_catalog.format('REFRESH MATERIALIZED VIEW %s', item);
      pending := pg_catalog.array_remove(pending, item);
    EXCEPTION WHEN OTHERS THEN NULL; END; END LOOP;
  END LOOP;
END $$;
DELETE FROM pg_statistic;
DELETE FROM pg_statistic_ext_data;
VACUUM (FULL, ANALYZE);
"""
POPULATED = "SELECT oid::regclass FROM pg_class WHERE relkind = 'm' AND relispopulated"
# A session reports its statistics when it exits.
AWAIT_EXIT = """DO $$ BEGIN WHILE EXISTS (SELECT FROM pg_stat_activity WHERE usename = 'muster_mask') LOOP
  PERFORM pg_sleep(0.05), pg_stat_clear_snapshot(); END LOOP; END $$"""
# Each table with its written rows, its committed rows, whether it was analyzed, and its `Layout`.
# The first count includes what was rolled back. The second does not, but ANALYZE resets it.
TABLES = """SELECT relid::regclass, n_tup_ins + n_tup_upd + n_tup_del, n_mod_since_analyze, analyze_count > 0,
       relid || ' ' || numbers::text, relfilenode, versions, sign(reltuples)
FROM pg_stat_all_tables JOIN pg_class ON pg_class.oid = relid,
     LATERAL (SELECT array_agg(attnum ORDER BY attnum) AS numbers, array_agg(xmin ORDER BY attnum) AS versions
              FROM pg_attribute WHERE attrelid = relid AND NOT attisdropped) columns
WHERE relid IN (SELECT relid FROM pg_stat_user_tables) OR relid = 'pg_largeobject'::regclass"""
# Whether all transactions since the given one have committed. A subtransaction that writes has an ID and a status of its own.
ALL_COMMITTED = """SELECT NOT EXISTS (SELECT FROM generate_series({}, pg_current_xact_id()::text::bigint - 1) id
  WHERE pg_xact_status(id::text::xid8) IS DISTINCT FROM 'committed')"""
ERROR = re.compile(r"^psql:<stdin>:(?P<line>\d+): ERROR:  (?P<state>\w{5}): (?P<message>.*)", re.MULTILINE)


class Layout(NamedTuple):
    """What TRUNCATE and ALTER TABLE change in the catalog."""

    columns: str
    file: str
    column_versions: str
    # 1 with rows, 0 without, and -1 after TRUNCATE.
    filled: str

    def was_altered(self, after: "Layout | None") -> bool:
        if after is None or after.columns != self.columns:
            return True
        # VACUUM FULL and CLUSTER also write a new file, but with the same columns and rows.
        return after.file != self.file and (after.column_versions != self.column_versions or int(after.filled) < int(self.filled))


def prepare(config: Config, run: Run, staged: Result) -> Result:
    scripts: dict[str, str] = run.work["mask"]
    # The log of a failed server is published, and errors can quote rows.
    with stage.reopen(config, staged, {"log_min_messages": "fatal"}, "local all muster_mask trust") as server:
        server.start()
        staged.warnings += mask.uncovered(scripts, (name for name in server.databases() if name in scripts or name not in SYSTEM_DATABASES))
        handover.isolate(server)
        server.query(FORGET_PASSWORDS)
        if scripts:
            staged.warnings += leftovers.drop_closed_databases(server)
        for database, script in scripts.items():
            run.progress("masking")
            staged.checks.append(_mask(server, database, script))
            run.progress("rewriting the tables")
            staged.warnings += leftovers.clear(server, database) + _rewrite(server, database)
        orphans = leftovers.orphaned_files(server) if scripts else []
        server.stop()
        leftovers.delete(orphans)
        # After a clean shutdown, the WAL is needed for nothing. The next start records this server's settings in pg_control again.
        process.run([str(server.bindir / "pg_resetwal"), str(server.data)])
        for pattern in ("pg_wal/RECOVERY*", "pg_stat/*", "pg_stat_tmp/*"):
            for path in server.data.glob(pattern):
                path.unlink()
        server.start()
        server.stop()
    shutil.rmtree(server.socket)
    handover.clean(server.data)
    return staged


def _mask(server: Server, database: str, script: str) -> str:
    server.query(CREATE_ROLE, database)
    server.query("SET default_statistics_target = 1; ANALYZE", database)
    before = {name: Layout(*layout) for name, _, _, _, *layout in server.query(TABLES, database)}
    ((first, _),) = server.query("SELECT pg_current_xact_id(), pg_stat_reset()", database)
    _run_script(server, database, script)
    server.query(AWAIT_EXIT)
    is_all_committed = server.query(ALL_COMMITTED.format(first)) == [["t"]]
    tables = [table for table in server.query(TABLES, database) if table[0] in before]
    server.query(DROP_ROLE, database)
    rows = {name: int(written if is_all_committed else committed) for name, written, committed, *_ in tables}
    after = {name: Layout(*layout) for name, _, _, _, *layout in tables}
    altered = [name for name, layout in sorted(before.items()) if layout.was_altered(after.get(name))]
    is_uncertain = any(int(written) and analyzed == "t" for _, written, _, analyzed, *_ in tables)
    if is_uncertain and not altered and not any(rows.values()):
        raise Failure("mask-failed", f"the masking script of {database} rolled changes back and ran ANALYZE, so it may have changed nothing",
                      "remove ANALYZE from it; the refresh analyzes all tables afterwards")
    return mask.summary(database, rows, (f"truncated, altered or dropped {name}" for name in altered))


def _rewrite(server: Server, database: str) -> list[str]:
    """Returns warnings."""
    before = {name for (name,) in server.query(POPULATED, database)}
    server.query(REWRITE, database)
    emptied = before - {name for (name,) in server.query(POPULATED, database)}
    return warning(f"materialized views of {database} that could not be refreshed, and are empty", sorted(emptied))


def _run_script(server: Server, database: str, script: str) -> None:
    options = "-c statement_timeout=0 -c default_transaction_read_only=off -c role=none -c client_min_messages=error"
    environment = {**os.environ, "PGHOST": str(server.socket), "PGUSER": "muster_mask", "PGDATABASE": database, "PGOPTIONS": options, "PGCLIENTENCODING": "UTF8"}
    # The COMMIT ends a transaction that the script has left open, and that would otherwise be rolled back silently.
    command = [str(server.bindir / "psql"), "-X", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=verbose", "--file=-", "--command=COMMIT"]
    done = subprocess.run(command, env=environment, input=script, text=True, errors="replace", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    if done.returncode:
        raise mask.failure(database, found.groupdict() if (found := ERROR.search(done.stderr)) else {})
