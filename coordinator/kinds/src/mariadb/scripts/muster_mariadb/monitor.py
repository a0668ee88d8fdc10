"""Samples the server, and carries out the election of the writer."""
import contextlib
import time
from collections.abc import Callable

from . import admission, config, election, galera, peers, sessions, sql, tables
from .log import log
from .protocol import NIL_UUID, POLL_INTERVAL, Status
from .sql import Connection, rows
from .state import SAMPLE_LIFETIME, State, has_all_data
from .volume import Volume, write

NON_PRIMARY_TIMEOUT = 5.0
READ_ONLY_RETRY = 5.0
# While nothing has changed for STEADY_AFTER, a complete sample is taken at this interval.
STEADY_INTERVAL, STEADY_AFTER = 1.0, 5.0
ROLES = "SELECT node_uuid, (SELECT node FROM muster.writer WHERE id=1) FROM mysql.wsrep_cluster_members"
COUNTERS = "SHOW GLOBAL STATUS WHERE Variable_name IN ('Threads_connected', 'wsrep_flow_control_paused_ns')"


class Monitor:
    def __init__(self, state: State, volume: Volume, read_only_replicas: bool, kill_server: Callable[[], None]) -> None:
        self.state, self.volume, self.read_only_replicas, self.kill_server = state, volume, read_only_replicas, kill_server
        self.db: Connection = None
        self.succession = election.Succession(state.name)
        self.primary_at = self.read_only_due = 0.0
        self.recorded_view = ""
        self.roles: tuple[object, ...] = ()
        self.changed_at = self.stepped_at = 0.0

    def watch(self) -> float:
        """A complete sample is expensive, so one query confirms the last one while the cluster is steady."""
        state, now, before = self.state, time.monotonic(), self.roles
        self.roles = ()
        if self.db is not None and state.current(now).get("synced") and not state.sample.get("awaits"):
            with contextlib.suppress(*sql.ERRORS):
                self.roles = rows(self.db, ROLES if state.cluster else "SELECT 1")
        if not self.roles or self.roles != before:
            self.changed_at = now
        if now - self.changed_at >= STEADY_AFTER and time.monotonic() - self.stepped_at < STEADY_INTERVAL:
            state.sampled_at = now
            return POLL_INTERVAL
        self.stepped_at = now
        return self.step()

    def step(self) -> float:
        state = self.state
        try:
            if self.db is None:
                self.db = sql.connect()
                if not state.sampled_at:
                    self.volume.sync_data()
                if state.cluster:
                    # Without it, writes to a table that Galera does not replicate would silently stay on one member.
                    rows(self.db, "SET GLOBAL wsrep_mode='STRICT_REPLICATION'")
            self.poll()
        except sql.ERRORS as error:
            if state.sampled_at and time.monotonic() - state.sampled_at > SAMPLE_LIFETIME:
                state.why = f"does not answer: {error}"[:200]
            sql.close(self.db)
            self.db = None
            state.donor_available = not state.sampled_at and bool(admission.in_primary(peers.statuses()))
        return POLL_INTERVAL

    def poll(self) -> None:
        state = self.state
        sample = self.sample_cluster() if state.cluster else self.sample_single()
        sample["version"] = self.db.get_server_info().removeprefix("5.5.5-")
        # In this order, so that no thread takes the previous sample for a current one.
        state.sample, state.sampled_at = sample, time.monotonic()
        state.why = "" if sample["synced"] else sample["state"] if sample["primary"] else "no primary component"
        # After a stall, the server needs a suspect timeout to notice that it was evicted.
        if not sample["writer"] or sample.get("view") != state.replaced_in:
            state.replaced_in = None
        self.sample_pressure()
        if not sample["synced"]:
            return
        if not sample["writer"]:
            self.make_read_only()
        if state.cluster:
            self.record_progress(sample["uuid"])
        if self.volume.attempts.exists():
            self.volume.attempts.unlink()

    def sample_single(self) -> Status:
        return {"synced": True, "writer": True, "uuid": tables.identity(self.db), "size": 1}

    def sample_cluster(self) -> Status:
        read_only, mode = rows(self.db, "SELECT @@global.read_only, @@global.wsrep_mode")[0]
        self.state.read_only = read_only in (1, "ON")
        wanted = "STRICT_REPLICATION" + (",REQUIRED_PRIMARY_KEY" if config.load()["require_primary_key"] else "")
        if mode != wanted:
            rows(self.db, "SET GLOBAL wsrep_mode=%s", (wanted,))
        values = galera.variables(self.db)
        sample = galera.sample(values, self.state.gcache_bytes)
        if values["wsrep_cluster_status"] == "Primary":
            self.primary_at = time.monotonic()
        elif self.primary_at and time.monotonic() - self.primary_at > NON_PRIMARY_TIMEOUT and not self.state.leaving:
            # See `admission.with_new_identities`.
            log("outside the primary component: restarting, so that the last view can be restored")
            self.kill_server()
        if has_all_data(sample):
            sample.update(self.elect(sample["synced"]))
        if sample["bans"] and sample["primary"]:
            galera.clear_evictions(self.db, values["wsrep_evs_evict_list"])
        return sample

    def elect(self, synced: bool) -> Status:
        name = self.state.name
        writer, members = self.observe_writer()
        if election.should_claim(synced, writer, members):
            log(f"the writer {writer} is not in the view: taking over")
            tables.replace_writer(self.db, writer, name)
            writer, members = self.observe_writer()
        waits = self.succession.must_wait(writer, members, time.monotonic(), peers.status)
        # Proxies are admitted according to the previous sample until this one is published.
        if writer != name and not self.state.sample.get("writer"):
            self.end_proxy_sessions()
        return {"writer": writer == name, "members": sorted(members), "awaits": waits}

    def observe_writer(self) -> tuple[str, list[str]]:
        """A new writer leaves read-only mode here, before the proxies learn of it. That takes no lock."""
        members = galera.names(self.db)
        writer = tables.writer(self.db, self.state.name)
        if writer == self.state.name and self.state.read_only:
            rows(self.db, "SET GLOBAL read_only=OFF")
            self.state.read_only = False
        return writer, members

    def end_proxy_sessions(self) -> None:
        """Once every proxy has left a former writer, their remaining sessions end, including those of readers."""
        proxies = self.state.proxies
        abandoned = proxies.admitted and not proxies.route_here(time.monotonic())
        if abandoned and sessions.kill(self.db, lambda _, address: address in proxies.admitted):
            proxies.admitted = frozenset()

    def make_read_only(self) -> None:
        """The statement waits for running writes, so the proxies' sessions must have ended. With Galera it would desync the member."""
        state, now = self.state, time.monotonic()
        if self.read_only_replicas and now >= self.read_only_due and not (state.read_only or state.proxies.admitted or state.stop.is_set()):
            self.read_only_due = now + READ_ONLY_RETRY
            sql.locally(self.db, "SET STATEMENT lock_wait_timeout=1 FOR SET GLOBAL read_only=ON")

    def sample_pressure(self) -> None:
        now = time.monotonic()
        if now - self.state.pressure.sampled >= 1:
            counters = {name.lower(): int(value) for name, value in rows(self.db, COUNTERS)}
            limit = rows(self.db, "SELECT @@global.max_connections")[0][0]
            self.state.pressure.add(now, counters["threads_connected"], limit, counters.get("wsrep_flow_control_paused_ns", 0))

    def record_progress(self, uuid: str) -> None:
        """Saves what `startup` needs: the cluster UUID, and the last view in which this member had all writes."""
        if uuid not in (NIL_UUID, self.state.history):
            write(self.volume.history, uuid)
            self.state.history = uuid
        view, nodes = self.volume.last_view()
        if view in ("", self.recorded_view):
            return
        applied = galera.addresses(self.db)
        if set(applied) == nodes:
            write(self.volume.complete_view, f"{view}\n{sum(map(bool, applied.values()))}")
            self.recorded_view = view
