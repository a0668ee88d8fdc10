"""The extensions of Patroni. Each test also runs without them, where it shows the loss or the cost that they prevent."""
import socket
import subprocess
import time

from cluster import Cluster, http
from lab import docker, wait

INSERT = "INSERT INTO ledger VALUES ('alone')"


class Extended(Cluster):
    def has_standby(self) -> bool:
        return f'"{self.standby.name}"' in str(self.key("sync")[0])

    def test_a_standby_that_stalls_before_it_takes_the_leader_key(self) -> None:
        self.standby.hold("lock")
        docker("pause", self.leader.container)
        self.cut_peers()
        self.delete_leader_key()
        self.standby.await_held("lock")
        docker("unpause", self.leader.container)
        self.leader.sql(INSERT)
        docker("kill", self.leader.container)
        self.delete_leader_key()
        self.standby.let_go("lock")
        wait("its decision", lambda: "not promoting" in self.standby.logs() or self.standby.is_primary(), 60)
        time.sleep(3)
        self.assertEqual((self.standby.is_primary(), self.standby.rows()), (not self.is_extended, set()))

    def test_a_health_check_that_timed_out_in_the_queue(self) -> None:
        *idle, check = (self.enterContext(socket.create_connection((self.host, self.leader.rest_port), 10)) for _ in range(6))
        check.sendall(b"GET /patroni HTTP/1.0\r\n\r\n")
        check.shutdown(socket.SHUT_WR)
        # Meanwhile, the other connections occupy all five threads.
        time.sleep(1)
        for connection in idle:
            connection.close()
        self.assertEqual(check.recv(4), b"" if self.is_extended else b"HTTP")
        self.assertEqual(self.leader.get("/patroni")["role"], "primary")

    def test_a_health_check_of_a_replica_that_is_slow_to_accept_connections(self) -> None:
        self.standby.hold("timeline")
        docker("restart", self.standby.container)
        wait("streaming", lambda: self.standby.logs().count("started streaming WAL") > 1, 60)
        try:
            timeline = self.standby.get("/patroni")["timeline"]
        except TimeoutError:
            timeline = None
        self.standby.let_go("timeline")
        self.assertEqual(timeline, 1 if self.is_extended else None)

    def test_a_primary_that_cannot_write_and_loses_its_standby(self) -> None:
        docker("exec", self.leader.container, "chmod", "u-w", self.leader.sql("SHOW data_directory"))
        self.cut_peers()
        wait("its decision", lambda: "keeping the sync" in self.leader.logs() or not self.has_standby(), 60)
        self.assertEqual(self.has_standby(), self.is_extended)

    def test_another_wal_receiver_in_strict_mode(self) -> None:
        http(f"http://{self.host}:{self.leader.rest_port}/config", {"synchronous_mode_strict": True}, "PATCH")
        docker("exec", "-d", self.leader.container, "pg_receivewal", "-h", "/run/postgresql", "--synchronous", "-D", "/data")
        docker("pause", self.standby.container)
        wait("no standby", lambda: (names := self.leader.sql("SHOW synchronous_standby_names")) and self.standby.name not in names, 60)
        insert = self.leader.psql(INSERT)
        try:
            is_acknowledged = insert.wait(5) == 0
        except subprocess.TimeoutExpired:
            is_acknowledged = False
        http(f"http://{self.host}:{self.leader.rest_port}/config", {"synchronous_mode_strict": False}, "PATCH")
        insert.communicate(timeout=60)
        docker("unpause", self.standby.container)
        self.assertEqual((is_acknowledged, insert.returncode), (not self.is_extended, 0))

    def test_the_logical_slots_of_a_replica_that_is_promoted_by_force(self) -> None:
        http(f"http://{self.host}:{self.leader.rest_port}/config", {"ignore_slots": [{"type": "logical"}]}, "PATCH")
        wait("the setting", lambda: "ignore_slots" in self.standby.get("/config"))
        create = self.standby.psql("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')")
        wait("the slot", lambda: self.leader.sql("SELECT pg_log_standby_snapshot()") and create.poll() == 0)
        create.communicate()
        self.cut_peers()
        self.leader.sql(INSERT)
        docker("kill", self.leader.container)
        self.delete_leader_key()
        self.put("failover", f'{{"member": "{self.standby.name}"}}')
        wait("the promotion", self.standby.is_primary, 60)
        slots = self.standby.sql("SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'")
        self.assertEqual(slots, "" if self.is_extended else "reports")

    def test_a_restart_in_which_a_thread_gets_the_pid_of_the_server(self) -> None:
        # The start time 0 matches any process, as a real one does if the container restarts within 3 s.
        thread = "$(ls /proc/$(grep -la 'patroni[.]yml' /proc/[0-9]*/cmdline | cut -d/ -f3 | sort -n | tail -1)/task | sort -n | sed -n 8p)"
        docker("exec", self.standby.container, "sh", "-c", f'sed -i "1s/.*/{thread}/; 3s/.*/0/" /data/pgdata/postmaster.pid')
        docker("kill", self.standby.container)
        docker("start", self.standby.container)

        def starts() -> int:
            # From the log, because `docker exec` would take PIDs.
            return self.standby.logs().count("ready to accept read-only connections")
        wait("its decision", lambda: self.standby.logs().count("connection problems") > 10 or starts() > 1, 60)
        self.assertEqual(starts(), 1 + self.is_extended)

    def test_a_rewind_after_repeated_failovers(self) -> None:
        # With the switches, pg_wal has `wal_keep_size`, and the last checkpoint is some segments before the divergence.
        switch = ("SELECT pg_current_xact_id()", "SELECT pg_switch_wal()")
        self.leader.sql(*switch * 5, "CHECKPOINT", *switch * 3)
        copied = []
        for number in range(3):
            old, new = self.leader, self.standby
            old.sql(f"INSERT INTO ledger VALUES ('kept-{number}')")
            old.hold("sync")
            self.cut_peers()
            old.sql("SET synchronous_commit = local", f"INSERT INTO ledger VALUES ('lost-{number}')")
            docker("kill", old.container)
            old.let_go("sync")
            self.delete_leader_key()
            wait("the promotion", new.is_primary, 60)
            before = new.database_link.response_bytes
            for member in (old, new):
                member.database_link.restore()
                member.rest_link.restore()
            docker("start", old.container)
            self.leader, self.standby = new, old
            self.await_standby()
            copied.append((new.database_link.response_bytes - before) >> 20)
            self.assertEqual(old.rows(), {f"kept-{earlier}" for earlier in range(number + 1)})
            self.assertEqual(old.logs().count("pg_rewind exit code=0"), number // 2 + 1)
            self.assertEqual(docker("exec", old.container, "ls", "/data").split(), ["pgdata"])
        self.assertEqual([mib < 24 for mib in copied], [self.is_extended] * 3, f"MiB copied: {copied}")


class Unmodified(Extended):
    is_extended = False
