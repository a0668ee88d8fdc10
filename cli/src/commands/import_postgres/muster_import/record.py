"""The state of an import. It is a row on the target, so it survives a failover."""

import json
from dataclasses import asdict, dataclass, field

from .catalog import listed
from .session import Connection, Json, Refused, connect, psycopg, value

COPYING, FOLLOWING, SWITCHING, DONE, ABORTING = "copying", "following", "switching", "done", "aborting"
# The row of an aborted import is kept, so that a later step does not select an earlier import instead.
ABORTED = "aborted"
ENDED = (DONE, ABORTED)
# Format 2 adds these fields. An import in which they are empty is stored in format 1, which earlier versions can continue.
FORMAT, ADDED = 2, ("excluded", "triggers")
# The first key of the advisory locks. The primary's monitoring query looks for it too.
LOCKS = 7237129


@dataclass
class Import:
    database: str
    owner: str
    # Of the staging database, the subscription, the slot, the publication, and a schema on both servers.
    name: str
    conninfo: str
    jobs: int
    phase: str = COPYING
    step: str = ""
    total_bytes: int = 0
    schema: dict[str, str] = field(default_factory=dict)
    error: Json | None = None
    result: Json = field(default_factory=dict)
    excluded: list[str] = field(default_factory=list)
    # The triggers that are disabled until the switch: the quoted table, the quoted name, and ALWAYS or REPLICA.
    triggers: list[list[str]] = field(default_factory=list)

    def encode(self) -> Json:
        state = {name: item for name, item in asdict(self).items() if name not in ADDED or item}
        return {**state, "format": FORMAT if state.keys() & ADDED else 1}

    def save(self, control: Connection) -> None:
        control.execute("CREATE TABLE IF NOT EXISTS muster.imports (database text PRIMARY KEY, state json NOT NULL)")
        control.execute("INSERT INTO muster.imports VALUES (%s, %s) ON CONFLICT (database) DO UPDATE SET state = excluded.state",
                        (self.database, json.dumps(self.encode())))

    def source(self, **parameters: str) -> Connection:
        return connect(self.conninfo, self.excluded, application_name=self.name, **parameters)


def load(control: Connection) -> dict[str, Import]:
    if not value(control, "SELECT to_regclass('muster.imports')"):
        return {}
    return {database: decode(state) for database, state in control.execute("SELECT database, state FROM muster.imports")}


def decode(state: Json) -> Import:
    if state["format"] > FORMAT:
        raise Refused("import-newer-format", f"the import into {state['database']} was started by a newer version of Muster", "use that version's CLI")
    return Import(**{name: item for name, item in state.items() if name != "format"})


def select(jobs: dict[str, Import], database: str | None) -> Import | None:
    """Without a database, the only import in progress, or else the only one that the service has had."""
    found = [job for job in jobs.values() if database in (None, job.database)]
    found = [job for job in found if job.phase not in ENDED] or found
    if all(job.phase == ABORTED for job in found):
        return None
    if len(found) > 1:
        raise Refused("invalid", f"the service has imports into {listed([job.database for job in found])}", "choose one with --database")
    return found[0]


def holder(control: Connection, database: str) -> int | None:
    """The session of the step that is running."""
    pid: int | None = value(control, """SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND granted AND classid = %s
                                        AND objid = hashtext(%s)::oid""", LOCKS, database)
    return pid


def lock(control: Connection, database: str) -> None:
    """Held until the session ends."""
    try:
        control.execute("SET LOCAL lock_timeout = '5s'; SELECT pg_advisory_lock(%s, hashtext(%s))", (LOCKS, database))
    except psycopg.errors.LockNotAvailable:
        raise Refused("import-busy", f"another step of the import into {database} is running", "see `muster import postgres status`") from None
