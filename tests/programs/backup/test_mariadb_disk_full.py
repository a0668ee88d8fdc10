"""The restriction of a MariaDB service whose disk is running out."""
import test_mariadb
from lab import Lab, docker, wait
from restriction_lab import Probes

IMAGES = ["mariadb", "mariadb-11"]
ROWS = "INSERT INTO big (padding) SELECT REPEAT('x', 1000) FROM seq_1_to_{}"
WRITABLE = "SET SESSION TRANSACTION READ WRITE"
READ_ONLY = "READ ONLY transaction"
OWN = "SET @own = 7"


class DiskFull(Lab):
    def client(self, statement: str) -> list[str]:
        return ["mariadb", "--no-defaults", "--skip-ssl", "--skip-reconnect", "-NB", "-h127.0.0.1", f"-P{self.writer.port}", "-ushop", "-pfirst", "shop",
                "-e", statement]

    def app(self, statement: str) -> str:
        done = docker("exec", self.writer.name, *self.client(statement), check=False)
        return (done.stdout + done.stderr).strip()

    def check(self, members: list[test_mariadb.Member]) -> None:
        self.writer, all_probes = members[0], [Probes(member.name, "mariadb") for member in members]
        probes = all_probes[0]
        self.writer.sql(f"SET GLOBAL init_connect = '{OWN}'")
        self.assertEqual(self.app("CREATE TABLE big (id SERIAL PRIMARY KEY, padding TEXT)"), "")
        endless = probes.background(*self.client(ROWS.format(1_000_000)))
        wait("rows", lambda: probes.megabytes("/data/mysql/shop") > 10)
        for each in all_probes:
            each.restrict()
        self.assertIn("ERROR", endless.communicate(timeout=30)[0])
        self.assertIn(READ_ONLY, self.app(ROWS.format(1)))
        self.assertEqual(self.app("SELECT COUNT(*), @own FROM big"), "0\t7")
        self.assertIn("ERROR", self.app("SELECT COUNT(*) FROM (SELECT DISTINCT REPEAT(MD5(seq), 30) FROM seq_1_to_2000000) AS spill"))
        self.assertEqual(self.app(f"{WRITABLE}; TRUNCATE big"), "")

        before = probes.megabytes("/data/mysql")
        insert = self.client(f"{WRITABLE}; {ROWS.format(2_000)}")
        output = probes.background("timeout", "25", "sh", "-c", 'while :; do "$@" || sleep 0.1; done', "sh", *insert).communicate()[0]
        self.assertIn("init_connect", output)
        self.assertLess(probes.megabytes("/data/mysql") - before, 100)
        wait("a login", lambda: self.app(f"{WRITABLE}; DROP TABLE big") == "", 60)

        pooled = probes.background(*self.client("DO SLEEP(60)"))
        wait("the session", lambda: self.writer.sql("SELECT 1 FROM information_schema.processlist WHERE info = 'DO SLEEP(60)'"))
        for each in all_probes:
            each.lift()
        self.assertIn("ERROR", pooled.communicate(timeout=10)[0])
        self.assertEqual(self.app("CREATE TABLE later (id INT PRIMARY KEY)"), "")
        self.assertEqual([member.sql("SELECT @@init_connect") for member in members], [OWN, ""][:len(members)])
        self.assertEqual({(member.status()["synced"], member.status()["size"]) for member in members}, {(True, len(members))})

    def test_galera(self) -> None:
        first = test_mariadb.Member(self, "mariadb-11")
        self.check([first, test_mariadb.Member(self, "mariadb-11", seed=first)])

    def test_a_single_server_of_the_first_release(self) -> None:
        self.check([test_mariadb.Member(self, "mariadb", galera=False, defaults=1)])
