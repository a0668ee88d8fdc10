"""The MariaDB driver, with members that run the real supervisors and the kind's configuration templates."""
import json
import re
import shutil
import time
import urllib.request

from lab import (
    LINEAGE,
    PACKAGE,
    Lab,
    backup_work,
    docker,
    free_port,
    now_ms,
    source,
    stage_work,
    wait,
)

IMAGES = ["backup", "backup-mariadb-10", "backup-mariadb-11"]
OLD, NEW = IMAGES[1:]
KIND = PACKAGE.parents[3] / "coordinator/kinds/src/mariadb"
UID = 3306
GRANTS = re.findall(r'\("(muster|\*)", "([A-Z, ]+)"\)', (KIND / "backup.rs").read_text())
# The variables of `binary_log: true`.
LOG = [f"{name}={json.loads(value.replace('_', ''))}" for name, value in re.findall(r'\("(\w+)", json!\((.+)\)\),', (KIND / "backup.rs").read_text())]
SCHEMA = """CREATE TABLE shop.ledger (id INT PRIMARY KEY, note TEXT); INSERT INTO shop.ledger SELECT seq, MD5(seq) FROM shop.seq_1_to_1000"""


def archive(sidecar):
    return sidecar.report()["archive"] or {}


class Member:
    """One server on loopback. With `seed`, it joins that member's cluster."""

    def __init__(self, lab, image, galera=True, defaults=2, log=False, data=None, seed=None, password="first", variables=None):
        self.variables = variables or {}
        self.lab, self.image, self.galera, self.defaults, self.log = lab, image, galera, defaults, log
        self.data, files = data or lab.directory(UID), lab.directory(mode=0o755)
        self.port, self.check_port, self.group_port = free_port(), free_port(), free_port()
        self.node, self.password = f"db-{self.port}", password
        member = {"name": self.node, "cluster": galera, "check_port": self.check_port, "gcache_bytes": 8 << 20, "peers": {self.node: "127.0.0.1"},
                  "users": ["shop", "muster_backup"], "databases": [{"name": "shop", "owner": "shop"}]}
        if defaults == 2:
            member |= {"read_only": galera, "events": True,
                       "grants": [{"user": "muster_backup", "on": on, "privileges": privileges} for on, privileges in GRANTS]}
        shutil.copytree(KIND / "scripts", files / "scripts")
        (files / "secrets").mkdir()
        texts = {"member.json": json.dumps(member), "mariadb.cnf": self.options(), "secrets/user-shop": password,
                 "secrets/user-muster_backup": f"backup-{password}",
                 "peers.cnf": f"[mysqld]\nwsrep-cluster-address=gcomm://127.0.0.1:{(seed or self).group_port}\n"}
        for path, text in texts.items():
            (files / path).write_text(text)
        supervisor = ["python3", "-B", "/muster/scripts/supervisor.py"] if defaults == 2 else ["muster-mariadb"]
        self.name = lab.start(image, UID, {"/muster:ro": files, "/data": self.data}, *supervisor, "run", *([] if seed else ["--form"]),
                              options=["--tmpfs=/run/mysqld:mode=1777"])
        self.await_ready()

    def options(self):
        own = ["innodb_buffer_pool_size=32M", "innodb_log_file_size=16M", f"port={self.port}", "bind-address=127.0.0.1", *(LOG if self.log else [])]
        own += ["collation_server=utf8mb4_unicode_ci", *(["wsrep_slave_threads=4"] if self.galera else [])]
        own += [f"{name}={value}" for name, value in self.variables.items()]
        cluster = (KIND / "cluster.cnf").read_text().replace("@ADDRESS@:4567", f"@ADDRESS@:{self.group_port}")
        cluster = cluster.replace("@ADDRESS@:4568", f"@ADDRESS@:{free_port()}")
        cluster = cluster.replace("wsrep-sst-method", f"wsrep-sst-receive-address=127.0.0.1:{free_port()}\nwsrep-sst-method")
        text = (KIND / "mariadb.cnf").read_text().replace("@CLUSTER@", cluster if self.galera else "wsrep-on=OFF")
        values = {"PARAMETERS": "\n".join(own), "CLUSTER_NAME": self.lab.path, "NAME": self.node, "ADDRESS": "127.0.0.1", "GCACHE": "8",
                  "TIMEOUTS": "evs.suspect_timeout=PT15S;evs.inactive_timeout=PT30S"}
        return re.sub(r"@([A-Z_]+)@", lambda found: values[found[1]], text)

    def await_ready(self):
        try:
            wait("a synced member", lambda: self.status().get("synced"), 240)
            wait("the accounts", lambda: self.login(self.password))
        except AssertionError:
            done = docker("logs", "--tail=60", self.name, check=False)
            self.lab.fail(done.stdout + done.stderr)
        if self.defaults == 1:
            wait("the backup account", lambda: self.sql("SELECT 1 FROM mysql.db WHERE User='shop'"))
            docker("exec", self.name, "python3", "-c", (KIND / "backup_grants.py").read_text(), "muster_backup", json.dumps(GRANTS))

    def status(self):
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{self.check_port}/status", timeout=5) as response:
            return json.load(response)

    def sql(self, statements):
        client = ["mariadb", "--no-defaults", "--skip-ssl", "--socket=/run/mysqld/mysqld.sock", "--user=mysql", "-NB", "--comments",
                  "--default-character-set=utf8mb4", "--binary-mode"]
        return docker("exec", "-i", self.name, *client, text=statements).strip()

    def login(self, password):
        client = ["mariadb", "--no-defaults", "--skip-ssl", "-h127.0.0.1", f"-P{self.port}", "-ushop", f"-p{password}", "-eUSE shop"]
        return docker("exec", self.name, *client, check=False).returncode == 0

    def ledger(self):
        return self.sql("SET wsrep_sync_wait=1; SELECT COUNT(*), MAX(id), SUM(CRC32(CONCAT(id, note))) FROM shop.ledger")

    def write(self, number):
        self.sql(f"INSERT INTO shop.ledger VALUES ({number}, 'written')")

    def stop(self):
        docker("stop", "--time=60", self.name)

    def sidecar(self, slot=1, lock_seconds=300):
        login = {"host": "127.0.0.1", "port": self.port, "user": "muster_backup", "password_file": "/muster/secrets/mariadb", "tls": False}
        engine = {"galera": self.galera, "binary_log": self.log, "parameters": {}, "login": login, "flush_seconds": 3, "lock_seconds": lock_seconds}
        return self.lab.container(self.image, "mariadb", uid=UID, mounts={"/data": self.data}, volumes={"data": "/data"}, engine=engine, slot=slot,
                                  secrets={"secrets/mariadb": f"backup-{self.password}"})


