"""Patroni's quorum commit with two standbys, and the checks that make it safe without a clock (ADR 69).

It is selected here and not in `/config`, which members with an older launcher read too.
"""
# mypy: disable-error-code="import-not-found, misc"
import contextlib
import json
import logging
import os
import queue
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Collection
from typing import Any

import patroni.postgresql
from patroni import global_config
from patroni.collections import CaseInsensitiveSet

# A member with this tag votes, and asks for votes before it is promoted.
TAG = "quorum_commit"
POLL_SECONDS = 0.02
VOTE_SECONDS = 5
CATCH_UP_SECONDS = 1
RECEIVER = """SELECT pg_is_in_recovery(), current_setting('primary_conninfo'), a.pid, a.backend_start < pg_conf_load_time(), r.sender_host, r.sender_port
              FROM (SELECT) AS one LEFT JOIN pg_stat_activity a ON a.backend_type = 'walreceiver' LEFT JOIN pg_stat_wal_receiver r ON true"""
# A restarted standby requests WAL only after it has replayed its own. Until then its position is too low.
POSITION = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' WHERE pg_last_wal_receive_lsn() IS NOT NULL"

logger = logging.getLogger("muster")


class Config:
    """The global configuration, as the module that writes `synchronous_standby_names` must see it."""

    is_quorum_commit_mode = True

    def __getattr__(self, name: str) -> Any:
        return getattr(global_config, name)


class SyncHandler(patroni.postgresql.SyncHandler):
    def current_state(self, cluster: Any) -> Any:
        """A failover needs every standby, so there are at most two. Both must vote, and have the highest priority."""
        state, members = super().current_state(cluster), {member.name: member for member in cluster.members}
        ranked = sorted((members[name] for name in state.active), key=lambda it: (-it.sync_priority, it.name not in state.sync, it.name))
        kept = ranked[:global_config.synchronous_node_count]
        if len(kept) == 1 and kept[0].tags.get(TAG):
            kept += [it for it in ranked[1:] if it.tags.get(TAG) and it.sync_priority == kept[0].sync_priority][:1]
        active = CaseInsensitiveSet([member.name for member in kept])
        return state._replace(active=active, sync_confirmed=CaseInsensitiveSet(state.sync_confirmed & active))


def vote(ha: Any, query: Callable[[str], Any], revision: str) -> int | None:
    """This standby's final position, once the leader key of this revision has ended its replication from the old primary."""
    leader = ha.followed
    if not leader or str(leader.version) != revision:
        ha.wakeup()
        return None
    host, port = (str(leader.conn_kwargs()[part]) for part in ("host", "port"))
    is_standby, conninfo, receiver, predates_reload, *sender = query(RECEIVER)[0]
    if not is_standby or not {f"host={host}", f"port={port}"} <= set(conninfo.split()):
        return None
    if receiver and sender != [host, int(port)]:
        # PostgreSQL would end it only after replaying all that it has received.
        if predates_reload:
            with contextlib.suppress(ProcessLookupError):
                os.kill(receiver, signal.SIGTERM)
        return None
    return next((int(position) for (position,) in query(POSITION)), None)


