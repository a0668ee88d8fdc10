"""A full outage of an asynchronous service, in which the primary has a commit that its replica lacks, and returns last."""
import time
from typing import Any

from cluster import Cluster
from lab import docker, wait


class Asynchronous(Cluster):
    settings: dict[str, Any] = {"loop_wait": 1, "synchronous_mode": False}  # noqa: RUF012

    def await_standby(self) -> None:
        wait("the replica", lambda: self.standby.get("/patroni").get("replication_state") == "streaming", 240)
        wait("the list of members", lambda: self.standby.name in str(self.key("failsafe")[0]), 60)

    def start_replica_alone(self) -> None:
        wait("the table", lambda: self.standby.rows() == set())
        self.cut_peers()
        self.leader.sql("INSERT INTO ledger VALUES ('last')")
        docker("kill", self.leader.container, self.standby.container)
        self.delete_leader_key()
        docker("start", self.standby.container)
        wait("its decision", lambda: "not promoting yet" in self.standby.logs() or self.standby.is_primary(), 60)
        time.sleep(3)


class Extended(Asynchronous):
    def test_the_replica_waits_for_the_primary(self) -> None:
        self.start_replica_alone()
        self.assertFalse(self.standby.is_primary())
        for member in (self.leader, self.standby):
            member.database_link.restore()
            member.rest_link.restore()
        docker("start", self.leader.container)
        wait("the primary", self.leader.is_primary, 60)
        wait("its last commit on the replica", lambda: self.standby.rows() == {"last"}, 60)

        # A replica that has streamed does not wait.
        time.sleep(2)
        docker("kill", self.leader.container)
        self.delete_leader_key()
        wait("the promotion", self.standby.is_primary, 30)

    def test_an_operator_ends_the_wait(self) -> None:
        self.start_replica_alone()
        self.put("failover", f'{{"member": "{self.standby.name}"}}')
        wait("the promotion", self.standby.is_primary, 30)


class Unmodified(Asynchronous):
    is_extended = False

    def test_the_last_commit_is_lost(self) -> None:
        # After a restart within 3 s of the server's start, it can take one of its threads for the server.
        time.sleep(4)
        self.start_replica_alone()
        self.assertEqual((self.standby.is_primary(), self.standby.rows()), (True, set()))
