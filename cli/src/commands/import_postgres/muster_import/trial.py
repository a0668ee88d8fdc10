"""Finds what would fail during the copy or the replication, without changing the source."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

from . import catalog, record, staging, teardown
from .catalog import listed
from .record import Import
from .session import Connection, Refused, psycopg
from .tools import Tools

WITHOUT_KEY = f"""{catalog.REPLICATED} AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate
    AND (relreplident IN ('d', 'f') AND indisprimary OR relreplident = 'i' AND indisreplident))"""
# The expressions that a restore evaluates for each row, if they call a function of the source's own.
EXPRESSIONS = f"""SELECT DISTINCT relation::regclass::text, pg_get_expr(tree, relation) FROM (
    SELECT 'pg_class'::regclass, indexrelid, indrelid, indexprs FROM pg_index
    UNION ALL SELECT 'pg_class', indexrelid, indrelid, indpred FROM pg_index
    UNION ALL SELECT 'pg_constraint', oid, conrelid, conbin FROM pg_constraint
    UNION ALL SELECT 'pg_attrdef', d.oid, adrelid, adbin FROM pg_attrdef d JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum) WHERE attgenerated <> ''
) AS expression (class, id, relation, tree) JOIN ({catalog.RELATIONS}) c ON c.oid = relation AND relkind IN ('r', 'm') AND relispopulated
WHERE tree IS NOT NULL AND EXISTS (SELECT FROM pg_depend WHERE (classid, objid) = (class, id) AND refclassid = 'pg_proc'::regclass) ORDER BY 1, 2"""
SAMPLE_ROWS = 1000


def _error(source: Connection, query: str) -> str:
    """The error of a query that names something unknown. Its text has no values."""
    try:
        with source.transaction(force_rollback=True):
            source.execute(f"SET TRANSACTION READ ONLY; {query}")
    except psycopg.errors.InsufficientPrivilege:
        pass
    except psycopg.ProgrammingError as error:
        return str(error.diag.message_primary)
    return ""


def keys(source: Connection) -> Iterator[str]:
    """Without a key, replication finds a row by comparing all of its columns."""
    keyless = catalog.relations(source, WITHOUT_KEY)
    incomparable = [table for table in keyless if _error(source, f"EXPLAIN SELECT DISTINCT * FROM ONLY {table}")]
    if incomparable:
        yield f"tables without a primary key have a column without an equality operator, such as json: {listed(incomparable)}; add a primary key"
    full = catalog.relations(source, "relreplident = 'f'")
    if others := [table for table in keyless if table not in incomparable and table not in full]:
        yield f"updates would fail at the source in tables without a primary key: {listed(others)}; add one, or run ALTER TABLE ... REPLICA IDENTITY FULL"


def expressions(source: Connection) -> Iterator[str]:
    """A restore has an empty search path, as this session has."""
    for table, expression in source.execute(EXPRESSIONS).fetchall():
        if error := _error(source, f"SELECT count(ROW({expression})::text) FROM (SELECT * FROM ONLY {table} LIMIT {SAMPLE_ROWS}) sample"):
            yield f"{expression} in {table} fails without a search path: {error}; run ALTER FUNCTION ... SET search_path, or qualify that name"


def schema(control: Connection, source: Connection, job: Import) -> Iterator[str]:
    """Restores the schema into a temporary database. The next trial removes what an interrupted one has left."""
    record.lock(control, job.name)
    teardown.on_target(control, job)
    try:
        with tempfile.TemporaryDirectory() as scratch:
            tools = Tools(job, staging.create(control, source, job), None, Path(scratch))
            tools.save_schema()
            tools.restore_tables()
            tools.restore_indexes()
    except Refused as error:
        yield f"the schema cannot be restored: {' '.join(str(error).split())}"
    finally:
        teardown.on_target(control, job)
