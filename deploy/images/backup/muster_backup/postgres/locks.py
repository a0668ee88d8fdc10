"""Samples the locks on a rehearsal's clone until standard input ends, and prints them as `TableLockView`s."""

import json
import select
import subprocess
import sys
import time
from collections import Counter, defaultdict

from .. import process
from ..config import Config, Json
from .server import DATABASES, client_environment, query
from .stage import SCRATCH

PERIOD_SECONDS = 0.01
TABLES_MAX = 200
READS, WRITES, ROWS = "reads_blocked_ms", "writes_blocked_ms", "rows_locked_ms"
EFFECTS = {
    "AccessExclusiveLock": (READS, WRITES), "ExclusiveLock": (WRITES,), "ShareRowExclusiveLock": (WRITES,), "ShareLock": (WRITES,),
    "RowExclusiveLock": (ROWS,),
}
# Every query of a table also locks its indexes.
RELATIONS = """SELECT d.oid || '/' || c.oid, coalesce(indrelid, c.oid)::regclass FROM pg_database d, pg_class c LEFT JOIN pg_index ON indexrelid = c.oid
    WHERE datname = current_database() AND relkind IN ('r', 'p', 'v', 'm', 'i', 'I') AND relnamespace::regnamespace::text !~ '^pg_'"""
SAMPLE = b"SELECT coalesce(json_agg(ARRAY[database || '/' || relation, mode])::jsonb, '[]') FROM pg_locks WHERE granted AND locktype = 'relation';\n"


def sample() -> list[Json]:
    # The names from before the job, which may rename or drop a table.
    tables = {key: (database, name) for (database,) in query(SCRATCH, DATABASES) for key, name in query(SCRATCH, RELATIONS, database)}
    times: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    with process.start(["psql", "-XAtq", "--set=ON_ERROR_STOP=1"], client_environment(SCRATCH), stdin=subprocess.PIPE) as psql:
        assert psql.stdin and psql.stdout
        previous = None
        while not select.select([sys.stdin], [], [], PERIOD_SECONDS)[0]:
            psql.stdin.write(SAMPLE)
            psql.stdin.flush()
            locks, now = json.loads(psql.stdout.readline()), time.monotonic_ns() // 1_000_000
            if previous is None:
                print(flush=True)
            for table, effect in {(tables[key], effect) for key, mode in locks if key in tables for effect in EFFECTS.get(mode, ())}:
                times[table][effect] += now - (previous or now)
            previous = now
    service, longest = Config.read().service, sorted(times.items(), key=lambda item: -item[1].total())[:TABLES_MAX]
    return [{"service": service, "database": database, "table": name, READS: 0, WRITES: 0, ROWS: 0, **found} for (database, name), found in longest]


if __name__ == "__main__":
    print(json.dumps(sample()))
