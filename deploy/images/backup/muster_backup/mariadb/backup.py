"""Takes a base backup, and expires what is no longer needed."""
import contextlib
import json
import shutil
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from ..config import WORK, Config, Location, format_id, now_ms
from ..driver import Result, Run
from ..errors import Failure
from ..restic import Restic, expired
from . import catalog
from .archiver import record_base
from .catalog import Base, LogStore
from .client import SYNCED, Member, State

SPOOL = WORK / "mariadb-backup"
# How long a new account, or a member that has just joined, may take to be usable.
READY_SECONDS = 45
# Whether a session waits for the lock, whether Galera has paused the member, and whether it is the writer.
BLOCKED = f"""SELECT EXISTS (SELECT 1 FROM information_schema.processlist
        WHERE state='Waiting for backup lock' AND user <> SUBSTRING_INDEX(CURRENT_USER(), '@', 1)),
    @@wsrep_on AND EXISTS (SELECT 1 FROM information_schema.global_status
        WHERE variable_name='wsrep_local_state' AND variable_value <> '{SYNCED}'),
    EXISTS (SELECT 1 FROM muster.writer WHERE BINARY node = BINARY @@wsrep_node_name)"""
# A paused member that is not the writer delays no client, so it may stay paused this many times longer.
REPLICA_FACTOR = 10


class Watchdog:
    """mariadb-backup keeps its locks while restic waits for the repository. This ends it before it stalls the database for long."""

    def __init__(self, member: Member, limit: float) -> None:
        self.member, self.limit = member, limit
        self.fired = False
        self.ended = threading.Event()

    def watch(self) -> None:
        serving_at = synced_at = time.monotonic()
        while not self.ended.wait(1):
            with contextlib.suppress(Failure):
                waits, paused, writes = (value == "1" for value in self.member.rows(BLOCKED)[0])
                now = time.monotonic()
                serving_at = serving_at if waits or (paused and writes) else now
                synced_at = synced_at if paused else now
                if now - serving_at > self.limit or now - synced_at > self.limit * REPLICA_FACTOR:
                    self.fired = True
                    self.member.rows("KILL CONNECTION USER CURRENT_USER()")

    def check(self) -> None:
        if self.fired:
            raise Failure("backup-blocks-database", "the backup was aborted because its lock blocked the member for too long",
                          "check the repository's speed, and for a long ALTER TABLE, large tables other than InnoDB, or a state transfer")

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        threading.Thread(target=self.watch, daemon=True).start()
        try:
            yield
        except Failure:
            self.check()
            raise
        finally:
            self.ended.set()


def await_member(member: Member) -> tuple[State, int]:
    """The member's state and heartbeat count, once the account has its privileges and the member is synced."""
    deadline = time.monotonic() + READY_SECONDS
    while True:
        try:
            state = member.state()
            member.rows("SHOW MASTER STATUS")
            if state.synced:
                return state, member.client.heartbeats()
            raise Failure("database-unavailable", "the member is not synced", "check `muster status`")
        except Failure:
            if time.monotonic() > deadline:
                raise
        time.sleep(1)


def size_of(directory: Path) -> int:
    """The approximate size of what a backup copies."""
    total = 0
    for file in directory.rglob("*"):
        if not file.name.startswith(("galera.cache", "ib_logfile", "ibtmp", catalog.LOG_NAME)):
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_size
    return total


def take(config: Config, location: Location, run: Run) -> Result:
    member, restic = Member(config), Restic(location)
    restic.prepare_backup(run)
    state, heartbeats = await_member(member)
    tags = {"backup": format_id(now_ms()), "engine": "mariadb", "version": state.version, "heartbeats": str(heartbeats)}
    if config.engine.get("binary_log") and state.logs:
        tags |= {"run": catalog.run_name(state.started, config.slot), "first-log": str(max(member.logs()))}
    stream(config, member, restic, tags, run)
    bases = catalog.bases(restic)
    base = next(base for base in bases if base.info.id == tags["backup"])
    record_base(base)
    run.progress("expiring old backups")
    oldest, warnings = expire(restic, bases, run)
    return Result(base.info, oldest=oldest, warnings=warnings)


def stream(config: Config, member: Member, restic: Restic, tags: dict[str, str], run: Run) -> None:
    """restic starts mariadb-backup itself, and saves a snapshot only if that exits with 0."""
    shutil.rmtree(SPOOL, ignore_errors=True)
    SPOOL.mkdir()
    dump = member.client.argv("mariadb-backup", "--backup", "--stream=xbstream", f"--datadir={member.directory}", f"--target-dir={SPOOL}",
                              f"--tmpdir={SPOOL}")
    watchdog, total = Watchdog(member, config.engine["lock_seconds"]), size_of(member.directory)

    def on_line(line: str) -> None:
        watchdog.check()
        with contextlib.suppress(ValueError, KeyError):
            run.progress("copying the data", min(99, 100 * json.loads(line)["bytes_done"] / total))

    run.progress("copying the data", 0)
    try:
        with watchdog.running():
            restic.run("--json", "backup", "--force", f"--host={config.service}", *(f"--tag={name}={value}" for name, value in tags.items()),
                       f"--stdin-filename={catalog.STREAM}", "--stdin-from-command", "--", *dump, on_line=on_line)
    finally:
        shutil.rmtree(SPOOL, ignore_errors=True)


def expire(restic: Restic, bases: list[Base], run: Run) -> tuple[int, list[str]]:
    """Returns the oldest instant that can still be restored, and warnings."""
    infos = [base.info for base in bases]
    gone = expired(infos, run.work["expire_before"], run.work["keep"])
    warnings = restic.expire([base.snapshot for base in bases if base.info in gone])
    if any(base.run for base in bases):
        # A backup that is only kept as the last verified one does not need logs.
        outdated = expired(infos, run.work["expire_before"], ())
        needed = [base for base in bases if base.info not in outdated]
        store = LogStore(restic.location)
        store.delete([log for log in store.logs() if not any(log.run == base.run and log.number >= base.first_log for base in needed)])
    return min(info.finished for info in infos if info not in gone), warnings