def with_quorum(base: Any) -> Any:
    """Extends Patroni's class `Ha`."""

    class Ha(base):
        # The holder of the leader key in the last complete cycle.
        followed: Any = None
        # An operator has requested the promotion of this member, even if that loses commits.
        is_forced = False
        is_promoting = False
        # The last write of `/sync` may have taken effect without this member's knowledge, or may still do so.
        is_unsure = False
        known_sync: Any = None

        def __init__(self, daemon: Any) -> None:
            super().__init__(daemon)
            self.write_unchecked, self.dcs.write_sync_state = self.dcs.write_sync_state, self.write_sync_state

        def is_quorum_commit_mode(self) -> bool:
            return self.is_synchronous_mode() and not self.is_promoting

        def get_effective_tags(self) -> Any:
            return {**super().get_effective_tags(), TAG: True}

        def run_cycle(self) -> Any:
            result = super().run_cycle()
            self.followed = self.cluster.leader
            return result

        def write_sync_state(self, leader: str, voters: Collection[str] | None, quorum: int, version: Any = None) -> Any:
            if voters and not self.have_all_commits(CaseInsensitiveSet(voters), len(voters) - quorum):
                logger.warning("not changing /sync yet: %s may lack acknowledged commits", ", ".join(voters))
                self.wakeup()
                return None
            self.is_unsure = True
            if written := self.write_unchecked(leader, voters, quorum, version=version):
                self.is_unsure, self.known_sync = False, written
            return written

        def have_all_commits(self, voters: Any, copies: int) -> bool:
            """Whether each commit is on this many of these standbys. Patroni would remove one that alone has the latest."""
            before = CaseInsensitiveSet(self.known_sync.voters)
            if copies <= len(before & voters) - self.known_sync.quorum:
                return True
            server, deadline = self.state_handler, time.monotonic() + CATCH_UP_SECONDS
            while time.monotonic() < deadline:
                server.reset_cluster_info_state(None)
                # This also records the primary's position at the last change of `synchronous_standby_names`.
                state = server.sync_handler.current_state(self.cluster)
                flushed = {row["application_name"] for row in server.pg_stat_replication()
                           if row["application_name"] in voters and (row["flush_lsn"] or 0) >= server.sync_handler._primary_flush_lsn}
                if state.sync and state.sync <= voters and min(state.numsync, len(flushed)) >= copies:
                    return True
                time.sleep(POLL_SECONDS)
            return False

        def _maybe_enable_synchronous_mode(self) -> Any:
            """Patroni changes `synchronous_standby_names` to match the returned value, which therefore must be current."""
            sync = self.known_sync = super()._maybe_enable_synchronous_mode()
            if sync and not sync.leader_matches(self.state_handler.name):
                return self.write_sync_state(self.state_handler.name, None, 0, sync.version)
            return self.write_sync_state(sync.leader, sync.voters, sync.quorum, sync.version) if sync and self.is_unsure else sync

        def process_sync_replication(self) -> None:
            if not self.is_synchronous_mode():
                self.disable_synchronous_replication()
            elif self.state_handler.is_primary() and self.may_drop_standbys():
                if self.state_handler.synchronous_standby_names() == "*" and not global_config.is_synchronous_mode_strict:
                    self.state_handler.sync_handler.set_synchronous_standby_names(CaseInsensitiveSet())
                self._process_quorum_replication()

        def may_drop_standbys(self) -> bool:
            """A primary whose disk is stalled or failing must keep its standbys, which are its only possible successors."""
            streaming = {row["application_name"] for row in self.state_handler.pg_stat_replication()}
            if not streaming.issuperset(self.cluster.sync.voters):
                try:
                    with tempfile.TemporaryFile(buffering=0, dir=self.state_handler.data_dir) as file:
                        file.write(b"\0")
                        os.fsync(file.fileno())
                except OSError as error:
                    logger.warning("keeping the synchronous standby: cannot write to the data directory: %s", error)
                    return False
            return True

        def is_named(self) -> bool:
            return not self.sync_mode_is_active() or bool(self.cluster.sync.matches(self.state_handler.name, True))

        def is_candidate(self) -> bool:
            return bool(self.cluster.failover and self.cluster.failover.candidate == self.state_handler.name)

        def is_healthiest_node(self) -> bool:
            return bool(super().is_healthiest_node()) and (self.is_named() or self.is_candidate() or self.state_handler.is_primary())

        def process_unhealthy_cluster(self) -> Any:
            """Patroni sleeps while another member is the candidate of a switchover, but that one needs this member's vote."""
            is_voter = self.cluster.sync.quorum and self.cluster.sync.matches(self.state_handler.name)
            if is_voter and self.cluster.failover and not self.is_candidate() and not self.is_healthiest_node():
                self._rewind.trigger_check_diverged_lsn()
                return self.follow("demoting self for the candidate", "waiting for the candidate")
            return super().process_unhealthy_cluster()

        def acquire_lock(self) -> Any:
            self.is_forced = self.is_candidate() and not self.cluster.failover.leader
            return super().acquire_lock()

        def process_sync_replication_prepromote(self) -> bool:
            """Patroni checks `/sync` and the positions before it takes the leader key. The old primary can commit in between.

            Without quorum commit, the inherited method empties `/sync` if it is still the revision that is checked here.
            """
            if not (self.is_named() and self.wins_votes()):
                if not self.is_forced:
                    logger.warning("not promoting: this member may lack acknowledged commits")
                    self.release_leader_key_voluntarily()
                    return False
                # A consumer can be ahead of this member, and would skip commits unnoticed. Without its slot, it fails instead.
                self.state_handler.query("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_type = 'logical'")
            self.is_promoting = True
            try:
                return bool(super().process_sync_replication_prepromote())
            finally:
                self.is_promoting = False

        def wins_votes(self) -> bool:
            """Whether enough of the others in `/sync` have stopped replicating from the old primary, and are not ahead."""
            sync, name = self.cluster.sync, self.state_handler.name
            missing = sync.quorum if self.sync_mode_is_active() and not sync.leader_matches(name) else 0
            if not missing or not self.cluster.leader:
                return not missing
            others = [member for member in self.cluster.members if member.name != name and sync.matches(member.name, True)]
            votes: queue.SimpleQueue[tuple[str, int]] = queue.SimpleQueue()
            ended, deadline = threading.Event(), time.monotonic() + VOTE_SECONDS
            for member in others:
                threading.Thread(target=self.ask, args=(member, self.cluster.leader.version, votes, ended), daemon=True).start()
            with contextlib.suppress(queue.Empty):
                while missing:
                    voter, position = votes.get(timeout=max(0, deadline - time.monotonic()))
                    self.state_handler.reset_cluster_info_state(None)
                    if position <= self.state_handler.last_operation():
                        missing -= 1
                    elif not sync.leader_matches(voter):
                        break
            ended.set()
            return not missing

        def ask(self, member: Any, revision: Any, votes: queue.SimpleQueue[tuple[str, int]], ended: threading.Event) -> None:
            while not ended.is_set():
                # Any failure of the request only means that there is no vote yet.
                with contextlib.suppress(Exception):
                    response = self.patroni.request(member, endpoint=f"vote/{revision}", timeout=1, retries=0)
                    votes.put((member.name, int(json.loads(response.data)["position"])))
                    return
                ended.wait(POLL_SECONDS)

    return Ha
