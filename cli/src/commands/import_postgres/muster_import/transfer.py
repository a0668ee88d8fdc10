"""Copies the slot's snapshot into the staging database, and subscribes to the later changes.

Unlike the first copy of a subscription, this builds the indexes after the rows.
"""

import tempfile
from pathlib import Path

from . import catalog, staging, teardown
from .record import FOLLOWING, Import
from .session import Connection, local, run, sql
from .tools import Tools, wait_for_replica

# Each of the largest tables gets a pipe of its own.
SEPARATE_MAX = 64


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
        login = staging.create(control, source, job)
        _publish(source, job)
        begin("waiting for the source's open transactions")
        with job.source(replication="database") as exporter:
            exporter.execute("SET lock_timeout = 0")
            snapshot = exporter.execute(f"CREATE_REPLICATION_SLOT {job.name} LOGICAL pgoutput EXPORT_SNAPSHOT").fetchone()[2]
            tools = Tools(job, login, snapshot, Path(scratch))
            begin("copying the schema")
            tools.save_schema()
            tools.restore_tables()
            begin("copying the rows")
            tools.copy_rows(catalog.relations(source, "relkind = 'r' AND pg_table_size(oid) > 16e6")[:SEPARATE_MAX])
        begin("building the indexes")
        tools.restore_indexes()
    begin("analyzing")
    with local(job.name) as db:
        run(control, "ALTER DATABASE {} CONNECTION LIMIT 0", job.name)
        teardown.disconnect(db, job.name)
        staging.disable_triggers(db, job)
        db.execute("ANALYZE")
        run(control, "DROP ROLE {}", job.name)
        # An asynchronous commit would be confirmed to the source before a standby has it.
        statement = "CREATE SUBSCRIPTION {0} CONNECTION {1} PUBLICATION {0} WITH (create_slot = false, copy_data = false, synchronous_commit = on)"
        db.execute(sql.SQL(statement).format(sql.Identifier(job.name), job.conninfo))
    job.phase = FOLLOWING
    begin("")


def _publish(source: Connection, job: Import) -> None:
    """The schema is for the fence. It has no table, which the source's other subscribers would receive."""
    run(source, "CREATE SCHEMA {0}; CREATE PUBLICATION {0}", job.name)
    for table in catalog.relations(source, catalog.REPLICATED):
        source.execute(f"ALTER PUBLICATION {job.name} ADD TABLE ONLY {table}")
