"""Reads the objects of a database."""

from .session import EXCLUDED, Connection, Refused, column

EXCLUDED_SCHEMAS = f"SELECT oid FROM pg_namespace WHERE nspname = ANY(current_setting('{EXCLUDED}')::text[])"


def _own(catalog: str, alias: str, namespace: str) -> str:
    """The condition that an object belongs neither to the system, nor to an extension, an import or an excluded schema."""
    return f"""{alias}.{namespace}::regnamespace::text !~ '^(pg_|information_schema$|muster_import_)'
        AND {alias}.{namespace} NOT IN ({EXCLUDED_SCHEMAS}) AND NOT EXISTS
        (SELECT FROM pg_depend WHERE classid = '{catalog}'::regclass AND objid = {alias}.oid AND deptype = 'e')"""


RELATIONS = f"SELECT c.* FROM pg_class c WHERE relkind IN ('r', 'p', 'v', 'm', 'f', 'S', 'c') AND {_own('pg_class', 'c', 'relnamespace')}"
REPLICATED = "relkind = 'r' AND relpersistence = 'p'"
FORCED = "relforcerowsecurity"
# The relation of an extension's composite type, or the sequence of its identity column.
PART_OF_EXTENSION = """EXISTS (SELECT FROM pg_depend part JOIN pg_depend whole ON (whole.classid, whole.objid) = (part.refclassid, part.refobjid)
    WHERE part.classid = 'pg_class'::regclass AND part.objid = c.oid AND part.deptype = 'i' AND whole.deptype = 'e')"""
DEFINITIONS = f"""
WITH own AS ({RELATIONS})
SELECT name, encode(substr(sha256(convert_to(string_agg(part, ';' ORDER BY part), 'UTF8')), 1, 12), 'hex') FROM (
  SELECT oid::regclass::text AS name, (oid, relkind, relpersistence, relreplident, relrowsecurity, pg_get_expr(relpartbound, oid))::text AS part FROM own
  UNION ALL SELECT attrelid::regclass::text, (attnum, attname, atttypid, atttypmod, attnotnull, attidentity, attcollation)::text
    FROM pg_attribute JOIN own ON own.oid = attrelid WHERE attnum > 0
  UNION ALL SELECT adrelid::regclass::text, d.oid::text FROM pg_attrdef d JOIN own ON own.oid = adrelid
  UNION ALL SELECT conrelid::regclass::text, conname || pg_get_constraintdef(k.oid) FROM pg_constraint k JOIN own ON own.oid = conrelid
  UNION ALL SELECT indrelid::regclass::text, pg_get_indexdef(indexrelid) FROM pg_index JOIN own ON own.oid = indrelid WHERE indisvalid
  UNION ALL SELECT ev_class::regclass::text, ev_action::text FROM pg_rewrite JOIN own ON own.oid = ev_class
  UNION ALL SELECT polrelid::regclass::text, p::text FROM pg_policy p JOIN own ON own.oid = polrelid
  UNION ALL SELECT seqrelid::regclass::text, s::text FROM pg_sequence s JOIN own ON own.oid = seqrelid
  UNION ALL SELECT tgrelid::regclass::text, t::text FROM pg_trigger t JOIN own ON own.oid = tgrelid WHERE tgname !~ '^muster_import_'
  UNION ALL SELECT oid::regprocedure::text, CASE prokind WHEN 'a' THEN oid::text ELSE pg_get_functiondef(oid) END
    FROM pg_proc p WHERE {_own('pg_proc', 'p', 'pronamespace')}
  UNION ALL SELECT t.oid::regtype::text, (typnotnull, typdefault, enumlabel, k.oid)::text FROM pg_type t LEFT JOIN pg_enum ON enumtypid = t.oid
    LEFT JOIN pg_constraint k ON contypid = t.oid WHERE typtype IN ('d', 'e', 'r') AND {_own('pg_type', 't', 'typnamespace')}
  UNION ALL SELECT 'extension ' || extname, extversion FROM pg_extension
  UNION ALL SELECT 'large objects', (count(*), sum(oid::bigint))::text FROM pg_largeobject_metadata HAVING count(*) > 0
) parts GROUP BY name
"""


def relations(db: Connection, condition: str) -> list[str]:
    """Quoted and qualified names, the largest first."""
    return column(db, f"SELECT oid::regclass::text FROM ({RELATIONS}) c WHERE {condition} ORDER BY relpages DESC, 1")


def fingerprint(db: Connection) -> dict[str, str]:
    """A hash of each object's definition. It can be compared only with another one of the same database."""
    return dict(db.execute(DEFINITIONS).fetchall())


def contents(db: Connection) -> list[str]:
    """What a new database does not have."""
    return sorted(name for name in fingerprint(db).keys() - relations(db, PART_OF_EXTENSION) if not name.startswith("extension "))


def require_unchanged(source: Connection, before: dict[str, str]) -> None:
    if changed := sorted({name for name, _ in fingerprint(source).items() ^ before.items()}):
        raise Refused("import-schema-changed", f"the source has changes that replication does not carry, in {listed(changed)}",
                      "run `abort`, and then `start` again")


def listed(names: list[str]) -> str:
    return ", ".join(names[:10]) + (f" and {len(names) - 10} more" if len(names) > 10 else "")
