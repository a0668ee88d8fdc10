"""pg_upgrade in the upgrade image, on the data of a stopped member and on a restored backup."""
from lab import docker, source, stage_work
from postgres_lab import UID, PostgresLab

IMAGES = ["backup-postgres-15", "upgrade"]
UPGRADE = {"action": "upgrade", "to": "17"}
DATA = r"""
CREATE ROLE app LOGIN PASSWORD 'secret';
CREATE DATABASE "my shop=1" TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de' LOCALE 'C.UTF-8';
ALTER ROLE postgres SET extension_destdir = '';
CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1 LOCALE 'C';
CREATE EXTENSION pg_stat_statements;
CREATE COLLATION natural_order (provider = icu, locale = 'en-u-kn');
CREATE TABLE names (a text COLLATE "sv-x-icu" UNIQUE, b text COLLATE natural_order UNIQUE, c text UNIQUE);
INSERT INTO names SELECT 'å' || n, 'b' || n, md5(n::text) FROM generate_series(1, 2000) n;
CREATE UNLOGGED TABLE sessions AS SELECT generate_series(1, 10) AS id;
SELECT lo_from_bytea(4711, 'large object');
\connect "dbname='my shop=1'"
CREATE TABLE words (word text PRIMARY KEY);
"""
CONTENT = """
SELECT md5(string_agg(names::text, '' ORDER BY c)) FROM names; SELECT sum(id) FROM sessions; SELECT lo_get(4711);
SELECT rolpassword FROM pg_authid WHERE rolname = 'app'; SHOW data_checksums;
SELECT datname, encoding, datcollate, datlocprovider FROM pg_database ORDER BY 1;
"""
FILES = "SELECT relfilenode FROM pg_class WHERE relname IN ('names_a_key', 'names_b_key', 'names_c_key') ORDER BY relname"


class Upgrade(PostgresLab):
    version = "15"

    def upgrader(self, member=None, size="2g"):
        mounts = {"/data": self.volume(size), **({"/source/data:ro": member.volume} if member else {})}
        return self.container("upgrade", "postgres", "restore", UID, mounts, volumes={"data": "/data"},
                              source_volumes={"data": "/source/data"}, engine={"version": "17", "parameters": {"max_prepared_transactions": 5}})

    def upgraded_sql(self, worker, statements):
        script = """export PGDATA=/data/pgdata PGHOST=/tmp; pg_ctl start -s -l /tmp/log -o "-k /tmp -h ''" </dev/null
                    psql -XAtq -v ON_ERROR_STOP=1 2>&1; pg_ctl stop -s"""
        return worker.exec("sh", "-ec", script, text=statements).strip()

    def test_the_copy_is_upgraded_and_the_original_still_runs(self):
        old = self.primary()
        old.sql(DATA + "\\connect postgres\nALTER SYSTEM SET wal_level = logical")
        old.shell("pg_ctl restart -s -l /tmp/log")
        old.sql("SELECT pg_create_logical_replication_slot('changes', 'pgoutput')")
        content, files = old.sql(CONTENT), old.sql(FILES).split()
        old.shell("pg_ctl stop -s")
        worker = self.upgrader(old)
        worker.assign(UPGRADE)
        worker.await_state("running")
        docker("restart", "--time=0", worker.name)
        report = worker.await_state("done")
        self.assertEqual(report["state"], "done", worker.logs())
        self.assertEqual(self.upgraded_sql(worker, CONTENT), content)
        self.assertEqual([new != was for new, was in zip(self.upgraded_sql(worker, FILES).split(), files, strict=True)], [True, True, False])
        # A collation version that was not refreshed would print a warning here.
        facts = """SELECT current_setting('server_version_num')::int / 10000, (SELECT count(*) FROM pg_stats WHERE tablename = 'names'),
                     (SELECT count(*) FROM pg_available_extensions WHERE installed_version <> default_version), (SELECT min(b) FROM names);
                   \\connect "dbname='my shop=1'"
                """
        self.assertEqual(self.upgraded_sql(worker, facts), "17|3|0|b1")
        self.assertEqual(self.upgraded_sql(worker, "SELECT count(*) FROM pg_db_role_setting"), "0")
        self.assertIn("the logical slot changes was not carried over", report["checks"])
        self.assertIn("my shop=1: rebuilt 1 indexes whose collation has a new version", report["checks"])
        self.assertEqual(worker.exec("ls", "/data").split(), ["pgdata"])
        self.assertEqual(old.start().sql(CONTENT), content)

    def test_data_that_may_lack_writes_is_refused(self):
        primary = self.primary()
        standby = self.standby(primary)
        standby.shell("pg_ctl stop -s")
        primary.shell("pg_ctl stop -s -m immediate")
        for member in (primary, standby):
            self.assertEqual(self.upgrader(member).order(UPGRADE, expect="failed")["error"]["code"], "not-shut-down")

    def test_too_little_disk_is_refused_before_the_copy(self):
        old = self.primary()
        old.shell("pg_ctl stop -s")
        worker = self.upgrader(old, "200m")
        self.assertEqual(worker.order(UPGRADE, expect="failed")["error"]["code"], "not-enough-disk")
        self.assertEqual(worker.exec("ls", "/data"), "")

    def test_a_rehearsal_names_what_pg_upgrade_refuses_and_then_passes(self):
        old = self.primary()
        old.sql("CREATE TABLE legacy (rights aclitem)")
        old.write("first")
        old.back_up()
        worker, rehearsal = self.upgrader(), stage_work(source("backup"), False, "17")
        error = worker.order(rehearsal, expect="failed")["error"]
        self.assertEqual(error["code"], "upgrade-refused")
        self.assertIn("public.legacy.rights", error["message"])
        old.sql("DROP TABLE legacy")
        old.back_up()
        report = worker.order(rehearsal)
        self.assertEqual(report["backup"]["version"], "15")
        self.assertGreater(report["upgrade_ms"], 0)
        self.assertEqual(self.upgraded_sql(worker, "SELECT entry FROM ledger"), "first")
