"""The PostgreSQL driver, with real servers, pgBackRest and Patroni."""
import json
import re
from datetime import UTC, datetime
from urllib.parse import urlsplit

from lab import (
    BUCKET,
    ENDPOINT,
    LINEAGE,
    REPOSITORY,
    backup_work,
    docker,
    now_ms,
    source,
    stage_work,
    wait,
)
from postgres_lab import KIND, UID, Member, PostgresLab

IMAGES = ["backup", "backup-postgres-15", "backup-postgres-17", "etcd"]
NEXT_LINEAGE = "20260102T000000Z"


class MainPath(PostgresLab):
    def test_restores_each_target_across_two_failovers(self):
        first = self.primary()
        second, third = self.standby(first), self.standby(first)
        first.archive("a request for the first backup", lambda archive: archive["needs_backup"])
        first.write("a")
        full = first.back_up()
        self.assertEqual((full["kind"], full["version"]), ("full", self.version))
        self.assertFalse(first.sidecar.report()["archive"]["needs_backup"])
        after_b = first.write("b")
        first.write("c")
        for old, new, entry in ((first, second, "d"), (second, third, "e")):
            new.catch_up(old)
            old.kill()
            new.sql("SELECT pg_promote()")
            third.follow(second)
            after_last = new.write(entry)
            archive = new.archive("the new timeline", lambda archive: archive["archived_to"])
            self.assertEqual((archive["needs_backup"], archive["gap_since"]), (False, None))
        third.write("f")
        worker = self.worker()
        # No tail has these writes yet, so the restore depends on the flush.
        flush = {"flush": now_ms()}
        third.sidecar.assign(**flush)
        self.assertEqual(self.restored(worker, after_last, assignment=flush), list("abcde"))
        self.assertEqual(self.restored(worker, after_b), list("ab"))
        self.assertEqual(self.restored(worker, "backup"), list("a"))
        self.assertEqual(third.back_up()["kind"], "differential")
        third.write("g")
        third.drain()
        self.assertEqual(self.restored(worker, thorough=True), list("abcdefg"))
        self.assertIn("pg_amcheck", " ".join(worker.staged["checks"]))
        (window,) = self.inventory()["windows"]
        self.assertEqual((window["from"], window["to"]), (full["finished"], worker.staged["restored_to"] - 1))
        third.archive("the archive's end", lambda archive: archive["archived_to"] == window["to"])


class MainPathOn15(MainPath):
    version = "15"


