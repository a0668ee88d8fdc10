"""Reports on a standby that may block its replay forever, with the probe that watches them."""
import subprocess
import time
from typing import Any

from cluster import Cluster, Member
from lab import docker, wait
from watcher import Watcher

CLIENT = ["psql", "-XAtq", "-h", "/run/postgresql", "-U", "postgres", "-c"]
SNAPSHOT = ("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM orders")
CONFLICT = "SELECT wait_event_type IN ('Lock', 'BufferPin') OR wait_event LIKE 'RecoveryConflict%' FROM pg_stat_activity WHERE backend_type = 'startup'"
VACUUM = ("DELETE FROM orders WHERE id % 2 = 0", "VACUUM orders")


class Readers(Cluster):
    def setUp(self) -> None:
        super().setUp()
        self.leader.sql("CREATE DATABASE other", "CREATE TABLE orders WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 1000) AS id")
        self.standby.sql("ALTER SYSTEM SET max_standby_streaming_delay = -1", "SELECT pg_reload_conf()")
        self.await_replay()

    def await_replay(self) -> None:
        position = self.leader.sql("SELECT pg_current_wal_lsn()")
        wait("replay", lambda: self.standby.sql(f"SELECT pg_last_wal_replay_lsn() >= '{position}'") == "t", 30)

    def watch(self, member: Member, **more: Any) -> Watcher:
        request = {"client": CLIENT, "synchronous": True, "lag_max": 64 << 20, "patroni": f"{self.host}:{member.rest_port}"}
        return Watcher(self, member.container, "postgres", **request | more)

    def session(self, name: str, *statements: str, member: Member | None = None) -> subprocess.Popen[str]:
        """Returns once it has run the statements. Its transaction stays open."""
        member = member or self.standby
        client = member.psql(*statements, f"SET application_name = {name}", "\\! sleep 600")
        self.addCleanup(client.kill)
        wait(name, lambda: self.is_open(name, member))
        return client

    def is_open(self, name: str, member: Member | None = None) -> bool:
        return (member or self.standby).sql(f"SELECT count(*) FROM pg_stat_activity WHERE application_name = '{name}'") == "1"

    def block(self, *statements: str) -> None:
        self.leader.sql(*statements, "INSERT INTO ledger VALUES (gen_random_uuid())")
        wait("the conflict", lambda: self.standby.sql(CONFLICT) == "t", 20)

    def test_a_report_runs_and_is_named_until_the_primary_is_lost(self) -> None:
        self.session("report", *SNAPSHOT)
        self.block(*VACUUM)
        watcher = self.watch(self.standby)
        watcher.await_report("blocker", application="report", blocks="replay")
        watcher.stopped.set()
        time.sleep(6)
        docker("kill", self.leader.container)
        self.delete_leader_key()
        wait("the leader key", lambda: self.key("leader")[0] == self.standby.name, 30)
        time.sleep(5)
        self.assertFalse(self.standby.is_primary(), "PostgreSQL promotes without the probe")
        watcher = self.watch(self.standby)
        wait("the promotion", self.standby.is_primary, 5)
        watcher.await_report("ended", application="report", need="failover")
        self.assertEqual(len(self.standby.rows()), 1)

    def test_each_conflict_ends_only_its_reader(self) -> None:
        watcher = self.watch(self.standby)
        self.session("elsewhere", "\\c other", "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT 1")
        # The rows of a rolled back insert are removed without a snapshot conflict.
        self.leader.sql("CREATE TABLE pinned AS SELECT 1 AS id",
                        "BEGIN", "INSERT INTO pinned SELECT generate_series(1, 50)", "ROLLBACK")
        self.await_replay()
        cases = {
            "snapshot": (SNAPSHOT, VACUUM),
            "lock": (("BEGIN", "SELECT count(*) FROM orders"), ("ALTER TABLE orders ADD note text",)),
            "pin": (("BEGIN", "DECLARE c CURSOR FOR SELECT * FROM pinned", "FETCH c"), ("VACUUM FREEZE pinned",)),
        }
        self.session("idle", "BEGIN", "SELECT 1")
        for name, (reads, writes) in cases.items():
            with self.subTest(name):
                self.session(name, *reads)
                self.block(*writes)
                time.sleep(2)
                self.assertTrue(self.is_open(name), "nothing waits for the replay")
                began = time.monotonic()
                self.leader.sql("SET synchronous_commit = remote_apply", "INSERT INTO ledger VALUES (gen_random_uuid())")
                self.assertLess(time.monotonic() - began, 5)
                watcher.await_report("ended", application=name, need="commits", others=0)
                self.assertTrue(self.is_open("elsewhere") and self.is_open("idle"))

    def test_a_candidate_may_not_fall_far_behind(self) -> None:
        watcher = self.watch(self.standby, lag_max=4 << 20)
        self.session("report", *SNAPSHOT)
        self.block(*VACUUM)
        self.leader.sql("INSERT INTO orders SELECT generate_series(1, 200000)")
        watcher.await_report("ended", application="report", need="lag")
        self.await_replay()
        self.session("dump", *SNAPSHOT)
        self.block(*VACUUM)
        watcher.request["needed"] = True
        watcher.await_report("ended", application="dump", need="role")

    def test_the_head_of_a_queue_of_locks_is_named_and_not_ended(self) -> None:
        self.session("forgotten", "BEGIN", "SELECT count(*) FROM orders", member=self.leader)
        for statement in ("ALTER TABLE orders ADD note text", "SELECT count(*) FROM orders"):
            self.addCleanup(self.leader.psql(statement).kill)
            time.sleep(1)
        self.watch(self.leader, needed=True).await_report("blocker", application="forgotten", blocks="sessions")
        self.assertTrue(self.is_open("forgotten", self.leader))

    def test_a_commit_that_waits_for_the_standby_is_not_named(self) -> None:
        self.session("report", *SNAPSHOT)
        self.block(*VACUUM)
        for _ in range(2):
            self.addCleanup(self.leader.psql("SET synchronous_commit = remote_apply", "UPDATE orders SET id = 1 WHERE id = 1").kill)
        waits = "SELECT string_agg(wait_event, ' ' ORDER BY lower(wait_event)) FROM pg_stat_activity WHERE query LIKE 'UPDATE orders%' AND xact_start < now() - interval '11 s'"
        wait("the queue", lambda: self.leader.sql(waits) == "SyncRep transactionid", 30)
        watcher = self.watch(self.leader)
        wait("a report", lambda: watcher.reports, 30)
        self.assertIsNone(watcher.reports[0]["blocker"])
