"""The agent's transaction that frees a fenced primary's leader key, against Patroni held at the points that matter."""
import json
import os
import subprocess
from typing import Any, NamedTuple

from cluster import PREFIX, Cluster
from lab import wait

DONE, REFUSED = 0, 3
CANCELLED = "canceling wait for synchronous replication"


class Witness(NamedTuple):
    """The revision of /sync when the leader named its standby, and etcd's revision afterwards."""

    sync_revision: int
    revision: int


def equals(pointer: str, value: Any) -> Any:
    return {"equals": {"pointer": pointer, "value": value}}


def insert(entry: str) -> str:
    return f"INSERT INTO ledger VALUES ('{entry}')"


class Fenced(Cluster):
    def setUp(self) -> None:
        super().setUp()
        self.leader.sql(insert("before"))
        self.witness = wait("a witness", self.probe)
        self.await_cycle()

    def probe(self) -> Witness | None:
        """The reads of the `sync` probe, in its order."""
        value, sync_revision = self.key("sync")
        named = [member["name"] for member in self.leader.get("/cluster")["members"] if member["role"] == "sync_standby"]
        agrees = named == [json.loads(value or "{}").get("sync_standby")]
        return Witness(sync_revision, self.revision()) if agrees else None

    def await_cycle(self) -> None:
        """Patroni rewrites its member key only if its WAL position has changed."""
        self.leader.sql("SELECT pg_logical_emit_message(true, 'heartbeat', '')")
        wait("the leader's next cycle", lambda: self.key(f"members/{self.leader.name}")[1] > self.witness.revision)

    def release(self, expect: int = DONE, rewrite: tuple[str, ...] = ("sync",)) -> str:
        """Runs the agent's code with the checks of kinds/postgres/fencing.rs that concern the leader and /sync."""
        leader, standby = self.leader.name, self.standby.name
        checks = {
            "leader": equals("/leader", leader),
            "standby": {"all": [equals("/sync/leader", leader), equals("/sync/sync_standby", standby)]},
            "revision of /sync": equals("/#revisions/sync", self.witness.sync_revision),
            "cycle": {"not": {"at_most": {"pointer": f"/#revisions/members~1{leader}", "value": self.witness.revision}}},
        }
        task = {"endpoints": [self.etcd], "prefix": PREFIX, "checks": list(checks.items()),
                "unchanged": ["leader", "sync", "config", "failover"], "delete": "leader", "rewrite": rewrite}
        done = subprocess.run([os.environ["MUSTER_ETCD_RELEASE"]], input=json.dumps(task), capture_output=True, text=True, timeout=60, check=False)
        self.assertEqual(done.returncode, expect, done)
        return done.stdout + done.stderr

    def await_waiting_commit(self) -> None:
        waiting = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        wait("a commit that waits for the standby", lambda: self.leader.sql(waiting), 30)

    def fence(self) -> None:
        """Cuts the members apart, and holds the leader just before it takes the standby out of /sync."""
        self.leader.hold("sync")
        self.cut_peers()
        self.leader.await_held("sync")

    def race(self, rewrite: tuple[str, ...]) -> subprocess.Popen[str]:
        """The standby has passed its check of /sync when the leader tries to drop it. Returns a client of the leader."""
        self.fence()
        client = self.leader.psql(insert("during"))
        self.await_waiting_commit()
        for member in (self.leader, self.standby):
            member.hold("lock")
        self.release(rewrite=rewrite)
        self.standby.await_held("lock")
        self.leader.let_go("sync")
        self.leader.await_held("lock")
        return client

    def promote(self) -> None:
        self.standby.let_go("lock")
        wait("the promotion", self.standby.is_primary)


class Unmodified(Fenced):
    """With Muster's launcher, the standby would not be promoted here."""

    is_extended = False

    def test_without_the_put_of_sync_an_acknowledged_row_is_lost(self) -> None:
        client = self.race(rewrite=())
        self.assertEqual((client.communicate(timeout=60)[0], client.returncode), ("", 0))
        self.promote()
        self.assertEqual(self.standby.rows(), {"before"})


