"""The script of a pooled switchover, with the rendered PgBouncer and HAProxy and a pgbench that never retries."""
import json
import re
import subprocess

from cluster import GOLDEN, KINDS, PASSWORD, UID, Cluster
from lab import docker, free_port, wait

PGBENCH = "echo \"INSERT INTO ledger VALUES (gen_random_uuid());\" | exec pgbench -n -M prepared -c 4 -R 50 -f - \"$@\""


class Switchover(Cluster):
    def setUp(self) -> None:
        super().setUp()
        self.proxy_port = free_port()
        config = (GOLDEN / "haproxy/defaults-2-postgres/muster_haproxy.cfg").read_text()
        for port, own in ((5000, self.proxy_port), (5001, free_port()), (8404, free_port())):
            config = config.replace(f"*:{port}", f"{self.host}:{own}")
        servers = "".join(f"    server {it.name} {self.host}:{it.port} check port {it.rest_port}\n" for it in (self.leader, self.standby))
        files = self.files({"haproxy.cfg": re.sub(r"(    server .*\n)+", servers, config),
                            "sessions.lua": (KINDS / "haproxy/sessions.lua").read_text()})
        self.start("haproxy-3", UID, {"/muster:ro": files}, "/usr/sbin/haproxy", "-W", "-db", "-f", "/muster/haproxy.cfg")

    def pooler(self, mode: str = "transaction", limit: int = 30) -> str:
        """Starts a pooler with the rendered command, and returns its address."""
        port, golden = free_port(), GOLDEN / "pgbouncer/required"
        config = re.sub(r".*_tls_.*\n", "", (golden / "muster_pgbouncer.ini").read_text())
        for old, new in (("host=orders port=5432", f"host={self.host} port={self.proxy_port}"), ("0.0.0.0", self.host),
                         ("6432", str(port)), ("= session", f"= {mode}")):
            config = config.replace(old, new)
        files = self.files({"pgbouncer.ini": config, "hba.conf": (golden / "muster_hba.conf").read_text().replace("hostssl", "host"),
                            "users.txt": f'"muster_admin" "{PASSWORD}"\n"app" "{PASSWORD}"\n',
                            "pause-timer.pl": (KINDS / "pgbouncer/pause-timer.pl").read_text()})
        *shell, command = json.loads((golden / "member.json").read_text())["command"]
        self.show_logs_on_failure(self.start("pgbouncer", UID, {"/muster:ro": files}, *shell, command.replace("6432 30", f"{port} {limit}")))
        address = f"{self.host}:{port}"
        wait("the pooler's timer", lambda: "pause-timer" in self.console(address, "SHOW CLIENTS"))
        wait("the proxy", lambda: self.leader.sql(f"\\c {self.url(address)}", "SELECT 1"))
        return address

    @staticmethod
    def url(pooler: str) -> str:
        return f"postgresql://app:{PASSWORD}@{pooler}/postgres"

    def console(self, pooler: str, command: str) -> str:
        return self.leader.sql(f"\\c postgresql://muster_admin:{PASSWORD}@{pooler}/pgbouncer", command)

    def client(self, *argv: str) -> subprocess.Popen[str]:
        client = subprocess.Popen(["docker", "exec", self.leader.container, *argv], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.enterContext(client)
        self.addCleanup(client.kill)
        return client

    def script(self, poolers: list[str], candidate: str | None = None, drain_seconds: float = 5) -> list[str]:
        request = json.dumps({"leader": self.leader.name, "candidate": candidate or self.standby.name})
        return self.switchover_script(self.standby, request=request, poolers=poolers, proxies=[f"{self.host}:{self.proxy_port}"],
                                      drain_seconds=drain_seconds)

    def switch_over(self, poolers: list[str], drain_seconds: float = 5) -> str:
        output = docker(*self.script(poolers, drain_seconds=drain_seconds))
        self.leader, self.standby = self.standby, self.leader
        self.assertTrue(self.leader.is_primary(), output)
        return output

    def load(self, pooler: str, *options: str) -> subprocess.Popen[str]:
        load = self.client("sh", "-c", PGBENCH, "sh", "-T", "600", *options, self.url(pooler))
        self.await_rows()
        return load

    def await_rows(self) -> None:
        before = len(self.leader.rows())
        wait("more rows", lambda: len(self.leader.rows()) > before + 20, 60)

    def assert_no_error(self, *loads: subprocess.Popen[str]) -> None:
        """pgbench prints nothing but its version until it ends or a client fails."""
        self.await_rows()
        for load in loads:
            is_running = load.poll() is None
            load.kill()
            output = load.communicate()[0]
            self.assertTrue(is_running and "error" not in output, output)

    def test_clients_see_no_error(self) -> None:
        poolers = [self.pooler(), self.pooler()]
        loads = [self.load(poolers[0]), self.load(poolers[1], "--connect")]
        refused = docker(*self.script(poolers, candidate="nobody"), check=False)
        self.assertEqual((refused.returncode, refused.stdout[:4]), (1, "412:"), refused)
        for _ in range(3):
            self.await_standby()
            self.assertIn("2 of 3 poolers paused", self.switch_over([*poolers, f"{self.host}:{free_port()}"]))
        self.assert_no_error(*loads)

    def test_an_open_transaction_or_a_session_does_not_block_it(self) -> None:
        poolers = [self.pooler(), self.pooler("session")]
        load = self.load(poolers[0])
        holders = [self.client("psql", self.url(poolers[0]), "-c", "BEGIN; INSERT INTO ledger VALUES ('open'); SELECT pg_sleep(600)"),
                   self.client("psql", self.url(poolers[1]), "-c", "SELECT pg_sleep(600)")]
        wait("both", lambda: self.leader.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'") == "2")
        self.assertIn("2 with open transactions", self.switch_over(poolers, drain_seconds=2))
        self.assertNotIn(0, [holder.wait(60) for holder in holders])
        self.assertNotIn("open", self.leader.rows())
        self.assertEqual(self.leader.sql(f"\\c {self.url(poolers[1])}", "SELECT pg_is_in_recovery()"), "f")
        self.assert_no_error(load)

    def test_a_pooler_resumes_when_the_script_dies(self) -> None:
        pooler = self.pooler(limit=10)
        self.client("psql", self.url(pooler), "-c", "SELECT pg_sleep(600)")
        wait("the query", lambda: self.leader.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
        self.client("sh", "-c", 'echo $$ >/tmp/script; exec "$@"', "sh", *self.script([pooler], drain_seconds=600)[2:])
        wait("the pause", lambda: "paused|yes" in self.console(pooler, "SHOW STATE"))
        docker("exec", self.leader.container, "sh", "-c", "kill -9 $(cat /tmp/script)")
        self.assertEqual(self.leader.sql(f"\\c {self.url(pooler)}", "SELECT 1"), "1")
        self.assertIn("paused|no", self.console(pooler, "SHOW STATE"))
