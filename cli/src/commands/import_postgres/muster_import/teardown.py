"""Removes what an import has created. Each function can be repeated."""

import time

from . import catalog, fence
from .record import Import
from .session import Connection, Refused, local, run, value

SLOT_RELEASE_SECONDS = 30


def has_database(control: Connection, name: str) -> bool:
    """An interrupted DROP DATABASE leaves an invalid one, which does not count."""
    return bool(value(control, "SELECT true FROM pg_database WHERE datname = %s AND datconnlimit <> -2", name))


def disconnect(db: Connection, database: str) -> None:
    db.execute("SELECT pg_terminate_backend(pid, 2000) FROM pg_stat_activity WHERE datname = %s AND pid <> pg_backend_pid()", (database,))


def require_empty(declared: Connection, job: Import) -> None:
    if found := catalog.contents(declared):
        raise Refused("import-target-in-use", f"the target's database {job.database} is no longer empty: {catalog.listed(found)}",
                      "stop the clients of the target, and drop what they have created")


def unsubscribe(staging: Connection, job: Import) -> None:
    """Does not connect to the source."""
    if value(staging, "SELECT true FROM pg_subscription WHERE subname = %s", job.name):
        run(staging, "ALTER SUBSCRIPTION {0} DISABLE; ALTER SUBSCRIPTION {0} SET (slot_name = NONE); DROP SUBSCRIPTION {0}", job.name)


def on_target(control: Connection, job: Import) -> None:
    if has_database(control, job.name):
        with local(job.name) as staging:
            unsubscribe(staging, job)
    run(control, "DROP DATABASE IF EXISTS {} WITH (FORCE)", job.name)
    run(control, "DROP ROLE IF EXISTS {}", job.name)


def stop_publishing(source: Connection, job: Import) -> None:
    """Also ends the sessions of an earlier primary, which the source may still consider connected."""
    deadline = time.monotonic() + SLOT_RELEASE_SECONDS
    while True:
        source.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = %s AND pid <> pg_backend_pid()", (job.name,))
        if not value(source, "SELECT active FROM pg_replication_slots WHERE slot_name = %s", job.name) or time.monotonic() > deadline:
            break
        time.sleep(0.05)
    source.execute("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = %s", (job.name,))
    run(source, "DROP PUBLICATION IF EXISTS {}", job.name)


def at_source(source: Connection, job: Import) -> None:
    stop_publishing(source, job)
    if value(source, "SELECT to_regnamespace(%s)", job.name):
        fence.remove(source, job)
        run(source, "DROP SCHEMA {} CASCADE", job.name)
