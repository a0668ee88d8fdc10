"""The restriction of a PostgreSQL service whose disk is running out."""
import test_switchover
from cluster import KINDS, PASSWORD, Cluster
from lab import docker, wait
from restriction_lab import Probes

ROWS = "INSERT INTO big SELECT repeat('x', 1000) FROM (SELECT generate_series(1, {})) AS numbers"
DROP = "BEGIN READ WRITE; DROP TABLE big; COMMIT"
READ_ONLY = "read-only transaction"


class DiskFull(Cluster):
    pooler, console, url = test_switchover.Switchover.pooler, test_switchover.Switchover.console, staticmethod(test_switchover.Switchover.url)

    def setUp(self) -> None:
        super().setUp()
        self.probes = [Probes(member.container, "postgres") for member in (self.leader, self.standby)]
        self.leader.sql("GRANT ALL ON SCHEMA public TO app", "GRANT ALL ON ledger TO muster_probe")
        self.app("CREATE TABLE big (padding text)")

    def start(self, *arguments, **options):
        self.newest = super().start(*arguments, **options)
        return self.newest

    def client(self, statement: str, user: str = "app", address: str = "") -> list[str]:
        return ["psql", "-XAtq", f"postgresql://{user}:{PASSWORD}@{address or f'{self.host}:{self.leader.port}'}/postgres", "-c", statement]

    def app(self, statement: str, **login: str) -> str:
        done = docker("exec", self.leader.container, *self.client(statement, **login), check=False)
        return (done.stdout + done.stderr).strip()

    def test_growth_ends_and_deleting_works_also_after_a_failover(self) -> None:
        endless = self.probes[0].background(*self.client(ROWS.format(2_000_000)))
        wait("rows", lambda: self.probes[0].megabytes("/data/pgdata/base") > 30)
        for probes in self.probes:
            probes.restrict()
        self.assertIn("terminating connection", endless.communicate(timeout=10)[0])
        self.assertIn(READ_ONLY, self.app(ROWS.format(1)))
        self.assertEqual(self.app("SELECT count(*) FROM big"), "0")
        self.assertEqual(self.app("INSERT INTO ledger VALUES ('beat')", user="muster_probe"), "")
        spill = "SELECT count(*) FROM generate_series(1, 100000000)"
        self.assertIn("terminating connection", self.app(spill))
        self.assertIn("terminating connection", self.app(f"BEGIN READ WRITE; {ROWS.format(1_000_000)}; COMMIT"))
        self.leader.sql("ALTER SYSTEM SET work_mem = '5MB'")

        self.await_standby()
        docker("exec", self.leader.container, "patronictl", "-c", "/muster/patroni.yml", "switchover", "--force")
        self.leader, self.standby = self.standby, self.leader
        self.await_standby()
        self.assertIn(READ_ONLY, self.app(ROWS.format(1)))
        self.assertEqual(self.app("INSERT INTO ledger VALUES ('next')", user="muster_probe"), "")
        self.assertEqual(self.app(DROP), "")

        self.leader.sql("ALTER SYSTEM SET default_transaction_read_only = on")
        for probes in self.probes:
            wait("a server", probes.restrict)
            self.assertEqual(probes.lift(), probes.lift())
            self.assertEqual(docker("exec", probes.container, "sh", "-c", "grep -l 'disk full' /data/pgdata/*.conf", check=False).stdout, "")
        self.assertEqual(self.standby.sql("SHOW default_transaction_read_only"), "off")
        self.assertIn(READ_ONLY, self.app("CREATE TABLE later ()"), "the owner's own setting")
        self.leader.sql("ALTER SYSTEM RESET default_transaction_read_only", "SELECT pg_reload_conf()")
        wait("a write", lambda: self.app("CREATE TABLE later ()") == "")

    def test_a_client_that_overrides_the_default_is_locked_out(self) -> None:
        probes = self.probes[0]
        self.app(ROWS.format(30_000))
        probes.restrict()
        self.assertEqual(self.app("BEGIN READ WRITE; DELETE FROM big; COMMIT"), "")
        before = probes.megabytes("/data/pgdata")
        insert = self.client(f"BEGIN READ WRITE; {ROWS.format(1_000)}; COMMIT")
        output = probes.background("timeout", "25", "sh", "-c", 'while :; do "$@" || sleep 0.1; done', "sh", *insert).communicate()[0]
        self.assertIn("rejects connection", output)
        self.assertEqual(probes.restrict()["overriding"], ["app"])
        self.assertLess(probes.megabytes("/data/pgdata") - before, 100)
        probes.lift()
        wait("a write", lambda: self.app(ROWS.format(1)) == "", 3)

    def test_a_late_request_to_restrict_does_not_outlast_the_lift(self) -> None:
        probes = self.probes[0]
        probes.restrict()
        late = probes.background("sh", "-c", "cd /run/postgresql/restriction; touch waiting; while [ -e wanted ]; do :; done; touch wanted")
        wait("the late request", lambda: docker("exec", probes.container, "ls", "/run/postgresql/restriction/waiting"))
        probes.lift()
        late.communicate(timeout=10)
        self.assertEqual(self.app(ROWS.format(1)), "")

    def test_a_pooler_keeps_no_outdated_default(self) -> None:
        self.proxy_port = self.leader.port
        self.probes[0].restrict()
        address = self.pooler()
        script, socket = (KINDS / "pgbouncer/reconnect.pl").read_text(), f"/tmp/.s.PGSQL.{address.rpartition(':')[2]}"
        docker("exec", self.newest, "perl", "-e", script, socket, 1)
        self.assertIn(READ_ONLY, self.app(ROWS.format(1), address=address))
        self.probes[0].lift()
        # The pooler learns of the change with the next statement, and undoes it for later clients.
        wait("the change", lambda: self.app("SHOW default_transaction_read_only") == "off")
        self.app("SELECT 1", address=address)
        self.assertIn(READ_ONLY, self.app(ROWS.format(1), address=address), "the reason for the script")
        docker("exec", self.newest, "perl", "-e", script, socket, 0)
        self.assertEqual([self.app(ROWS.format(1), address=address) for _ in range(3)], [""] * 3)
