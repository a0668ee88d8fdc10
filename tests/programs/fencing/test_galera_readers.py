"""Sessions that lock tables on a Galera member, with the probe that watches them."""
import subprocess
import time

from lab import Lab, wait
from test_mariadb import Member
from watcher import Watcher

IMAGE = "mariadb-11"
STATISTICS = {"performance_schema": "ON", "performance_schema_instrument": "wait/lock/metadata/sql/mdl=ON"}
SCHEMA = """CREATE TABLE shop.orders (id INT AUTO_INCREMENT PRIMARY KEY, note TEXT); CREATE TABLE shop.archive LIKE shop.orders;
INSERT INTO shop.orders (note) VALUES ('first'); CREATE USER admin IDENTIFIED BY 'first'; GRANT ALL ON *.* TO admin"""
# More than flow control allows a member to queue.
WRITES = "SET max_statement_time = 6;" + "INSERT INTO shop.orders (note) VALUES ('new');" * 100


class GaleraReaders(Lab):
    def create(self, variables: dict[str, str]) -> None:
        self.writer = Member(self, IMAGE, variables=variables)
        self.reader = Member(self, IMAGE, seed=self.writer, variables=variables)
        self.writer.sql(SCHEMA)
        self.reader.sql("SET wsrep_sync_wait = 1; SELECT 1 FROM shop.orders")

    def session(self, member: Member, statements: str, user: str = "shop") -> int:
        """Returns the connection's ID once it has run the statements. It stays open."""
        argv = ["docker", "exec", "-i", member.name, "mariadb", "--no-defaults", "--skip-ssl", "-h127.0.0.1", f"-P{member.port}", f"-u{user}",
                "-pfirst", "-NB", "--unbuffered", "shop"]
        client = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.addCleanup(client.kill)
        assert client.stdin and client.stdout
        print(f"{statements}; SELECT 'id', CONNECTION_ID();", file=client.stdin, flush=True)
        return next(int(line.split()[1]) for line in client.stdout if line.startswith("id\t"))

    def is_open(self, member: Member, number: int) -> bool:
        return member.sql(f"SELECT COUNT(*) FROM information_schema.processlist WHERE id = {number}") == "1"

    def only_the_lock_in_the_way_is_ended(self, watcher: Watcher) -> None:
        innocent = [self.session(self.reader, statements) for statements in ("LOCK TABLES archive READ", "BEGIN; SELECT COUNT(*) FROM orders")]
        for statements in ("LOCK TABLES orders READ LOCAL", "FLUSH TABLES orders WITH READ LOCK"):
            dump = self.session(self.reader, statements, "admin")
            time.sleep(2)
            self.assertTrue(self.is_open(self.reader, dump), "nothing waits for it")
            began = time.monotonic()
            self.writer.sql(WRITES)
            self.assertLess(time.monotonic() - began, 6)
            watcher.await_report("ended", number=dump, user="admin", need="commits", others=0)
            self.assertTrue(all(self.is_open(self.reader, number) for number in innocent))
        handler = self.session(self.reader, "HANDLER orders OPEN")
        self.writer.sql(f"ALTER TABLE shop.orders COMMENT 'changed'; {WRITES}")
        wait("the end of the handler", lambda: not self.is_open(self.reader, handler), 10)
        self.assertEqual(self.reader.sql("SELECT COUNT(*) FROM mysql.plugin"), "0")

    def test_with_statistics(self) -> None:
        self.create(STATISTICS)
        watcher = Watcher(self, self.reader.name, "mariadb", cluster=True)
        self.only_the_lock_in_the_way_is_ended(watcher)

        paused = self.session(self.reader, "FLUSH TABLES WITH READ LOCK", "admin")
        self.writer.sql(WRITES)
        watcher.await_report("blocker", number=paused, blocks="applying")
        watcher.request["needed"] = True
        watcher.await_report("ended", number=paused, need="role")

        watcher = Watcher(self, self.writer.name, "mariadb", cluster=True, needed=True)
        for statements in ("BEGIN; UPDATE orders SET note = 'held' WHERE note = 'first'", "LOCK TABLES orders READ"):
            holder = self.session(self.writer, statements)
            waiter = subprocess.Popen(["docker", "exec", self.writer.name, "mariadb", "--no-defaults", "--skip-ssl", "-S/run/mysqld/mysqld.sock",
                                       "-umysql", "-eUPDATE shop.orders SET note = note"])
            watcher.await_report("blocker", number=holder, blocks="sessions")
            self.writer.sql(f"KILL {holder}")
            self.assertEqual(waiter.wait(30), 0)

    def test_without_statistics(self) -> None:
        self.create({})
        self.only_the_lock_in_the_way_is_ended(Watcher(self, self.reader.name, "mariadb", cluster=True))
