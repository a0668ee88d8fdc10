"""Quorum commit with three members. The tests of `Safety` also run with Patroni's own, which loses a commit in each."""
import json
import re
import subprocess
import time
from typing import Any

from cluster import Cluster, Member
from lab import docker, wait


def insert(entry: str) -> str:
    return f"INSERT INTO ledger VALUES ('{entry}')"


def is_acknowledged(client: subprocess.Popen[str], seconds: float) -> bool:
    try:
        client.communicate(timeout=seconds)
    except subprocess.TimeoutExpired:
        client.kill()
        client.communicate()
    return client.returncode == 0


class Three(Cluster):
    """`standby` and `other` are both synchronous."""

    def setUp(self) -> None:
        super().setUp()
        self.other = Member(self, "third")
        self.await_voters(self.standby, self.other)

    def voters(self) -> Any:
        return json.loads(self.key("sync")[0] or "{}").get("sync_standby")

    def await_voters(self, *members: Member) -> None:
        names = sorted(member.name for member in members)
        wait(f"the standbys {names}", lambda: self.voters() == ",".join(names), 120)
        wait("the primary's setting", lambda: all(name in self.leader.sql("SHOW synchronous_standby_names") for name in names))

    def slow_down(self, member: Member) -> None:
        """It stays connected, but receives nothing."""
        self.leader.sql("ALTER SYSTEM SET wal_sender_timeout = 0", "SELECT pg_reload_conf()")
        sender = self.leader.sql(f"SELECT pid FROM pg_stat_replication WHERE application_name = '{member.name}'")
        docker("exec", self.leader.container, "sh", "-c", f"kill -STOP {sender}")

    def lose_primary(self) -> None:
        docker("kill", self.leader.container)
        self.delete_leader_key()


class Safety(Three):
    def test_two_losses_in_turn(self) -> None:
        self.slow_down(self.standby)
        self.leader.sql(insert("on the other standby"))
        docker("kill", self.other.container)
        wait("its decision", lambda: "not changing /sync yet" in self.leader.logs() or self.voters() == self.standby.name, 60)
        self.lose_primary()
        time.sleep(6)
        self.assertEqual((self.standby.is_primary(), self.standby.rows()), (not self.is_extended, set()))

    def test_an_old_primary_that_still_reaches_the_other_standby(self) -> None:
        for member in (self.leader, self.other):
            member.hold("cycle")
            member.await_held("cycle")
        self.leader.rest_link.cut()
        self.delete_leader_key()
        wait("its decision", lambda: "not promoting" in self.standby.logs() or self.standby.is_primary(), 60)
        self.leader.sql(insert("late"))
        docker("kill", self.leader.container)
        self.other.let_go("cycle")
        primary = wait("a primary", lambda: next((it for it in (self.standby, self.other) if it.is_primary()), None), 60)
        self.assertEqual(primary.rows(), {"late"} if self.is_extended else set())


class Unmodified(Safety):
    is_extended = False
    settings: dict[str, Any] = {"loop_wait": 1, "synchronous_mode": "quorum"}  # noqa: RUF012


class Availability(Three):
    def test_a_slow_standby_delays_no_commit_and_is_not_promoted(self) -> None:
        self.slow_down(self.standby)
        self.assertTrue(is_acknowledged(self.leader.psql(insert("fast")), 2))
        self.lose_primary()
        wait("the promotion", self.other.is_primary, 30)
        self.leader = self.other
        self.await_voters(self.standby)
        wait("the row on both", lambda: self.standby.rows() == self.other.rows() == {"fast"})

    def test_a_switchover_and_then_two_losses(self) -> None:
        self.leader.sql(insert("first"))
        self.put("failover", json.dumps({"leader": self.leader.name, "member": self.other.name}))
        wait("the switchover", self.other.is_primary, 30)
        old, self.leader = self.leader, self.other
        self.await_voters(old, self.standby)
        docker("kill", self.standby.container)
        self.assertTrue(is_acknowledged(self.leader.psql(insert("second")), 2))
        self.await_voters(old)
        self.lose_primary()
        wait("the promotion", old.is_primary, 30)
        self.assertEqual(old.rows(), {"first", "second"})

    def test_a_switchover_to_a_third_replica(self) -> None:
        fourth = Member(self, "fourth")
        wait("its replication", lambda: fourth.get("/patroni").get("replication_state") == "streaming", 120)
        self.leader.sql(insert("first"))
        docker(*self.switchover_script(fourth, standbys=3))
        old, self.leader = self.leader, fourth
        wait("one of two standbys", lambda: re.fullmatch(r"ANY 1 \(\w+,\w+\)", fourth.sql("SHOW synchronous_standby_names")), 60)
        self.assertTrue(is_acknowledged(fourth.psql(insert("second")), 2))
        self.assertEqual(fourth.rows(), {"first", "second"})
        self.assertNotIn("QuorumError", old.logs() + fourth.logs())

    def test_a_switchover_makes_no_commit_wait_for_a_slow_replica(self) -> None:
        fourth = Member(self, "fourth")
        wait("its replication", lambda: fourth.get("/patroni").get("replication_state") == "streaming", 120)
        self.slow_down(self.standby)
        self.leader.sql(insert("first"))
        script = subprocess.Popen(["docker", *self.switchover_script(fourth, standbys=3)], stderr=subprocess.PIPE, text=True)
        self.enterContext(script)
        self.addCleanup(script.kill)
        while script.poll() is None:
            self.assertTrue(is_acknowledged(self.leader.psql("INSERT INTO ledger VALUES (gen_random_uuid())"), 5))
        self.assertIn(f"commits would wait for {self.standby.name},", script.communicate()[1])
        self.assertEqual((script.returncode, self.leader.is_primary()), (1, True))

    def test_a_standby_with_an_older_launcher_gets_no_partner(self) -> None:
        docker("kill", self.other.container)
        self.await_voters(self.standby)
        self.is_extended = False
        older = Member(self, "fourth")
        wait("its replication", lambda: older.get("/patroni").get("replication_state") == "streaming", 120)
        time.sleep(3)
        self.assertEqual(self.voters(), self.standby.name)
        docker("kill", self.standby.container)
        self.await_voters(older)
        self.leader.sql(insert("kept"))
        self.lose_primary()
        wait("the promotion", older.is_primary, 30)
        self.assertEqual(older.rows(), {"kept"})