class Archive(PostgresLab):
    def assert_bounded(self, member):
        """It has written 14 segments on a disk of 640 MiB."""
        wait("the archiver", lambda: "ready" not in member.shell("ls $PGDATA/pg_wal/archive_status"))
        spool, wal = (int(line.split()[0]) for line in member.shell("du -sm /data/spool $PGDATA/pg_wal").splitlines())
        self.assertLessEqual(spool, 64 + 17)
        self.assertLessEqual(wal, 128 + 4 * 16)

    def test_a_conflicting_segment_does_not_fill_the_disk(self):
        member = self.primary("640m")
        member.back_up()
        name = member.sql("SELECT pg_current_xact_id() \\gset\nSELECT pg_walfile_name(pg_current_wal_insert_lsn())")
        directory = self.objects(".zst")[-1].partition("/postgres/")[0] + f"/postgres/archive/main/17-1/{name[:16]}"
        self.rclone("touch", f"repository:{directory}/{name}-{'0' * 40}.zst")
        member.write_segments(14)
        member.archive("the conflict", lambda archive: archive["needs_lineage"] and archive["error"]["code"] == "archive-conflict")
        self.assert_bounded(member)
        member.lineage = NEXT_LINEAGE
        member.write("a")
        member.back_up()
        self.assertEqual(self.restored(self.worker(), lineage=NEXT_LINEAGE), ["a"])

    def test_an_outage_beyond_the_limit_leaves_a_reported_gap(self):
        member = self.primary("640m")
        member.back_up()
        before = member.write("a")
        member.drain()
        member.link.cut()
        member.write_segments(5)
        inside = member.write("b")
        member.write_segments(14)
        archive = member.archive("the gap", lambda archive: archive["gap_since"] and archive["error"])
        self.assertEqual((archive["error"]["code"], archive["needs_backup"]), ("repository-unreachable", False))
        self.assertGreaterEqual(archive["queued_bytes"], 64 << 20)
        self.assert_bounded(member)
        member.link.restore()
        member.archive("a request for a backup", lambda archive: archive["needs_backup"] and archive["gap_since"])
        worker = self.worker()
        self.assertEqual([self.refused(worker, inside), self.refused(worker)], ["archive-gap"] * 2)
        member.back_up()
        self.assertIsNone(member.sidecar.report()["archive"]["gap_since"])
        earlier, later = self.inventory()["windows"]
        self.assertTrue(before <= earlier["to"] < inside < later["from"])
        self.assertEqual([self.restored(worker, before), self.restored(worker)], [["a"], ["a", "b"]])

    def test_the_new_primary_archives_what_the_dead_one_left(self):
        old = self.primary()
        new = self.standby(old)
        old.back_up()
        old.link.cut()
        instants = [old.write(entry, switch=True) for entry in "abc"]
        self.assertLess(int(old.shell("du -sk /data/spool").split()[0]), 1024, "almost empty segments are sparse")
        new.catch_up(old)
        old.kill()
        new.sql("SELECT pg_promote()")
        new.write("d")
        new.drain()
        worker = self.worker()
        self.assertEqual([self.restored(worker, instants[1]), self.restored(worker)], [list("ab"), list("abcd")])

    def test_two_promotions_take_one_timeline(self):
        first = self.primary()
        second, third = self.standby(first), self.standby(first)
        first.back_up()
        second.catch_up(first)
        second.sql("SELECT pg_promote()")
        second.write("lost")
        second.drain()
        second.link.cut()
        for _ in range(3):
            second.write("lost", switch=True)
        second.shell("pg_ctl stop")
        first.write("a")
        third.catch_up(first)
        first.kill()
        third.sql("SELECT pg_promote()")
        third.archive("the conflict", lambda archive: archive["needs_lineage"])
        (history,) = self.objects(".history")[-1:]
        self.assertTrue(history.endswith("00000002.history"))
        second.sidecar.assign(lineage=NEXT_LINEAGE)
        third.lineage = NEXT_LINEAGE
        third.back_up()
        # The backlog of the other timeline 2 must not reach the new lineage.
        second.link.restore()
        wait("the backlog's end", lambda: second.shell("find /data/spool -name '0*'") == "")
        for entry in "bcd":
            third.write(entry, switch=True)
        third.drain()
        self.assertEqual(self.restored(self.worker(), lineage=NEXT_LINEAGE), list("abcd"))

    def test_a_demoted_primary_pushes_its_backlog(self):
        member = self.primary()
        member.back_up()
        member.link.cut()
        member.write("a", switch=True)
        member.shell("pg_ctl stop; rm -r $PGDATA")
        member.link.restore()
        wait("the backlog's end", lambda: member.shell("find /data/spool -name '0*'") == "")
        self.assertEqual(self.restored(self.worker()), ["a"])

    def test_a_segment_that_cannot_be_pushed_is_taken_from_the_server(self):
        member = self.primary()
        member.back_up()
        member.link.cut()
        member.write("a", switch=True)
        wait("the segment", lambda: member.shell("truncate -s 10 $(ls /data/spool/0* | tail -1); echo done"))
        member.link.restore()
        for entry in "bcde":
            member.write(entry, switch=True)
        member.drain()
        member.archive("a complete archive", lambda archive: not archive["gap_since"] and not archive["error"])
        self.assertEqual(self.restored(self.worker()), list("abcde"))

    def test_expiry_keeps_the_window_and_the_verified_backup(self):
        member = self.primary()
        backups = []
        for entry, full in zip("abcde", (True, False, False, True, True)):
            member.write(entry)
            backups.append(member.back_up(full=full)["id"])
        before = member.write("f")
        # Beyond wal_keep_size. The archiver would otherwise push the expired segments again from pg_wal.
        for entry in "ghijklmno":
            member.write(entry, switch=True)
        member.drain()
        newest = member.back_up(expire_before=before, keep=[backups[1]])["id"]
        self.assertEqual([backup["id"] for backup in self.inventory()["backups"]], [*backups[:2], backups[4], newest])
        worker = self.worker()
        self.assertEqual(self.restored(worker, "backup", backups[1]), list("ab"))
        self.assertEqual(self.restored(worker, before), list("abcdef"))
        self.assertEqual(self.refused(worker, "latest", backups[1]), "archive-gap")

    def test_a_backup_whose_wal_is_dropped_fails_at_once(self):
        member = self.primary()
        member.drain()
        archiver = member.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'archiver'")
        member.shell(f"kill -STOP {archiver}")
        member.sidecar.assign(backup_work())
        wait("WAL that the backup waits for", lambda: member.shell("ls $PGDATA/pg_wal/archive_status").count(".ready") and member.sql(
            "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'pgBackRest [backup]'") == "1")
        docker("pause", member.sidecar.name)
        member.shell(f"kill -CONT {archiver}")
        member.write_segments(14)
        member.shell("rm /data/spool/0*; touch /data/spool/gap")
        docker("unpause", member.sidecar.name)
        self.assertEqual(member.sidecar.await_state("done", seconds=60)["error"]["code"], "wal-dropped")
        member.write("a")
        member.back_up()
        self.assertEqual(self.restored(self.worker(), thorough=True), ["a"])

    def test_a_killed_backup_does_not_count_and_is_repeated(self):
        member = self.primary()
        member.write("a")
        member.sql("CREATE TABLE bulk AS SELECT md5(n::text) FROM generate_series(1, 500000) n")
        member.drain()
        member.sidecar.assign(backup_work())
        wait("the backup's start", lambda: member.sql("SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'pgBackRest [backup]'") == "1")
        docker("kill", member.sidecar.name)
        self.assertEqual(self.inventory()["backups"], [])
        docker("start", member.sidecar.name)
        self.assertEqual(member.sidecar.await_state("done")["state"], "done")
        self.assertEqual(self.restored(self.worker(), thorough=True), ["a"])


