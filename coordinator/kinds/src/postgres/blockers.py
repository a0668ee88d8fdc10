"""Names the session that blocks a server, and ends the readers that block a replay which is needed: blockers.py REQUEST.

It watches for some seconds, and then prints the `Report` of kind/blockers.rs. PostgreSQL itself waits for a reader until
`max_standby_streaming_delay` has passed, even during a promotion, and does not reload that parameter meanwhile (ADR 61).
"""
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

Row = dict[str, Any]

DATA = Path("/data/pgdata")
ENDED = Path("/tmp/muster-ended-session")
ENDED_SHOWN_SECONDS = 60
# A conflict must last for this long before a session is ended, and for `NAMED_SECONDS` before it is reported.
CONFIRM_SECONDS, NAMED_SECONDS = 0.2, 2
AGE_MIN_SECONDS = 10
SESSION = """json_build_object('number', pid, 'id', {id}, 'user', usename, 'application', application_name, 'client', host(client_addr),
  'seconds', extract(epoch FROM now() - coalesce(xact_start, state_change))::int8, 'xmin', backend_xmin::text::int8, 'database', datid::int8,
  'database_name', datname)"""
STANDBY = """SELECT json_build_object('startup', pid,
  'conflict', CASE WHEN wait_event_type IN ('Lock', 'BufferPin') THEN wait_event_type WHEN wait_event LIKE 'RecoveryConflict%' THEN wait_event END,
  'replayed', (pg_last_wal_replay_lsn() - '0/0')::int8, 'received', (coalesce(pg_last_wal_receive_lsn(), '0/0') - '0/0')::int8,
  'receiver', (SELECT pid FROM pg_stat_wal_receiver WHERE status = 'streaming'),
  'readers', (SELECT coalesce(json_agg({session} ORDER BY xact_start), '[]') FROM pg_stat_activity
    WHERE backend_type = 'client backend' AND xact_start IS NOT NULL AND pid <> pg_backend_pid()))
FROM pg_stat_activity WHERE backend_type = 'startup'"""
LOCK_HOLDERS = """SELECT json_agg(held.pid) FROM pg_locks wanted JOIN pg_locks held USING (database, relation)
WHERE wanted.pid = {} AND NOT wanted.granted AND held.granted"""
TABLE_READERS = """SELECT json_agg(pid) FROM pg_locks WHERE relation = pg_filenode_relation({}, {})
AND database IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))"""
# Waiting is the purpose of advisory locks, and of CREATE INDEX CONCURRENTLY. A write check, or a commit that waits for the standby,
# holds its locks only because commits are slow. Ending such a commit would make it visible before it is replicated.
PRIMARY = """SELECT {session} FROM pg_stat_activity WHERE backend_type = 'client backend' AND wait_event_type IS DISTINCT FROM 'Lock'
AND wait_event IS DISTINCT FROM 'SyncRep' AND usename IS DISTINCT FROM 'muster_probe' AND pid IN (
  WITH RECURSIVE blockers(pid) AS (
    SELECT unnest(pg_blocking_pids(pid)) FROM (
      SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE backend_type = 'client backend' AND locktype NOT IN ('advisory', 'virtualxid')
        AND waitstart < now() - interval '{seconds} s' ORDER BY waitstart LIMIT 10) waiting
    UNION SELECT unnest(pg_blocking_pids(pid)) FROM blockers)
  SELECT pid FROM blockers)
ORDER BY xact_start LIMIT 1"""


def waldump(start: int, *options: str) -> str:
    """Describes received WAL. The output is incomplete if a file is missing."""
    files = sorted(DATA.glob(f"pg_wal/{'?' * 8}{start >> 32:08X}{start >> 24 & 0xFF:08X}"))
    if not files:
        return ""
    argv = ["pg_waldump", f"--path={files[-1].parent}", f"--timeline={int(files[-1].name[:8], 16)}", f"--start={lsn(start)}", *options]
    return subprocess.run(argv, capture_output=True, text=True, errors="replace", check=False).stdout


