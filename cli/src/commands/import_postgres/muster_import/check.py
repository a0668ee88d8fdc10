"""What prevents an import, what it would miss, and the spec that it needs."""

import json
from collections.abc import Iterator

from . import catalog, trial
from .catalog import REPLICATED, listed, relations
from .record import Import
from .session import Connection, Json, Refused, column, local, psycopg, run, value

SOURCE_MIN, TARGET_MIN = 12, 17
# Earlier minor versions cannot parse all SQL on a replication connection.
MINOR_MIN = {12: 10, 13: 6, 14: 2}
DATABASE = "SELECT to_jsonb(d) FROM pg_database d WHERE datname = %s"
# A query that must be true, the problem otherwise, and its fix.
REQUIREMENTS = (
    ("NOT pg_is_in_recovery()", "the source is a replica", "connect to the primary"),
    ("current_setting('wal_level') = 'logical'", "wal_level is not logical", "set it and restart the source; on RDS, set rds.logical_replication = 1"),
    ("""rolreplication OR rolsuper OR pg_has_role(to_regrole('rds_replication'), 'MEMBER') FROM pg_roles WHERE rolname = current_user""",
     "the user may not replicate", "run ALTER ROLE ... REPLICATION; on RDS, GRANT rds_replication; in Muster, set `replication: true`"),
    ("has_database_privilege(current_database(), 'CREATE')", "the user may not create a publication", "connect as the database's owner"),
    ("count(*) < current_setting('max_replication_slots')::int FROM pg_replication_slots WHERE slot_name !~ '^muster_import_'", "no replication slot is free", "raise max_replication_slots"),
    ("current_setting('server_encoding') <> 'SQL_ASCII'", "the encoding SQL_ASCII cannot be converted", "move the database with a dump"),
    ("count(*) = 0 FROM pg_subscription JOIN pg_database d ON d.oid = subdbid WHERE datname = current_database() AND subenabled",
     "the source has a subscription, whose writes cannot be stopped", "disable it"),
)
# The same for conditions on relations.
OBSTACLES = (
    (f"""{REPLICATED} AND current_setting('server_version_num')::int >= 180000 AND EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> ''
         AND (relreplident = 'f' OR attnum IN (SELECT unnest(indkey) FROM pg_index WHERE indrelid = c.oid AND (relreplident = 'd' AND indisprimary OR indisreplident))))""",
     "updates would fail at the source, because a generated column is in the replica identity of", "use a key without it"),
    ("relkind IN ('r', 'p', 'S') AND NOT pg_has_role(relowner, 'USAGE')", "the user does not own",
     "grant it the owner's role, or leave a provider's schema out with --exclude-schema"),
    ("row_security_active(oid)", "row-level security hides rows of",
     "import as a user of its own, never the application's: CREATE ROLE importer LOGIN REPLICATION BYPASSRLS IN ROLE ..."),
)
OMISSIONS = (
    ("these schemas are excluded", f"SELECT oid::regnamespace::text FROM ({catalog.EXCLUDED_SCHEMAS}) n"),
    ("unlogged tables are copied only at `start`, and are empty after a failover or switchover", f"SELECT oid::regclass::text FROM ({catalog.RELATIONS}) c WHERE relkind = 'r' AND relpersistence = 'u'"),
    ("materialized views need a refresh afterwards", f"SELECT oid::regclass::text FROM ({catalog.RELATIONS}) c WHERE relkind = 'm'"),
    ("tables of extensions are copied only once, at `start`", "SELECT unnest(extconfig)::regclass::text FROM pg_extension WHERE extname <> 'pg_cron'"),
    ("scheduled jobs are not copied", "SELECT extname FROM pg_extension WHERE extname = 'pg_cron'"),
    ("event triggers are not copied", "SELECT evtname FROM pg_event_trigger"),
    ("publications are not copied", "SELECT pubname FROM pg_publication WHERE pubname !~ '^muster_import_'"),
    ("grants are not copied; use `readers` and `writers` for", f"""SELECT DISTINCT replace(grantee::regrole::text, '-', 'PUBLIC')
      FROM ({catalog.RELATIONS}) c, aclexplode(relacl) WHERE grantee <> relowner"""),
    ("every user will be able to execute the restricted functions", "SELECT oid::regproc::text FROM pg_proc WHERE oid >= 16384 AND prosecdef AND proacl IS NOT NULL"),
    ("settings of the database and the user are not copied", """SELECT DISTINCT split_part(unnest(setconfig), '=', 1) FROM pg_db_role_setting
      WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) AND setrole IN (0, quote_ident(current_user)::regrole)"""),
)
EXTENSIONS = f"SELECT extname FROM pg_extension WHERE extname <> 'plpgsql' AND extnamespace NOT IN ({catalog.EXCLUDED_SCHEMAS}) ORDER BY 1"
POLICY_ROLES = f"SELECT DISTINCT pg_get_userbyid(role)::text FROM pg_policy JOIN ({catalog.RELATIONS}) c ON c.oid = polrelid, unnest(polroles) role WHERE role <> 0 ORDER BY 1"