class Release(Fenced):
    def test_with_the_put_of_sync_the_old_leader_acknowledges_nothing(self) -> None:
        client = self.race(rewrite=("sync",))
        self.promote()
        self.standby.sql(insert("after"))
        self.assertIn(self.standby.name, self.leader.sql("SHOW synchronous_standby_names"))
        self.leader.let_go("lock")
        output = client.communicate(timeout=60)[0]
        self.assertNotEqual(client.returncode, 0, output)
        self.assertEqual(self.standby.rows(), {"before", "after"})

    def test_an_old_leader_that_wins_the_key_again_stays_the_only_primary(self) -> None:
        client = self.race(rewrite=("sync",))
        self.leader.let_go("lock")
        self.assertEqual((client.communicate(timeout=60)[0], client.returncode), ("", 0))
        self.standby.let_go("lock")
        wait("the standby's attempt", lambda: "after trying and failing to obtain lock" in self.standby.logs())
        self.assertFalse(self.standby.is_primary())
        self.assertEqual(self.leader.rows(), {"before", "during"})

    def test_a_leader_that_has_dropped_its_standby_is_not_released(self) -> None:
        self.cut_peers()
        self.leader.sql(insert("alone"))
        self.assertIn("standby", self.release(REFUSED))
        self.assertEqual(self.key("leader")[0], self.leader.name)

    def test_a_standby_change_whose_answer_was_dropped_is_refused(self) -> None:
        self.leader.database_link.cut()
        self.leader.sql(insert("alone"))
        self.leader.hold("sync")
        self.leader.database_link.restore()
        self.leader.await_held("sync")
        self.leader.etcd_link.drops_responses = True
        self.leader.let_go("sync")
        wait("/sync to name the standby", lambda: json.loads(self.key("sync")[0] or "{}").get("sync_standby") == self.standby.name)
        # The names in etcd are those of the witness again, but the leader still believes that it has no standby.
        self.assertIsNone(self.probe())
        self.cut_peers()
        sync = self.key("sync")
        self.assertIn("revision of /sync", self.release(REFUSED))
        self.assertEqual((self.key("leader")[0], self.key("sync")), (self.leader.name, sync))

    def test_after_failsafe_mode_the_promotion_is_slow_and_loses_nothing(self) -> None:
        self.leader.etcd_link.cut()
        wait("failsafe mode", lambda: self.standby.get("/patroni").get("failsafe_mode_is_active"))
        self.leader.sql(insert("failsafe"))
        self.cut_peers()
        client = self.leader.psql(insert("isolated"))
        self.release()
        self.standby.wake()
        # The last ping makes the standby ignore the deletion for a ttl.
        with self.assertRaisesRegex(AssertionError, "timed out"):
            wait("an early promotion", lambda: self.key("leader")[0], 4)
        wait("the promotion", self.standby.is_primary)
        output = client.communicate(timeout=60)[0]
        self.assertNotEqual(client.returncode, 0, output)
        self.assertEqual(self.standby.rows(), {"before", "failsafe"})

    def test_limits_cancelled_commits_local_commits_and_stale_reads(self) -> None:
        self.fence()
        cancelled = self.leader.psql(insert("cancelled"))
        self.await_waiting_commit()
        self.release()
        self.leader.sql("SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
        self.assertIn(CANCELLED, cancelled.communicate(timeout=60)[0])
        self.assertEqual(cancelled.returncode, 0)
        # A retry that writes nothing does not wait, and has no warning.
        self.assertEqual(self.leader.sql(insert("cancelled") + " ON CONFLICT DO NOTHING"), "")
        self.assertEqual(self.leader.sql("SET synchronous_commit = local", insert("local")), "")
        wait("the promotion", self.standby.is_primary)
        self.standby.sql(insert("after"))
        self.assertEqual(self.standby.rows(), {"before", "after"})
        self.assertEqual(self.leader.rows(), {"before", "cancelled", "local"})
