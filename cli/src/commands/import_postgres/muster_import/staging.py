"""The database that an import fills: a copy of the declared one, which it finally replaces."""

import re
import secrets
from pathlib import Path

from . import catalog, teardown
from .record import Import
from .session import Connection, local, run, sql, value

EXTENSIONS = "SELECT extname, nspname, extrelocatable FROM pg_extension JOIN pg_namespace n ON n.oid = extnamespace"
SETTINGS = """WITH oids AS (SELECT (SELECT oid FROM pg_database WHERE datname = %s) AS declared, (SELECT oid FROM pg_database WHERE datname = %s) AS staging)"""
GRANTS = """SELECT format('GRANT %%s ON DATABASE %%I TO %%s%%s', privilege_type, %s::text, CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
    CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END) FROM pg_database, aclexplode(coalesce(datacl, acldefault('d', datdba))) WHERE datname = %s"""
# Replication writes to each partition directly, and a partition's trigger has a mode of its own.
REPLICA_TRIGGERS = f"""SELECT tgrelid::regclass::text, quote_ident(tgname), CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END
    FROM pg_trigger JOIN ({catalog.RELATIONS}) c ON c.oid = tgrelid WHERE {catalog.REPLICATED} AND tgenabled IN ('A', 'R') ORDER BY 1, 2"""


def create(control: Connection, source: Connection, job: Import) -> str:
    """Returns the login for pg_restore. It is no superuser, because a dump is code from the source."""
    with local(job.database) as declared:
        teardown.require_empty(declared, job)
    teardown.disconnect(control, job.database)
    run(control, "CREATE DATABASE {} TEMPLATE {} OWNER {}", job.name, job.database, job.owner)
    with local(job.name) as staging:
        _move_extensions(source, staging, job)
    password = secrets.token_hex(16)
    control.execute(sql.SQL("CREATE ROLE {} LOGIN PASSWORD {} IN ROLE {}").format(sql.Identifier(job.name), password, sql.Identifier(job.owner)))
    address = re.findall(r"connect_address: ([\d.]+):", Path("/muster/patroni.yml").read_text())[0]
    encryption = "require" if value(control, "SELECT true FROM pg_hba_file_rules WHERE type = 'hostssl'") else "disable"
    return f"host={address} dbname={job.name} user={job.name} password={password} sslmode={encryption} options='-c synchronous_commit=off'"


def _move_extensions(source: Connection, staging: Connection, job: Import) -> None:
    theirs = {name: schema for name, schema, _ in source.execute(EXTENSIONS)}
    moved = [(name, is_relocatable) for name, schema, is_relocatable in staging.execute(EXTENSIONS) if theirs.get(name, schema) != schema]
    for name, is_relocatable in sorted(moved, key=lambda item: not item[1]):
        if not is_relocatable:
            # The dump creates it again, in the source's schema.
            run(staging, "DROP EXTENSION IF EXISTS {} CASCADE", name)
            continue
        if not value(staging, "SELECT true FROM pg_namespace WHERE nspname = %s", theirs[name]):
            run(staging, "CREATE SCHEMA {} AUTHORIZATION {}", theirs[name], job.owner)
        run(staging, "ALTER EXTENSION {} SET SCHEMA {}", name, theirs[name])


def disable_triggers(staging: Connection, job: Import) -> None:
    """Notes in `job` and disables the triggers that replication would fire, whose writes the source sends too. It applies no rules."""
    job.triggers = [list(row) for row in staging.execute(REPLICA_TRIGGERS)]
    for table, name, _ in job.triggers:
        staging.execute(f"ALTER TABLE ONLY {table} DISABLE TRIGGER {name}")


def restore_triggers(staging: Connection, job: Import) -> None:
    """Can be repeated. The subscription must have ended."""
    for table, name, mode in job.triggers:
        staging.execute(f"ALTER TABLE ONLY {table} ENABLE {mode} TRIGGER {name}")


def inherit(control: Connection, job: Import) -> None:
    """Gives it the settings, the privileges and the scheduled jobs that the declared database has now."""
    names = (job.database, job.name)
    with control.transaction():
        control.execute(f"{SETTINGS} DELETE FROM pg_db_role_setting USING oids WHERE setdatabase = staging", names)
        control.execute(f"{SETTINGS} INSERT INTO pg_db_role_setting SELECT staging, setrole, setconfig FROM pg_db_role_setting, oids WHERE setdatabase = declared", names)
        run(control, "REVOKE ALL ON DATABASE {} FROM PUBLIC", job.name)
        for (statement,) in control.execute(GRANTS, (job.name, job.database)).fetchall():
            control.execute(statement)
    with local(job.database) as declared, local(job.name) as staging, staging.transaction():
        if all(value(db, "SELECT true FROM pg_extension WHERE extname = 'pg_cron'") for db in (declared, staging)):
            staging.execute("DELETE FROM cron.job")
            jobs = value(declared, "SELECT coalesce(json_agg(job), '[]')::text FROM cron.job")
            staging.execute("INSERT INTO cron.job SELECT * FROM json_populate_recordset(NULL::cron.job, %s)", (jobs,))
            staging.execute("SELECT setval('cron.jobid_seq', %s)", (value(declared, "SELECT last_value FROM cron.jobid_seq"),))