class Restore(PostgresLab):
    def patroni(self, volume):
        """Starts the member of a new service `copy` on staged data, with Muster's patroni.yml and converge.py."""
        etcd = f"{self.path}-etcd"
        self.addCleanup(docker, "rm", "--force", etcd, check=False)
        docker("run", "--detach", "--pull=never", "--network=none", "--read-only", "--tmpfs=/tmp", f"--name={etcd}", "muster-cache/etcd",
               "etcd", "--data-dir=/tmp/etcd")
        dynamic = {"ttl": 20, "loop_wait": 1, "retry_timeout": 5, "synchronous_mode": True, "failsafe_mode": True, "check_timeline": True}
        config = (KIND / "patroni.yml").read_text()
        rules = ["local all postgres peer", "local replication muster_replication scram-sha-256", "host all all 127.0.0.1/32 scram-sha-256"]
        places = {"NAME": "copy-1-9", "TAGS": "", "SERVICE": "copy", "PLATFORM": "p1", "ADDRESS": "127.0.0.2", "ETCD": "    - 127.0.0.1:2379",
                  "BOOTSTRAP": f"  dcs: {json.dumps(dynamic)}", "ARCHIVE": "", "TLS": "", "RECLONE": "false", "HBA": f"    {json.dumps(rules)}"}
        for place, text in places.items():
            config = config.replace(f"@{place}@", text)
        files = self.directory(mode=0o755)
        (files / "secrets").mkdir()
        for name in ("superuser", "replication", "rewind", "probe", "restapi", "user-app"):
            (files / "secrets" / name).write_text(f"new-{name}")
            config = config.replace(f"${{secret:copy/{name}}}", f"new-{name}")
        (files / "patroni.yml").write_text(config)
        (files / "converge.py").write_text((KIND / "converge.py").read_text())
        (files / "converge.json").write_text(json.dumps({"users": ["app"], "databases": [], "settings": dynamic}))
        name = f"{self.path}-patroni"
        self.addCleanup(docker, "rm", "--force", name, check=False)
        docker("run", "--detach", "--pull=never", f"--network=container:{etcd}", "--read-only", "--tmpfs=/tmp", "--tmpfs=/run/postgresql:mode=1777",
               f"--user={UID}:{UID}", f"--name={name}", f"--volume={volume}:/data", f"--volume={files}:/muster:ro",
               f"muster-cache/{self.recipe}", "/opt/patroni/bin/patroni", "/muster/patroni.yml")
        return name

    def test_patroni_adopts_the_data_at_its_target(self):
        member = self.primary()
        member.sql("""CREATE ROLE app LOGIN PASSWORD 'old'; GRANT ALL ON ledger TO app; CREATE ROLE muster_replication LOGIN REPLICATION;
                      DROP SCHEMA muster CASCADE; CREATE SCHEMA muster; CREATE TABLE muster.heartbeat (id int PRIMARY KEY, beats bigint, at timestamptz);
                      SELECT pg_create_physical_replication_slot('db_2_2'); ALTER SYSTEM SET synchronous_standby_names = 'absent';
                      CREATE SUBSCRIPTION feed CONNECTION 'host=/absent' PUBLICATION feed WITH (connect = false); ALTER SUBSCRIPTION feed ENABLE""")
        member.shell("""echo '{"pause": true}' >$PGDATA/patroni.dynamic.json; cp $PGDATA/postgresql.conf $PGDATA/postgresql.base.conf
                        sed -i /^archive_/d $PGDATA/postgresql.base.conf""")
        member.back_up()
        target = member.write("a")
        member.write("after")
        member.drain()
        worker = self.worker(service="copy", engine={"replication_secret": "replication"}, secrets={"secrets/replication": "new-replication"})
        worker.order(stage_work(source(target), thorough=False))
        patroni = self.patroni(worker.volume)

        def psql(sql, login="user=app password=new-user-app"):
            return docker("exec", patroni, "psql", "-XAtq", f"host=127.0.0.1 dbname=postgres {login}", "-c", sql).split()

        try:
            wait("a write with the new password", lambda: psql("INSERT INTO ledger VALUES ('b') RETURNING entry"), 240)
        except AssertionError:
            self.fail(docker("logs", "--tail=80", patroni, check=False).stderr)
        self.assertEqual(psql("SELECT entry FROM ledger ORDER BY 1"), ["a", "b"])
        self.assertRaises(AssertionError, psql, "SELECT 1", "user=app password=old")
        leftovers = """SELECT slot_name FROM pg_replication_slots UNION SELECT subname FROM pg_subscription WHERE subenabled
                       UNION SELECT name FROM pg_settings WHERE pending_restart OR (setting <> boot_val AND name ~ '^(recovery_target|restore_|synchronous_standby)')"""
        self.assertEqual(psql(leftovers, "user=postgres password=new-superuser"), [])
        self.assertNotIn("pending_restart", docker("exec", patroni, "python3", "-c", "import urllib.request as u; print(u.urlopen('http://127.0.0.1:8008').read())"))

    def test_a_second_restore_goes_back_before_the_first(self):
        member = self.primary()
        member.back_up()
        after_a, after_b = member.write("a"), member.write("b")
        member.write("c")
        member.drain()
        member.kill()
        staged = self.worker()
        self.assertEqual(self.restored(staged, after_b), list("ab"))
        restored = Member(self, staged.volume, NEXT_LINEAGE).start()
        restored.back_up()
        restored.write("x")
        restored.drain()
        worker = self.worker()
        self.assertEqual([self.restored(worker, after_a), self.restored(worker)], [list("a"), list("abc")])
        self.assertEqual(self.restored(worker, lineage=NEXT_LINEAGE), list("abx"))

    def test_an_abandoned_timeline_is_not_followed(self):
        primary = self.primary()
        loser = self.standby(primary)
        primary.back_up()
        loser.catch_up(primary)
        loser.sql("SELECT pg_promote()")
        loser.write("abandoned")
        loser.drain()
        loser.back_up()
        loser.kill()
        after_a = primary.write("a")
        primary.write("b")
        primary.drain()
        worker = self.worker()
        self.assertEqual([self.restored(worker, after_a), self.restored(worker)], [["a"], ["a", "b"]])

    def test_bad_input_and_damage_have_typed_errors(self):
        member = self.primary()
        backup = member.back_up()
        after_a = member.write("a")
        for entry in "bcd":
            member.write(entry, switch=True)
        member.drain()
        member.kill()
        worker = self.worker()
        self.assertEqual(self.refused(worker, backup["started"] - 1000), "outside-window")
        self.assertEqual(self.refused(worker, "backup", "20200101-000000F"), "backup-not-found")
        self.assertEqual(self.refused(self.worker("40m")), "not-enough-disk")
        self.assertEqual(self.refused(self.worker(engine={"version": "15"})), "version-mismatch")
        self.assertEqual(self.refused(self.worker(secrets={"secrets/key": "another"})), "backup-damaged")
        segments = self.segments()
        for segment in (segments[-1], segments[-2]):
            self.damage(segment)
            self.assertEqual(self.refused(worker), "backup-damaged")
        self.assertEqual(self.restored(worker, after_a), ["a"])
        bundle = self.objects("/bundle/")[0]
        self.damage(bundle)
        self.assertEqual(self.refused(worker, "backup"), "backup-damaged")
        self.rclone("deletefile", f"repository:{bundle}")
        self.assertEqual(self.refused(worker, "backup"), "backup-damaged")

    def test_damaged_wal_before_the_end_is_not_taken_for_the_end(self):
        member = self.primary()
        member.back_up()
        # Enough segments for prefetching.
        entries = [f"entry-{number}" for number in range(10)]
        for entry in entries:
            member.write(entry, switch=True)
        member.drain()
        worker = self.worker()
        self.assertEqual(self.restored(worker), entries)
        self.damage(self.segments()[-4])
        self.assertEqual(self.refused(worker), "backup-damaged")

    def test_verification_finds_a_damaged_page_of_the_source(self):
        member = self.primary()
        member.write("a")
        table = member.sql("SELECT pg_relation_filepath('ledger')")
        member.shell(f"pg_ctl stop; printf damage | dd of=$PGDATA/{table} bs=1 seek=4000 conv=notrunc")
        member.start().back_up()
        self.assertEqual(self.refused(self.worker()), "check-failed")

    def test_the_documented_restore_without_muster(self):
        member = self.primary()
        member.back_up()
        in_segment = member.write("a")
        member.write("b", switch=True)
        member.drain()
        section = (KIND.parents[3] / "docs/guides/restore-manually.md").read_text().partition("## PostgreSQL")[2]
        config, files, tail, start = re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)
        values = {"HOST": urlsplit(ENDPOINT).hostname, "BUCKET": BUCKET, "REGION": "us-east-1", "PATH": self.path, "SERVICE": "db", "LINEAGE": LINEAGE,
                  "KEY": "key-of-db", "ACCESS_KEY": (REPOSITORY / "access-key").read_text(), "SECRET_KEY": (REPOSITORY / "secret-key").read_text()}
        config = re.sub(r"\b[A-Z_]{3,}\b", lambda name: values[name[0]], config)
        config += f"repo1-storage-port={urlsplit(ENDPOINT).port}\nrepo1-storage-ca-file=/muster/repository-ca.pem\n"
        start = start.replace("pg_ctl start", "pg_ctl start -l /tmp/log").partition("psql")[0]

        def restored(instant):
            target = f"--target='{datetime.fromtimestamp((instant + 1) / 1000, UTC).isoformat(' ')}'" if instant else ""
            restore = re.sub("--target='.*'", target, files) if instant else re.sub(r" --(type|target|target-action)=('.*'|\S+)", "", files)
            machine = self.worker()
            machine.exec("sh", "-ec", f"cd /data; export PGBACKREST_CONFIG=/tmp/conf; cat >/tmp/conf\n{restore}{tail}{start}", text=config)
            return wait("the end of recovery", lambda: machine.exec("psql", "-XAt", "-h/tmp", "-cTABLE ledger")).split()

        self.assertEqual(restored(in_segment), ["a"])
        member.write("c")
        member.sql("SELECT pg_logical_emit_message(true, 'test', repeat('x', 8500000))")
        member.archive_tail()
        in_tail = member.write("d")
        member.write("e")
        member.archive_tail()
        member.kill()
        self.assertTrue(self.objects(".08.tail"))
        self.assertEqual([restored(in_tail), restored(None)], [list("abcd"), list("abcde")])
