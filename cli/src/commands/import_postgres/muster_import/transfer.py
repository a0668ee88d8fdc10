"""Copies the slot's snapshot into the staging database, and subscribes to the later changes.

Unlike the first copy of a subscription, this builds the indexes after the rows.
"""

import re
import secrets
import tempfile
from pathlib import Path

from . import catalog, teardown
from .record import FOLLOWING, Import
from .session import Connection, local, run, sql, value
from .tools import Tools, wait_for_replica

# Each of the largest tables gets a pipe of its own.
SEPARATE_MAX = 64
SCHEMAS = "SELECT extname, extnamespace::regnamespace::text FROM pg_extension"


def copy(control: Connection, job: Import) -> None:
    def begin(step: str) -> None:
        job.step = step
        job.save(control)

    begin("preparing")
    teardown.on_target(control, job)
    with job.source() as source, tempfile.TemporaryDirectory() as scratch:
        teardown.at_source(source, job)
        begin("waiting for a replica of the target")
        wait_for_replica(control)
        job.schema = catalog.fingerprint(source)
        login = _create_staging(control, source, job)
        _publish(source, job)
        begin("waiting for the source's open transactions")
        with job.source(replication="database") as exporter:
            exporter.execute("SET lock_timeout = 0")
            snapshot = exporter.execute(f"CREATE_REPLICATION_SLOT {job.name} LOGICAL pgoutput EXPORT_SNAPSHOT").fetchone()[2]
            tools = Tools(job, login, snapshot, Path(scratch))
            begin("copying the schema")
            tools.save_schema()
            tools.restore_schema("--section=pre-data")
            begin("copying the rows")
            tools.copy_rows(catalog.relations(source, "relkind = 'r' AND pg_table_size(oid) > 16e6")[:SEPARATE_MAX])
        begin("building the indexes")
        tools.restore_schema("--section=post-data", f"--jobs={job.jobs}")
    begin("analyzing")
    with local(job.name) as staging:
        run(control, "ALTER DATABASE {} CONNECTION LIMIT 0", job.name)
        teardown.disconnect(staging, job.name)
        staging.execute("ANALYZE")
        run(control, "DROP ROLE {}", job.name)
        # An asynchronous commit would be confirmed to the source before a standby has it.
        statement = "CREATE SUBSCRIPTION {0} CONNECTION {1} PUBLICATION {0} WITH (create_slot = false, copy_data = false, synchronous_commit = on)"
        staging.execute(sql.SQL(statement).format(sql.Identifier(job.name), job.conninfo))
    job.phase = FOLLOWING
    begin("")


def _publish(source: Connection, job: Import) -> None:
    """The table `marker` shows how far the target has applied."""
    run(source, """CREATE SCHEMA {0}; CREATE TABLE {0}.marker (token text PRIMARY KEY); INSERT INTO {0}.marker VALUES ('');
                   CREATE PUBLICATION {0} FOR TABLE {0}.marker""", job.name)
    for table in catalog.relations(source, catalog.REPLICATED):
        source.execute(f"ALTER PUBLICATION {job.name} ADD TABLE ONLY {table}")


def _create_staging(control: Connection, source: Connection, job: Import) -> str:
    """Returns the login for pg_restore. It is no superuser, because a dump is code from the source."""
    with local(job.database) as declared:
        teardown.require_empty(declared, job)
    teardown.disconnect(control, job.database)
    run(control, "CREATE DATABASE {} TEMPLATE {} OWNER {}", job.name, job.database, job.owner)
    with local(job.name) as staging:
        theirs = dict(source.execute(SCHEMAS).fetchall())
        for name, schema in staging.execute(SCHEMAS).fetchall():
            # The dump creates it again, in the source's schema.
            if theirs.get(name, schema) != schema:
                run(staging, "DROP EXTENSION IF EXISTS {} CASCADE", name)
    password = secrets.token_hex(16)
    control.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}").format(sql.Identifier(job.name), password, sql.Identifier(job.owner)))
    address = re.findall(r"connect_address: ([\d.]+):", Path("/muster/patroni.yml").read_text())[0]
    encryption = "require" if value(control, "SELECT true FROM pg_hba_file_rules WHERE type = 'hostssl'") else "disable"
    return f"host={address} dbname={job.name} user={job.name} password={password} sslmode={encryption} options='-c synchronous_commit=off'"
