"""Uploads the binary log of one member, and bounds the logs of every member."""
import json
import shutil
import time
from dataclasses import asdict, dataclass

from ..access import check_access
from ..config import WORK, Config, Json, now_ms
from ..driver import write_json
from ..errors import Failure
from ..process import ToolError
from .catalog import LOG_NAME, Base, Log, LogStore, log_file, run_name
from .client import Member, data_directory

POSITION_FILE = WORK / "binlog-position.json"
BASE_FILE = WORK / "binlog-base.json"
# Seconds between checks for a restart of the server.
POLL = 5.0
# The share of the disk space available to them that logs may occupy while they cannot be uploaded.
DISK_SHARE = 0.25
MIB = 1 << 20


@dataclass
class Position:
    """The logs from `first` up to but excluding `next` are in the repository."""

    lineage: str
    run: str
    first: int
    next: int
    archived_to: int | None = None
    # Where the previous sequence of logs ended.
    gap_since: int | None = None


def record_base(base: Base) -> None:
    write_json(BASE_FILE, {"lineage": base.info.lineage, "run": base.run, "first": base.first_log})


def has_base(position: Position) -> bool:
    base = json.loads(BASE_FILE.read_text()) if BASE_FILE.exists() else {}
    return (base.get("lineage"), base.get("run")) == (position.lineage, position.run) and base["first"] >= position.first


class Archiver:
    def __init__(self) -> None:
        self.position = Position(**json.loads(POSITION_FILE.read_text())) if POSITION_FILE.exists() else None
        self.lineage: str | None = None
        self.poll_at = self.flush_at = 0.0
        # `Log.complete_to` of the logs that wait, by number.
        self.complete_to: dict[int, int] = {}
        self.queued = 0
        self.error: Failure | None = None

    def tick(self, config: Config, lineage: str | None) -> Json | None:
        if not config.engine.get("binary_log"):
            self.discard_leftovers(config)
            return None
        if time.monotonic() >= self.poll_at or lineage != self.lineage:
            self.lineage = lineage
            try:
                self.poll(config, Member(config))
                self.error = None
            except Failure as failure:
                self.error = failure
            self.poll_at = time.monotonic() + (POLL if lineage else config.engine["flush_seconds"])
        return self.report() if lineage else None

    def report(self) -> Json:
        report = {"lineage": self.lineage, "queued_bytes": self.queued, "error": self.error and self.error.to_json()}
        position = self.position
        if position is None or position.lineage != self.lineage:
            return report
        if has_base(position):
            return {**report, "archived_to": position.archived_to}
        return {**report, "archived_to": position.gap_since, "gap_since": position.gap_since, "needs_backup": True}

    def discard_leftovers(self, config: Config) -> None:
        """A server never removes the logs that it wrote before `binary_log` was turned off."""
        if time.monotonic() >= self.poll_at:
            self.poll_at = time.monotonic() + 60
            if (files := list(data_directory(config).glob(f"{LOG_NAME}.*"))) and not Member(config).state().logs:
                for file in files:
                    file.unlink()

    def poll(self, config: Config, member: Member) -> None:
        state = member.state()
        if not state.logs:
            raise Failure("binary-log-off", "the member has not been restarted with the binary log yet", "wait for the update: `muster op ls`")
        logs = member.logs()
        if self.lineage is None:
            return purge(member, logs, max(logs))
        waiting = sum(logs.values())
        if waiting > (shutil.disk_usage(member.directory).free + waiting) * DISK_SHARE:
            purge(member, logs, max(logs))
            logs = member.logs()
        position = self.follow(self.lineage, run_name(state.started, member.slot), logs)
        if time.monotonic() >= self.flush_at and state.synced:
            instant = now_ms() // 1000 * 1000
            # The causal read returns once this member has applied all that the cluster had committed.
            member.rows("SET SESSION wsrep_sync_wait=1; SELECT 1 FROM muster.beat LIMIT 1; SET SESSION wsrep_sync_wait=0; FLUSH LOCAL BINARY LOGS")
            logs = member.logs()
            if member.state().started != state.started:
                return None
            self.complete_to[max(logs) - 1] = instant
            self.flush_at = time.monotonic() + config.engine["flush_seconds"] - POLL / 2
        if position.next < max(logs):
            try:
                self.upload(LogStore(config.location(config.service, self.lineage)), member, position, logs)
            except ToolError:
                check_access(config.repository)
                raise
        return purge(member, logs, position.next)

    def follow(self, lineage: str, run: str, logs: dict[int, int]) -> Position:
        """Starts a new sequence if the present one cannot be continued."""
        old = self.position
        if old and (old.lineage, old.run) == (lineage, run) and old.next in logs:
            return old
        gap_since = None
        if old and old.lineage == lineage:
            gap_since = (old.archived_to or now_ms()) if has_base(old) else old.gap_since
        self.position, self.complete_to, self.queued = Position(lineage, run, max(logs), max(logs), None, gap_since), {}, 0
        write_json(POSITION_FILE, asdict(self.position))
        return self.position

    def upload(self, store: LogStore, member: Member, position: Position, logs: dict[int, int]) -> None:
        # A backlog is uploaded in portions, so that the disk is checked and the report is updated in between.
        deadline = time.monotonic() + 30
        try:
            while position.next < max(logs) and time.monotonic() < deadline:
                log = Log(position.run, position.next, self.complete_to.get(position.next, 0))
                store.upload(member.directory / log_file(log.number), log)
                self.complete_to.pop(log.number, None)
                position.next, position.archived_to = log.number + 1, log.complete_to or position.archived_to
                write_json(POSITION_FILE, asdict(position))
        finally:
            self.queued = -(-sum(size for number, size in logs.items() if position.next <= number < max(logs)) // MIB) * MIB


def purge(member: Member, logs: dict[int, int], before: int) -> None:
    if min(logs) < before:
        member.rows(f"PURGE BINARY LOGS TO '{log_file(before)}'")
