"""Copies the schema and the rows of a snapshot with PostgreSQL's client programs."""

import contextlib
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path

from . import catalog
from .record import Import
from .session import (
    APPLY_SETTINGS,
    Connection,
    Refused,
    column,
    connect,
    local,
    psycopg,
    run,
    value,
)

BLOCK_BYTES, LAG_BYTES_MAX = 1 << 20, 2 << 20
# That of the synchronous standby, or else of the nearest replica. Each has a slot with its member's name, also while it is down.
REPLICA_LAG = """SELECT coalesce(pg_current_wal_insert_lsn() - flush_lsn, 'infinity')
    FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid AND state = 'streaming'
    WHERE slot_type = 'physical' AND slot_name ~ '_[0-9]+_[0-9]+$' ORDER BY sync_state IN ('sync', 'quorum') IS TRUE DESC, 1 LIMIT 1"""
# A dump's entry for the trigger with which an earlier import has closed the source.
FENCE = "TRIGGER .* muster_import_[0-9a-f]{8}"
STORED_COLUMNS = """SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
    WHERE attrelid = %s::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = ''"""


def wait_for_replica(control: Connection) -> None:
    """The target's other commits wait behind the copy's WAL, and a replica that is rejoining cannot catch up with it."""
    # Only flushed WAL is sent.
    control.execute("SELECT pg_logical_emit_message(false, 'muster', '', flush => true)")
    while (value(control, REPLICA_LAG) or 0) > LAG_BYTES_MAX:
        time.sleep(0.02)


def _without_password(conninfo: str, name: str) -> tuple[str, dict[str, str]]:
    """A tool's argument, and its environment."""
    parameters = psycopg.conninfo.conninfo_to_dict(conninfo, application_name=name)
    environment = {**os.environ, "PGPASSWORD": parameters.pop("password", "")}
    return f"--dbname={psycopg.conninfo.make_conninfo(**parameters)}", environment


def _pattern(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


class Tools:
    def __init__(self, job: Import, login: str, snapshot: str | None, scratch: Path) -> None:
        self.login, self.snapshot = login, snapshot
        self.source, self.dump_environment = _without_password(job.conninfo, job.name)
        target, self.restore_environment = _without_password(login, job.name)
        self.job, self.archive, self.selection = job, scratch / "schema", scratch / "selection"
        self.dump = ["pg_dump", self.source, "--no-password", "--format=custom", "--no-publications", "--no-subscriptions", "--exclude-schema=muster_import_*"]
        self.dump += [f"--snapshot={snapshot}"] if snapshot else []
        with job.source() as source:
            extensions = column(source, f"SELECT extname FROM pg_extension WHERE extname = 'pg_cron' OR extnamespace IN ({catalog.EXCLUDED_SCHEMAS})")
        self.dump += [f"--exclude-extension={_pattern(name)}" for name in extensions]
        self.dump += [f"--exclude-schema={_pattern(name)}" for name in job.excluded + ["cron"] * ("pg_cron" in extensions)]
        self.restore = ["pg_restore", target, f"--role={job.owner}", "--no-owner", "--no-acl", "--no-tablespaces", "--exit-on-error"]

    def save_schema(self) -> None:
        _output([*self.dump, "--section=pre-data", "--section=post-data", f"--file={self.archive}"], self.dump_environment)
        with local(self.job.name) as staging:
            present = "|".join(map(re.escape, column(staging, "SELECT nspname FROM pg_namespace")))
        skipped = re.compile(rf"\d+; \d+ \d+ (EVENT TRIGGER|COMMENT - (EXTENSION|EVENT TRIGGER)|SCHEMA - ({present})|{FENCE}) ")
        entries = _output(["pg_restore", "--list", str(self.archive)], self.restore_environment).split("\n")
        self.selection.write_text("\n".join(entry for entry in entries if not skipped.match(entry)))

    def restore_tables(self) -> None:
        """Until the switch, row-level security does not apply to the owner, as whom the rows are copied and replicated."""
        self._restore("--section=pre-data")
        with local(self.job.name) as staging:
            for table in catalog.relations(staging, catalog.FORCED):
                staging.execute(f"ALTER TABLE ONLY {table} NO FORCE ROW LEVEL SECURITY")

    def restore_indexes(self) -> None:
        self._restore("--section=post-data", f"--jobs={self.job.jobs}")

    def _restore(self, *options: str) -> None:
        _output([*self.restore, *options, f"--use-list={self.selection}", str(self.archive)], self.restore_environment)

    def copy_rows(self, large: list[str]) -> None:
        pool = ThreadPoolExecutor(self.job.jobs)
        try:
            for done in as_completed([*(pool.submit(self._copy_table, table) for table in large), pool.submit(self._copy_others, large)]):
                done.result()
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def _copy_table(self, table: str) -> None:
        """With FREEZE. Otherwise the index build and the first vacuum would each write all of its pages to the WAL again."""
        with connect(self.login) as target:
            run(target, "SET ROLE {}", self.job.owner)
            columns = f"{table} ({names})" if (names := value(target, STORED_COLUMNS, table)) else table
            steps = ("SET search_path = pg_catalog; SET client_encoding = UTF8", APPLY_SETTINGS,
                     f"BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT '{self.snapshot}'", f"COPY {columns} TO STDOUT")
            command = ["psql", "-Xq", "--no-password", "--set=ON_ERROR_STOP=1", self.source, *(f"--command={step}" for step in steps)]
            with target.transaction():
                target.execute(f"TRUNCATE ONLY {table}")
                with target.cursor().copy(f"COPY {columns} FROM STDIN (FREEZE)") as rows:
                    self._relay(command, rows.write)

    def _copy_others(self, large: list[str]) -> None:
        command = [*self.dump, "--section=data", "--compress=0", *(f"--exclude-table-data={table}" for table in large)]
        with tempfile.TemporaryFile() as errors:
            with (contextlib.suppress(BrokenPipeError),
                  subprocess.Popen(self.restore, env=self.restore_environment, stdin=subprocess.PIPE, stderr=errors) as restore):
                assert restore.stdin
                self._relay(command, restore.stdin.write)
            errors.seek(0)
            if restore.wait():
                raise _failure(errors.read())

    def _relay(self, command: list[str], write: Callable[[bytes], object]) -> None:
        with local() as control, tempfile.TemporaryFile() as errors:
            with subprocess.Popen(command, env=self.dump_environment, stdout=subprocess.PIPE, stderr=errors) as reader:
                assert reader.stdout
                while block := reader.stdout.read(BLOCK_BYTES):
                    write(block)
                    wait_for_replica(control)
            errors.seek(0)
            if reader.returncode:
                raise _failure(errors.read())


def _output(command: list[str], environment: dict[str, str]) -> str:
    done = subprocess.run(command, env=environment, capture_output=True, check=False)
    if done.returncode:
        raise _failure(done.stderr)
    return done.stdout.decode(errors="replace")


def _failure(output: bytes) -> Refused:
    return Refused("import-copy-failed", output.decode(errors="replace").strip()[:1500], "remove the cause, and run `start` again")
