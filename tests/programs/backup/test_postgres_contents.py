"""What a PostgreSQL server accepted is restored, or reported."""
from lab import backup_work, docker, stage_work, wait
from postgres_lab import PostgresLab

IMAGES = ["backup-postgres-17"]
SHOP = "CREATE DATABASE shop;\n\\c shop\nCREATE TABLE orders AS SELECT generate_series(1, 100) AS id;"


class Contents(PostgresLab):
    def query(self, worker, statements):
        script = """export PGDATA=/data/pgdata; pg_ctl start -s -l /tmp/log -o "-k /tmp -h '' -c archive_mode=off" </dev/null
                    psql -XAtq -v ON_ERROR_STOP=1 -h /tmp; pg_ctl stop -s"""
        return worker.exec("sh", "-ec", script, text=statements).split()

    def shop(self):
        member = self.primary()
        member.sql(SHOP)
        member.back_up()
        member.sql("\\c shop\nINSERT INTO orders VALUES (101)")
        return member

    def assert_shop_at(self, instant, ledger):
        worker = self.worker()
        self.assertEqual(self.restored(worker, instant, thorough=True), ledger)
        self.assertEqual(self.query(worker, "\\c shop\nSELECT count(*) FROM orders"), ["101"])
        self.assertEqual((worker.staged["restored_to"], worker.staged["warnings"]), (instant, []))

    def test_the_instant_before_drop_database_has_the_database(self):
        member = self.shop()
        instant = member.write("a")
        member.sql("DROP DATABASE shop")
        member.write("after")
        member.drain()
        self.assert_shop_at(instant, ["a"])

    def test_an_instant_during_drop_database_has_the_database(self):
        member = self.shop()
        checkpointer = member.sql("SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'")
        member.shell(f"kill -STOP {checkpointer}")
        docker("exec", "--detach", member.name, "psql", "-h/data", "-cDROP DATABASE shop")
        wait("the checkpoint", lambda: member.sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'CheckpointStart'"))
        instant = member.write("a")
        member.write("after")
        member.drain()
        self.assert_shop_at(instant, ["a"])
        self.assertRegex(self.worker().order(stage_work())["warnings"][0], "being dropped.*: shop")

    def test_unlogged_tables_are_reported(self):
        member = self.primary()
        member.sql(f"{SHOP} CREATE UNLOGGED TABLE cache AS TABLE orders")
        for container, work in ((member.sidecar, backup_work()), (self.worker(), stage_work())):
            self.assertEqual(container.order(work).get("warnings"), ["unlogged tables are restored empty: shop.public.cache"])

    def test_a_prepared_transaction_is_restored_and_does_not_block_verification(self):
        member = self.primary()
        member.shell("pg_ctl stop; echo max_prepared_transactions=5 >>$PGDATA/postgresql.conf")
        member.start().back_up()
        member.sql("BEGIN; LOCK ledger; INSERT INTO ledger VALUES ('prepared'); PREPARE TRANSACTION 'it''s'")
        member.drain()
        worker = self.worker()
        worker.assign(stage_work())
        self.assertEqual(worker.await_state("done", seconds=120)["state"], "done")
        self.assertRegex(worker.order(stage_work(thorough=False))["warnings"][0], "prepared.*: 'it''s'")
        self.assertEqual(self.query(worker, "COMMIT PREPARED 'it''s'; TABLE ledger"), ["prepared"])

    def test_tablespaces_from_before_and_after_the_backup_are_restored(self):
        member = self.primary()
        member.shell("mkdir -p /data/early '/data/more/late one'")
        member.sql("CREATE TABLESPACE early LOCATION '/data/early'; ALTER TABLE ledger SET TABLESPACE early")
        member.back_up()
        member.sql("CREATE TABLESPACE late LOCATION '/data/more/late one'; ALTER INDEX ledger_entry_idx SET TABLESPACE late")
        member.write("a")
        member.drain()
        self.assertEqual(self.restored(self.worker(), thorough=True), ["a"])

    def test_the_name_and_the_settings_of_a_database_do_not_fail_verification(self):
        member = self.primary()
        name = '"host=x \'é"",\\ -b"'
        member.sql(f"""{SHOP} CREATE UNLOGGED TABLE "a,""b" ();
            CREATE FUNCTION refuse() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE ''no DDL''; END';
            CREATE EVENT TRIGGER frozen ON ddl_command_start EXECUTE FUNCTION refuse();\n\\c postgres
            ALTER DATABASE shop RENAME TO {name}; ALTER DATABASE {name} SET transaction_timeout = 1;
            ALTER DATABASE {name} SET idle_session_timeout = 1""")
        member.back_up()
        self.assertIn("in 3 databases", self.worker().order(stage_work())["checks"][-1])

    def test_a_clone_fails_if_its_mask_is_rolled_back(self):
        self.shop().drain()
        worker, work, mask = self.worker(), {**stage_work(thorough=False), "action": "clone"}, "UPDATE orders SET id = 0"
        error = worker.order({**work, "mask": {"shop": f"BEGIN; {mask}; ROLLBACK"}}, expect="failed")["error"]
        self.assertEqual((error["code"], error["message"]), ("mask-failed", "the masking script of shop changed nothing"))
        self.assertIn("masked and rewrote shop: 101 rows of public.orders", worker.order({**work, "mask": {"shop": mask}})["checks"])

    def test_a_full_backup_is_whole_after_damage(self):
        member = self.primary()
        member.back_up()
        member.write("a")
        member.drain()
        for path in [self.objects("/bundle/")[0], *self.objects("F/backup.manifest"), *self.objects("/archive/main/17-1/")]:
            self.damage(path)
        member.back_up(full=True)
        self.assertEqual(self.restored(self.worker(), thorough=True), ["a"])