def check(control: Connection, source: Connection, job: Import) -> Json:
    """`job` is not recorded. Its name is that of the trial's database."""
    database, (theirs, minor), ours = job.database, divmod(source.info.server_version, 10000), control.info.server_version // 10000
    if not SOURCE_MIN <= theirs <= ours or ours < TARGET_MIN:
        raise Refused("import-unsupported-version", f"cannot import PostgreSQL {theirs} into {ours}",
                      f"the source needs {SOURCE_MIN} or later, and the target {max(TARGET_MIN, theirs)} or later; otherwise use a dump")
    if minor < MINOR_MIN.get(theirs, 0):
        raise Refused("import-unsupported-version", f"cannot import PostgreSQL {theirs}.{minor}", f"update the source to {theirs}.{MINOR_MIN[theirs]} or later, or use a dump")
    problems = [f"{problem}; {fix}" for query, problem, fix in REQUIREMENTS if not value(source, f"SELECT {query}")]
    problems += [f"{problem}: {listed(names)}; {fix}" for condition, problem, fix in OBSTACLES if (names := relations(source, condition))]
    problems += [*trial.keys(source), *trial.expressions(source)]
    if unknown := sorted(set(job.excluded) - set(column(source, "SELECT nspname::text FROM pg_namespace"))):
        problems.append(f"the source has no schema {listed(unknown)}; correct --exclude-schema")
    omissions = omitted(control, source, job)
    if count := value(source, "SELECT count(*) FROM pg_largeobject_metadata"):
        omissions.append(f"large objects must not change during the import: {count} found")
    origin, target = value(source, DATABASE, source.info.dbname), value(control, DATABASE, database)
    if target and _locale(target) != _locale(origin):
        omissions.append(f"text may sort differently: the source has {_flow(_locale(origin))}, and the target {_flow(_locale(target))}")
    user: Json = {"name": owner_of(control, database) or database}
    user |= {"roles": roles} if (roles := [role for role in column(source, POLICY_ROLES) if role != user["name"]]) else {}
    extensions = column(source, EXTENSIONS)
    problems += _of_target(control, database, user, extensions) if target else [f"the target has no database {database}; apply the spec"]
    problems += [] if problems else trial.schema(control, source, job)
    spec = {
        "users": [user],
        "databases": [{"name": database, "owner": user["name"], **_locale(target or origin)}],
        "extensions": [{"name": name, "database": database} for name in extensions],
    }
    return {
        "database": database, "phase": "checked", "problems": problems, "omissions": omissions,
        "spec": [f"{key}: [{', '.join(map(_flow, entries))}]" for key, entries in spec.items() if entries],
        "total_bytes": value(source, "SELECT pg_database_size(current_database())"),
    }


def omitted(control: Connection, source: Connection, job: Import) -> list[str]:
    found = [f"{text}: {listed(names)}" for text, query in OMISSIONS if (names := column(source, query))]
    if value(control, "SELECT rolbypassrls FROM pg_roles WHERE rolname = %s", job.owner) and (tables := relations(source, catalog.FORCED)):
        found.append(f"row-level security does not apply to {job.owner} until you remove its `bypassrls` from the spec: {listed(tables)}")
    return found


def owner_of(control: Connection, database: str) -> str:
    """Empty for a missing database, and for one of the system."""
    return str(value(control, "SELECT rolname FROM pg_database JOIN pg_roles r ON r.oid = datdba WHERE datname = %s AND NOT rolsuper", database) or "")


def _of_target(control: Connection, database: str, user: Json, extensions: list[str]) -> Iterator[str]:
    if not owner_of(control, database):
        yield f"the database {database} belongs to the system; choose another with --database"
        return
    if missing := [role for role in user.get("roles", []) if not value(control, "SELECT to_regrole(quote_ident(%s))", role)]:
        yield f"the target lacks the roles {listed(missing)}; apply the spec"
    if value(control, "SELECT true FROM pg_replication_slots WHERE database = %s", database):
        yield f"the target has a replication slot in {database}; declare `slots` after the import"
    with local(database) as db:
        if found := catalog.contents(db):
            yield f"the target's database {database} is not empty: {listed(found)}; choose another with --database"
        elif missing := [name for name in extensions if not _can_create(db, user["name"], name)]:
            yield f"the target lacks the extensions {listed(missing)}; apply the spec, or drop them at the source"


def _can_create(db: Connection, owner: str, extension: str) -> bool:
    try:
        with db.transaction(force_rollback=True):
            run(db, "SET LOCAL ROLE {}; SET LOCAL search_path = public; CREATE EXTENSION IF NOT EXISTS {} CASCADE", owner, extension)
    except (psycopg.ProgrammingError, psycopg.NotSupportedError):
        return False
    return True


def _locale(database: Json) -> Json:
    if database.get("datlocprovider") == "i":
        return {"icu_locale": database.get("datlocale") or database["daticulocale"]}
    return {"locale": database["datcollate"].replace("UTF-8", "utf8")}


def _flow(entry: Json) -> str:
    return "{ " + ", ".join(f"{key}: {json.dumps(setting)}" for key, setting in entry.items()) + " }"