def lsn(position: int) -> str:
    return f"{position >> 32:X}/{position & 0xFFFFFFFF:X}"


def is_sync_standby(patroni: str) -> bool:
    import urllib.request
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{patroni}/patroni", timeout=1) as response:
            return bool(json.load(response).get("sync_standby"))
    except (OSError, ValueError):
        return False


def has_changed(sample: Row) -> bool:
    """Whether a standby needs another sample. The startup process shows in its title that it is waiting."""
    try:
        is_waiting = Path(f"/proc/{sample['startup']}/cmdline").read_bytes().rstrip(b"\0 ").endswith(b" waiting")
    except OSError:
        return True
    return is_waiting or not Path(f"/proc/{sample['receiver']}").exists() or (DATA / "promote").exists()


class Watch:
    def __init__(self, request: Row) -> None:
        self.request, self.session = request, SESSION.format(id=request["id"])
        # The position at which replay is blocked, since when, and how far the WAL after it has been searched.
        self.position, self.since, self.searched = 0, 0.0, 0
        self.blocker: Row | None = None
        self.ended: list[Row] = []

    def query(self, statement: str, database: str = "postgres") -> Any:
        output = subprocess.run([*self.request["client"], statement], env={**os.environ, "PGDATABASE": database, "PGCLIENTENCODING": "UTF8"},
                                check=True, capture_output=True, encoding="utf-8", errors="replace").stdout
        return json.loads(output) if output.strip() else None

    def blockers(self, sample: Row) -> list[Row]:
        """The readers that replay is waiting for. Where the server does not tell, it is the oldest that it can be."""
        readers: list[Row] = sample["readers"]
        if sample["conflict"] == "Lock":
            holders = self.query(LOCK_HOLDERS.format(sample["startup"])) or []
            return [reader for reader in readers if reader["number"] in holders]
        # Replay waits only for transactions that were open when it reached the record.
        readers = [reader for reader in readers if reader["seconds"] + 1 >= time.monotonic() - self.since]
        record = waldump(sample["replayed"], "--limit=1")
        relation = re.search(r"\brel:? (\d+)/(\d+)/(\d+)", record)
        if relation and int(relation[2]):
            readers = [reader for reader in readers if reader["database"] == int(relation[2])]
        if sample["conflict"] == "BufferPin" and relation and readers:
            holders = self.query(TABLE_READERS.format(relation[1], relation[3]), readers[0]["database_name"])
            return [reader for reader in readers if not holders or reader["number"] in holders][:1]
        horizon = re.search(r"(?:snapshotConflictHorizon|latestRemovedXid|cutoff xid):? (?:\d+:)?(\d+)", record)
        # Transaction IDs wrap around. A transaction that has taken a newer snapshot since is still waited for.
        certain = [reader for reader in readers if horizon and reader["xmin"] and (int(horizon[1]) - reader["xmin"]) % 2**32 < 2**31]
        return certain or readers[:1]

    def commit_waits(self, sample: Row) -> bool:
        """A commit with `synchronous_commit = remote_apply` says so in its record."""
        commits = waldump(max(self.searched, sample["replayed"]), f"--end={lsn(sample['received'])}", "--rmgr=Transaction")
        if re.search(r"; apply_feedback\b", commits):
            return True
        for high, low in re.findall(r" lsn: (\w+)/(\w+),", commits[-4096:]):
            self.searched = int(high, 16) << 32 | int(low, 16)
        return False

    def need(self, sample: Row) -> str | None:
        """What is waiting for this replay. Only the startup process can start a WAL receiver."""
        if not sample["receiver"] or (DATA / "promote").exists():
            return "failover"
        if self.request["needed"]:
            return "role"
        is_synchronous = self.request["synchronous"]
        if is_synchronous and not is_sync_standby(self.request["patroni"]):
            return None
        if sample["received"] - sample["replayed"] > self.request["lag_max"]:
            return "lag"
        return "commits" if is_synchronous and self.commit_waits(sample) else None

    def end(self, readers: list[Row], need: str, sample: Row) -> None:
        """The ID names one transaction. If replay has advanced meanwhile, the evidence is outdated."""
        self.wake(sample)
        time.sleep(0.03)
        ids = ", ".join(f"'{reader['id']}'" for reader in readers)
        ended = self.query(f"""SELECT json_agg(pid) FILTER (WHERE pg_terminate_backend(pid)) FROM pg_stat_activity
            WHERE {self.request['id']} IN ({ids}) AND pg_last_wal_replay_lsn() = '{lsn(sample['replayed'])}' AND pg_is_in_recovery()""") or []
        self.ended += [{**reader, "need": need} for reader in readers if reader["number"] in ended]
        if self.ended:
            with contextlib.suppress(OSError):
                ENDED.write_text(json.dumps({**self.ended[0], "others": len(self.ended) - 1}))
        deadline = time.monotonic() + 2
        while any(Path(f"/proc/{pid}").exists() for pid in ended) and time.monotonic() < deadline:
            time.sleep(0.01)
        self.wake(sample)
        self.since = time.monotonic()

    def wake(self, sample: Row) -> None:
        """The startup process takes up to a second to notice that a reader has ended."""
        with contextlib.suppress(OSError):
            os.kill(sample["startup"], signal.SIGUSR1)

    def step(self, sample: Row) -> float:
        """Returns the time until the next sample of a standby."""
        self.blocker = None
        if not sample["conflict"]:
            self.position = 0
            return 0.1 if sample["readers"] and not sample["receiver"] else 0.5
        if sample["replayed"] != self.position:
            self.position, self.since = sample["replayed"], time.monotonic()
        waited = time.monotonic() - self.since
        if waited < CONFIRM_SECONDS:
            return CONFIRM_SECONDS - waited
        need, readers = self.need(sample), self.blockers(sample)
        if need and readers:
            self.end(readers, need, sample)
            return 0
        if readers and waited >= NAMED_SECONDS and readers[0]["seconds"] >= AGE_MIN_SECONDS:
            self.blocker = {**readers[0], "blocks": "replay"}
        # The loss of the primary ends this early.
        deadline = time.monotonic() + 1
        while time.monotonic() < deadline and Path(f"/proc/{sample['receiver']}").exists():
            time.sleep(0.05)
        return 0 if sample["receiver"] else CONFIRM_SECONDS

    def run(self) -> None:
        deadline = time.monotonic() + self.request["seconds"]
        while True:
            try:
                sample = self.query(STANDBY.format(session=self.session))
                if sample is None:
                    time.sleep(max(deadline - time.monotonic(), 0))
                    blocker = self.query(PRIMARY.format(session=self.session, seconds=AGE_MIN_SECONDS))
                    self.blocker = blocker and {**blocker, "blocks": "sessions"}
                    return
                time.sleep(self.step(sample))
                while not self.position and not self.ended and not has_changed(sample) and time.monotonic() < deadline:
                    time.sleep(0.1)
            except subprocess.CalledProcessError:
                # The agent takes a successful probe for proof that the member has data.
                if time.monotonic() >= deadline:
                    sys.exit(1)
                time.sleep(1)
            else:
                # The report can wait, because the next run starts with a gap.
                is_urgent = sample["readers"] and not sample["receiver"] and sample["received"] > sample["replayed"]
                if time.monotonic() >= deadline or (self.ended and not is_urgent):
                    return


def main() -> None:
    watch, ended = Watch(json.loads(sys.argv[1])), None
    watch.run()
    with contextlib.suppress(OSError, ValueError):
        if time.time() - ENDED.stat().st_mtime < ENDED_SHOWN_SECONDS:
            ended = json.loads(ENDED.read_text())
    print(json.dumps({"blocker": watch.blocker, "ended": ended}))


if __name__ == "__main__":
    main()