class Mariadb(Lab):
    def worker(self, image, galera=True, mounts=None, engine=None, **more):
        data = self.directory(UID)
        worker = self.container(image, "mariadb", "restore", UID, {"/data": data, **(mounts or {})}, volumes={"data": "/data"},
                                engine={"galera": galera, "binary_log": False, "parameters": {}, **(engine or {})}, **more)
        worker.data, worker.image = data, image
        return worker

    def restored_ledger(self, worker, target):
        worker.order(stage_work(source(target), thorough=False))
        member = Member(self, worker.image, False, 1, data=worker.data)
        ledger = member.ledger()
        member.stop()
        return ledger

    def refusal(self, container, work):
        return container.order(work, expect="failed")["error"]["code"]

    def listed(self, platform=None):
        return (platform or self.platform()).command("list", "db")["lineages"][0]

    def archived(self, sidecar):
        """Returns an instant after all earlier writes and before all later ones, once the archive has reached it."""
        time.sleep(1)
        instant = now_ms()
        wait("the archive", lambda: (archive(sidecar).get("archived_to") or 0) > instant)
        return instant

    def main_path(self, image, defaults):
        old = Member(self, image, defaults=defaults)
        old.sql(SCHEMA)
        old.sql("CREATE EVENT shop.purge ON SCHEDULE EVERY 1 SECOND STARTS NOW() + INTERVAL 1 HOUR DO DO 1")
        ledger, cluster = old.ledger(), old.status()["uuid"]
        backup = old.sidecar().order(backup_work())["backup"]
        self.assertEqual((backup["engine"], backup["lineage"]), ("mariadb", LINEAGE))
        old.sql("DROP TABLE shop.ledger")
        old.stop()
        worker = self.worker(image)
        report = worker.order(stage_work())
        self.assertEqual((report["backup"], len(report["checks"])), (backup, 2))
        # The passwords have been rotated since the backup.
        new = Member(self, image, defaults=defaults, data=worker.data, password="second")
        self.assertFalse(new.login("first"))
        self.assertNotEqual(new.status()["uuid"], cluster)
        self.assertEqual(Member(self, image, defaults=defaults, seed=new, password="second").ledger(), ledger)
        new.sidecar().order(backup_work(), lineage="20260102T000000Z")

    def test_10_11_restores_into_a_new_cluster_with_rotated_passwords(self):
        self.main_path(OLD, defaults=1)

    def test_11_8_restores_into_a_new_cluster_with_rotated_passwords(self):
        self.main_path(NEW, defaults=2)

    def test_a_killed_or_blocking_dump_leaves_no_snapshot(self):
        member = Member(self, NEW, galera=False, defaults=1)
        member.sql(f"{SCHEMA}; CREATE TABLE shop.big ENGINE=MyISAM SELECT seq, RANDOM_BYTES(1000) AS noise FROM shop.seq_1_to_60000")
        sidecar = member.sidecar(lock_seconds=3)
        # Both wait until the dump copies the MyISAM table, for which it holds its lock.
        when_locked = "until ls -l /proc/$(pgrep -x mariadb-backup)/fd 2>/dev/null | grep -q big.MYD; do :; done; "
        sidecar.assign(backup_work())
        sidecar.exec("timeout", "100", "sh", "-c", when_locked + "kill -KILL $(pgrep -x mariadb-backup)")
        self.assertEqual(sidecar.await_state("done")["state"], "failed")
        sidecar.assign(backup_work())
        restic = sidecar.exec("timeout", "100", "sh", "-c", when_locked + "pgrep -x restic; kill -STOP $(pgrep -x restic)").strip()
        member.sql("SET lock_wait_timeout=60; INSERT INTO shop.big VALUES (0, '')")
        sidecar.exec("kill", "-CONT", restic)
        self.assertEqual(sidecar.await_state("done")["error"]["code"], "backup-blocks-database")
        self.assertEqual(self.objects("/snapshots/"), [])

    def test_retention_events_and_bad_backups(self):
        member = Member(self, NEW, galera=False, defaults=1)
        member.sql(f"{SCHEMA}; CREATE EVENT shop.purge ON SCHEDULE EVERY 1 SECOND DO DELETE FROM shop.ledger")
        sidecar, worker = member.sidecar(), self.worker(NEW, galera=False)
        first = sidecar.order(backup_work())["backup"]
        sidecar.order(backup_work())
        last = sidecar.order(backup_work(expire_before=now_ms() + 3_600_000, keep=[first["id"]]))
        self.assertEqual((self.listed()["backups"], last["oldest"]), ([first, last["backup"]], first["finished"]))
        self.assertEqual(self.restored_ledger(worker, "latest"), member.ledger())
        self.assertEqual(self.refusal(worker, stage_work(source(first["started"] - 1000))), "outside-window")
        self.assertEqual(self.refusal(self.worker(OLD), stage_work()), "newer-version")
        small = self.container(NEW, "mariadb", "verify", UID, volumes={"data": "/data"}, options=["--tmpfs=/data:size=16m,uid=3306"])
        self.assertEqual(self.refusal(small, stage_work()), "not-enough-disk")
        self.damage(self.objects("/data/")[0])
        self.assertEqual(self.refusal(worker, stage_work(source("backup", first["id"]))), "backup-damaged")

    def point_in_time(self, image):
        """The writer moves, and the archiver is replaced by a member whose log has other names and positions."""
        one = Member(self, image, defaults=1, log=True)
        one.sql(SCHEMA)
        two = Member(self, image, defaults=1, log=True, seed=one)
        archiver = two.sidecar(slot=2)
        archiver.assign()
        wait("the need of a base", lambda: archive(archiver).get("needs_backup"))
        load = "BEGIN NOT ATOMIC WHILE NOT EXISTS (SELECT 1 FROM shop.ledger WHERE id=0) DO " \
               "INSERT INTO shop.ledger SELECT MAX(id) + 1, 'load' FROM shop.ledger; DO SLEEP(0.02); END WHILE; END"
        docker("exec", "--detach", one.name, "mariadb", "--no-defaults", "--skip-ssl", "--socket=/run/mysqld/mysqld.sock", "--delimiter=//", "-e", load)
        archiver.order(backup_work())
        one.write(0)
        time.sleep(1)
        one.sql("CREATE TABLE shop.other (id INT PRIMARY KEY); CREATE EVENT shop.nothing ON SCHEDULE EVERY 1 DAY DO DO 1")
        docker("exec", two.name, "muster-mariadb", "take")
        two.write(100_001)
        time.sleep(1.2)
        expected, instant = two.ledger(), now_ms()
        one.write(100_002)
        self.archived(archiver)
        self.assertLessEqual(len(two.sql("SHOW BINARY LOGS").splitlines()), 4)
        archiver.assign(lineage=None)
        two.stop()
        successor = one.sidecar()
        successor.assign()
        wait("the need of a base", lambda: archive(successor).get("needs_backup"))
        in_gap = now_ms()
        successor.order(backup_work())
        one.write(100_003)
        self.archived(successor)
        latest = one.ledger()
        successor.assign(lineage=None)
        one.stop()
        platform, worker = self.platform(), self.worker(image, galera=False)
        self.assertEqual(len(self.listed(platform)["windows"]), 2)
        self.assertEqual(platform.command("resolve", "db", "--at", str(in_gap))["error"]["code"], "outside-window")
        self.assertEqual(self.restored_ledger(worker, instant), expected)
        self.assertEqual(self.restored_ledger(worker, "latest"), latest)

    def test_10_11_restores_to_an_instant_across_writers_and_archivers(self):
        self.point_in_time(OLD)

    def test_11_8_restores_to_an_instant_across_writers_and_archivers(self):
        self.point_in_time(NEW)

    def test_a_restart_or_a_bad_log_ends_the_window(self):
        member = Member(self, NEW, galera=False, defaults=1, log=True)
        member.sql(SCHEMA)
        sidecar, worker = member.sidecar(), self.worker(NEW, galera=False)
        sidecar.assign()
        wait("the need of a base", lambda: archive(sidecar).get("needs_backup"))
        sidecar.order(backup_work())
        self.archived(sidecar)
        before = set(self.objects("mariadb-binlog/"))
        docker("restart", "--time=0", member.name)
        member.await_ready()
        wait("the gap", lambda: archive(sidecar).get("gap_since"))
        sidecar.order(backup_work(expire_before=now_ms() + 3_600_000))
        self.assertFalse(before & set(self.objects("mariadb-binlog/")), "the logs of the expired backup are deleted")
        member.sql("INSERT INTO shop.ledger SELECT seq, MD5(seq) FROM shop.seq_2000_to_9000")
        self.archived(sidecar)
        self.archived(sidecar)
        self.assertFalse(archive(sidecar).get("needs_backup"))
        self.assertEqual(self.restored_ledger(worker, "latest"), member.ledger())
        largest = self.objects("mariadb-binlog/")[0]
        self.damage(largest)
        self.assertEqual(self.refusal(worker, stage_work()), "backup-damaged")
        self.rclone("deletefile", f"repository:{largest}")
        self.assertEqual(self.refusal(worker, stage_work()), "archive-gap")

    def replayed(self, before, after, at_instant=False, **variables):
        """Runs statements before and after a backup. Returns the member, a restored one, and the report of the restore."""
        member = Member(self, NEW, galera=False, log=True, variables=variables)
        member.sql(f"USE shop; {before}")
        sidecar = member.sidecar()
        sidecar.assign()
        wait("the need of a base", lambda: archive(sidecar).get("needs_backup"))
        sidecar.order(backup_work())
        for session in after:
            member.sql(f"USE shop; {session}")
        instant = self.archived(sidecar)
        worker = self.worker(NEW, galera=False, engine={"variables": variables}, options=["--memory=512m", "--memory-swap=512m"])
        report = worker.order(stage_work(source(instant if at_instant else "latest")))
        return member, Member(self, NEW, galera=False, data=worker.data, variables=variables), report

    def assert_same(self, old, new, *queries):
        for query in queries:
            self.assertEqual(new.sql(f"USE shop; {query}"), old.sql(f"USE shop; {query}"), query)

    def test_a_statement_larger_than_the_worker_s_memory_is_replayed(self):
        old, new, _ = self.replayed(
            """SET GLOBAL max_allowed_packet=67108864; CREATE TABLE blobs (id INT PRIMARY KEY, content LONGBLOB);
               CREATE TABLE t (id INT PRIMARY KEY, v INT, pad TEXT) SELECT seq AS id, 0 AS v, REPEAT('x', 3000) AS pad FROM seq_1_to_100000""",
            ["UPDATE t SET v=1", "INSERT INTO blobs VALUES (1, REPEAT('y', 40000000)); UPDATE blobs SET id=2"])
        self.assertEqual(new.sql("SELECT SUM(v) FROM shop.t"), "100000")
        self.assert_same(old, new, "SELECT id, MD5(content) FROM blobs")

    def test_session_settings_and_odd_names_are_replayed(self):
        odd, wide = "`a ``b\\ é/;\n.c`", ", ".join(f"c{number} VARCHAR(60)" for number in range(60))
        old, new, report = self.replayed(
            f"""{SCHEMA}; CREATE TABLE history (id INT PRIMARY KEY) WITH SYSTEM VERSIONING; CREATE TABLE {odd} (id INT);
                CREATE TABLE gone (id INT); CREATE VIEW broken AS SELECT * FROM gone; DROP TABLE gone; CREATE SEQUENCE numbers NOCACHE""",
            [f"SET innodb_strict_mode=0; CREATE TABLE wide ({wide})",
             "SET system_versioning_alter_history=KEEP; INSERT INTO history VALUES (1); ALTER TABLE history ADD note TEXT",
             "SET foreign_key_checks=0; CREATE TABLE child (id INT PRIMARY KEY REFERENCES ledger (id)); INSERT INTO child VALUES (-1)",
             "SET check_constraint_checks=0; ALTER TABLE child ADD CHECK (id > 0); INSERT INTO child VALUES (1); DO NEXTVAL(numbers)",
             """SET sql_mode='ANSI_QUOTES,NO_BACKSLASH_ESCAPES'; CREATE PROCEDURE "p"() SELECT /* a comment */ '\\' """,
             "SET binlog_format=STATEMENT, @n=2001; CREATE TEMPORARY TABLE x SELECT @n, RAND(); INSERT INTO ledger SELECT * FROM x",
             "SET binlog_row_image=MINIMAL, skip_replication=1; UPDATE ledger SET note='minimal' WHERE id=1",
             "XA START 'x'; INSERT INTO ledger VALUES (2002, 'xa'); XA END 'x'; XA PREPARE 'x'", "XA COMMIT 'x'",
             f"CREATE DATABASE {odd}; CREATE TABLE {odd}.{odd} ENGINE=Aria SELECT 1; INSERT INTO {odd} VALUES (1)"])
        self.assert_same(old, new, f"CHECKSUM TABLE ledger, child, wide, {odd}, {odd}.{odd}", "SHOW CREATE PROCEDURE p", "SHOW SLAVE STATUS",
                         "SELECT *, row_start FROM history FOR SYSTEM_TIME ALL", "SELECT NEXTVAL(numbers)", "SHOW CREATE TABLE wide")
        self.assertEqual(report["warnings"], [])

    def test_the_service_s_parameters_apply_to_the_replay(self):
        old, new, _ = self.replayed(
            SCHEMA, ["CREATE TABLE Notes (note TEXT, FULLTEXT (note)) CHARSET=utf8; INSERT INTO NOTES VALUES ('go \U0001F600')"],
            old_mode='""', innodb_ft_min_token_size=2, loose_lower_case_table_names=1)
        self.assert_same(old, new, "SELECT HEX(note) FROM notes WHERE MATCH (note) AGAINST ('go')")

    def test_a_client_s_timestamp_does_not_end_the_replay(self):
        old, new, _ = self.replayed(SCHEMA, ["SET timestamp=UNIX_TIMESTAMP() + 86400; DELETE FROM ledger WHERE id=1",
                                             "DELETE FROM ledger WHERE id=2"], at_instant=True)
        self.assertEqual(new.ledger(), old.ledger())

    def test_replayed_events_keep_their_status_and_definer(self):
        daily = "ON SCHEDULE EVERY 1 DAY STARTS '2037-01-01'"
        old, new, _ = self.replayed(
            f"CREATE EVENT paused {daily} DO DO 1; CREATE EVENT resumed {daily} DISABLE DO DO 1; CREATE EVENT off {daily} DISABLE DO DO 1",
            [f"CREATE DEFINER=shop EVENT `disable` {daily} COMMENT 'disable' DO ALTER TABLE t DISABLE KEYS",
             "ALTER EVENT paused DISABLE; ALTER EVENT shop.resumed /* disable */ ENABLE; ALTER EVENT off RENAME TO renamed",
             "ALTER EVENT resumed COMMENT 'changed'; SET GLOBAL log_bin_compress=ON, GLOBAL log_bin_compress_min_len=10",
             f"/*!50106 CREATE*/ /*!50106 EVENT dumped {daily} DISABLE DO DO 1 */; CREATE EVENT compressed {daily} DO DO 1"])
        self.assert_same(old, new, "SELECT name, status, definer, comment FROM mysql.event ORDER BY 1")

    def test_rows_that_cannot_be_saved_are_reported_and_do_not_end_the_replay(self):
        old, new, report = self.replayed(
            f"{SCHEMA}; CREATE TABLE sessions (id INT PRIMARY KEY) ENGINE=MEMORY; INSERT INTO sessions VALUES (1)",
            ["UPDATE sessions SET id=2", "SET sql_log_bin=0; INSERT INTO ledger VALUES (0, '')", "DELETE FROM ledger WHERE id < 5",
             "XA START 'open'; INSERT INTO ledger VALUES (2002, 'xa'); XA END 'open'; XA PREPARE 'open'"])
        self.assertEqual(new.ledger(), old.ledger())
        self.assertRegex("\n".join(report["warnings"]), "rows that were not saved.*\nMEMORY.*: shop.sessions\nprepared.*: open")

    def test_a_full_backup_is_whole_after_damage(self):
        member = Member(self, NEW, galera=False)
        member.sql(f"""{SCHEMA}; CREATE TABLE shop.big ENGINE=MyISAM SELECT RANDOM_BYTES(1000) FROM shop.seq_1_to_20000""")
        sidecar = member.sidecar()
        sidecar.order(backup_work())
        self.rclone("deletefile", f"repository:{self.objects('/data/')[0]}")
        self.damage(self.objects("/data/")[0])
        sidecar.order(backup_work(full=True))
        self.assertEqual(self.restored_ledger(self.worker(NEW, galera=False), "latest"), member.ledger())

    def test_upgrade_and_its_rehearsal(self):
        old = Member(self, OLD)
        old.sql(SCHEMA)
        old.sidecar().order(backup_work())
        rehearsal = self.worker(NEW).order(stage_work(upgrade_to="11.8"))
        self.assertGreater(rehearsal["upgrade_ms"], 0)
        old.write(2000)
        ledger = old.ledger()
        old.stop()
        worker = self.worker(NEW, mounts={"/source/data:ro": old.data}, source_volumes={"data": "/source/data"})
        worker.order({"action": "upgrade", "to": "11.8"})
        new = Member(self, NEW, data=worker.data)
        self.assertEqual((new.sql("SELECT LEFT(VERSION(), 4)"), new.ledger()), ("11.8", ledger))
        self.assertEqual(Member(self, NEW, seed=new).ledger(), ledger)
