"""Turns a restored cluster into a clone: without the original's credentials, and without any trace of the masked values."""

import os
import re
import shutil
import subprocess

from .. import mask, process
from ..config import Config
from ..driver import Result, Run
from . import handover, stage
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
# Materialized views, statistics, indexes and dead rows still have the old values. A view that reads an emptied one is tried again.
REWRITE = """
SET search_path = pg_catalog, public;
DO $$ DECLARE item regclass; pending regclass[] := ARRAY(SELECT oid FROM pg_class WHERE relkind = 'm' AND relispopulated); BEGIN
  FOREACH item IN ARRAY pending LOOP EXECUTE pg_catalog.format('REFRESH MATERIALIZED VIEW %s WITH NO DATA', item); END LOOP;
  FOR round IN 1..pg_catalog.cardinality(pending) LOOP
    FOREACH item IN ARRAY pending LOOP BEGIN
      EXECUTE pg_catalog.format('REFRESH MATERIALIZED VIEW %s', item);
      pending := pg_catalog.array_remove(pending, item);
    EXCEPTION WHEN object_not_in_prerequisite_state THEN NULL; END; END LOOP;
  END LOOP;
END $$;
DELETE FROM pg_statistic;
DELETE FROM pg_statistic_ext_data;
VACUUM (FULL, ANALYZE);
"""
ERROR = re.compile(r"^psql:<stdin>:(?P<line>\d+): ERROR:  (?P<state>\w{5}): (?P<message>.*)", re.MULTILINE)


def prepare(config: Config, run: Run, staged: Result) -> Result:
    scripts: dict[str, str] = run.work["mask"]
    # The log of a failed server is published, and errors can quote rows.
    with stage.reopen(config, staged, {"log_min_messages": "fatal"}, "local all muster_mask trust") as server:
        server.start()
        staged.warnings += mask.uncovered(scripts, (name for name in server.databases() if name in scripts or name not in SYSTEM_DATABASES))
        handover.isolate(server)
        server.query(FORGET_PASSWORDS)
        for database, script in scripts.items():
            run.progress("masking")
            server.query(CREATE_ROLE, database)
            _run_script(server, database, script)
            run.progress("rewriting the tables")
            server.query(DROP_ROLE + REWRITE, database)
            staged.checks.append(f"masked and rewrote {database}")
        server.stop()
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


def _run_script(server: Server, database: str, script: str) -> None:
    options = "-c statement_timeout=0 -c default_transaction_read_only=off -c role=none -c client_min_messages=error"
    environment = {**os.environ, "PGHOST": str(server.socket), "PGUSER": "muster_mask", "PGDATABASE": database, "PGOPTIONS": options, "PGCLIENTENCODING": "UTF8"}
    # The COMMIT ends a transaction that the script has left open, and that would otherwise be rolled back silently.
    command = [str(server.bindir / "psql"), "-X", "--set=ON_ERROR_STOP=1", "--set=VERBOSITY=verbose", "--file=-", "--command=COMMIT"]
    done = subprocess.run(command, env=environment, input=script, text=True, errors="replace", stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
    if done.returncode:
        raise mask.failure(database, found.groupdict() if (found := ERROR.search(done.stderr)) else {})
