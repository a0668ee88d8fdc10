"""An import changes nothing for the source's clients, weakens neither side, and completes what `check` has accepted."""
from lab import wait
from servers import Import

ORDERS = "CREATE TABLE orders (id serial PRIMARY KEY, tenant text); INSERT INTO orders (tenant) VALUES ('a'), ('b');"
NEXT = "INSERT INTO orders (tenant) VALUES ('a')"
COUNT = "SELECT count(*) FROM orders"
AUDITED = """CREATE TABLE audit (id serial PRIMARY KEY, origin text);
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit (origin) VALUES (TG_NAME); RETURN NULL; END';
    CREATE TRIGGER always AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE orders ENABLE ALWAYS TRIGGER always;"""
MODES = """SELECT tgrelid::regclass::text, tgname, tgenabled FROM pg_trigger WHERE tgname !~ '^muster_import_'
    UNION SELECT ev_class::regclass::text, rulename, ev_enabled FROM pg_rewrite WHERE rulename !~ '^(_RETURN|pg_)' ORDER BY 1, 2"""


class Source(Import):
    def record_format(self):
        return self.target.sql("SELECT state ->> 'format' FROM muster.imports", "postgres", "postgres")

    def test_a_pooler_is_refused_and_its_clients_keep_working(self):
        self.source.sql(ORDERS)
        pooler = self.pooler()
        message = self.call("check", source=f"postgresql://app@{pooler}/shop")
        self.assertEqual([self.target.sql(COUNT, host=pooler) for _ in range(3)], ["2"] * 3)
        self.assertEqual(message["error"]["code"], "import-source-pooled")

    def test_forced_row_level_security_holds_on_both_sides(self):
        self.source.sql(f"""{ORDERS} ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
                            CREATE POLICY own ON orders USING (tenant = 'a')""")
        self.assertNotIn("bypassrls", str(self.step("check")["spec"]))
        self.assertIn("a user of its own", self.problems())
        self.source.sql("CREATE ROLE importer LOGIN REPLICATION BYPASSRLS IN ROLE app", "postgres")
        self.request["source"] = self.request["source"].replace("app@", "importer@")
        self.begin()
        self.source.sql(NEXT)
        self.finish()
        self.assertEqual([server.sql(COUNT, user) for server in (self.source, self.target) for user in ("app", "postgres")], ["2", "3"] * 2)

    def test_triggers_and_rules_do_not_fire_on_replicated_rows_and_keep_their_modes(self):
        self.source.sql(f"""{ORDERS} {AUDITED}
            CREATE TRIGGER "Replica %s {{}}" AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER plain AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note();
            CREATE TRIGGER off AFTER INSERT ON orders FOR EACH ROW EXECUTE FUNCTION note();
            CREATE RULE always AS ON UPDATE TO orders DO ALSO INSERT INTO audit (origin) VALUES ('rule');
            CREATE RULE replica AS ON DELETE TO orders DO INSTEAD NOTHING;
            ALTER TABLE orders ENABLE REPLICA TRIGGER "Replica %s {{}}", DISABLE TRIGGER off, ENABLE ALWAYS RULE always, ENABLE REPLICA RULE replica;
            CREATE TABLE events (id int PRIMARY KEY) PARTITION BY LIST (id);
            CREATE TABLE one PARTITION OF events FOR VALUES IN (1); CREATE TABLE two PARTITION OF events FOR VALUES IN (2);
            CREATE TABLE "Three %" PARTITION OF events FOR VALUES IN (3);
            CREATE TRIGGER inherited AFTER INSERT ON events FOR EACH ROW EXECUTE FUNCTION note(); ALTER TABLE events ENABLE ALWAYS TRIGGER inherited;
            ALTER TABLE two ENABLE TRIGGER inherited; ALTER TABLE "Three %" ENABLE REPLICA TRIGGER inherited;
            CREATE TRIGGER emptied AFTER TRUNCATE ON one EXECUTE FUNCTION note(); ALTER TABLE one ENABLE ALWAYS TRIGGER emptied""")
        self.begin()
        self.source.sql(f"""{NEXT}; UPDATE orders SET tenant = 'c' WHERE id = 1; DELETE FROM orders WHERE id = 2;
                            INSERT INTO events VALUES (1), (2), (3); TRUNCATE one""")
        self.finish()
        for query in ("TABLE audit ORDER BY id", "TABLE orders ORDER BY id", MODES):
            self.assertEqual(self.target.sql(query), self.source.sql(query))

    def test_a_repeated_finish_restores_the_triggers(self):
        self.source.sql(ORDERS + AUDITED)
        self.begin()
        self.source.sql(NEXT)
        # Each obstacle stops `finish` after the source is closed: the first before the triggers are restored, the second afterwards.
        staging = self.step("status")["name"]
        self.target.sql("ALTER TRIGGER always ON orders RENAME TO hidden", "postgres", staging)
        self.target.sql(f"CREATE DATABASE {staging}_empty", "postgres")
        self.assertIn('trigger "always"', self.call("finish")["error"]["message"])
        self.target.sql("ALTER TRIGGER hidden ON orders RENAME TO always", "postgres", staging)
        self.assertIn("already exists", self.call("finish")["error"]["message"])
        self.target.sql(f"DROP DATABASE {staging}_empty", "postgres")
        self.assertEqual(self.record_format(), "2")
        self.finish()
        self.assertEqual(self.target.sql(f"{NEXT}; SELECT count(*) FROM audit; {MODES}"), "2\norders|always|A")
        self.assertEqual(self.record_format(), "1")

    def test_a_record_of_format_1_is_finished_with_its_triggers_unchanged(self):
        self.source.sql(ORDERS + AUDITED)
        self.begin()
        self.target.sql("ALTER TABLE orders ENABLE ALWAYS TRIGGER always", "postgres", self.step("status")["name"])
        self.target.sql("""UPDATE muster.imports SET state = state::jsonb - 'triggers' || '{"format": 1}'""", "postgres", "postgres")
        self.finish()
        self.assertEqual(self.target.sql(MODES), "orders|always|A")

    def test_a_subscriber_of_all_tables_continues(self):
        self.source.sql(ORDERS)
        self.source.sql("CREATE PUBLICATION everything FOR ALL TABLES", "postgres")
        self.target.sql(f"""CREATE TABLE orders (id int PRIMARY KEY, tenant text);
            CREATE SUBSCRIPTION other CONNECTION '{self.request["source"]}' PUBLICATION everything""", "postgres", "postgres")
        self.begin()
        self.source.sql(NEXT)
        self.assertEqual(self.finish()["rows"], 3)
        wait("the other subscriber", lambda: self.target.sql(COUNT, "postgres", "postgres") == "3", 10)

    def test_extensions_with_types_tables_and_schemas_of_their_own(self):
        self.source.sql("""CREATE EXTENSION postgis; CREATE EXTENSION dblink; CREATE EXTENSION tablefunc;
            CREATE SCHEMA tools AUTHORIZATION app; CREATE EXTENSION moddatetime SCHEMA tools;
            CREATE SCHEMA partman AUTHORIZATION app; CREATE EXTENSION pg_partman SCHEMA partman; GRANT ALL ON ALL TABLES IN SCHEMA partman TO app""", "postgres")
        self.source.sql("""CREATE TABLE places (id int PRIMARY KEY, at geometry(Point, 4326), changed timestamp); CREATE INDEX ON places USING gist (at);
            CREATE TRIGGER touch BEFORE UPDATE ON places FOR EACH ROW EXECUTE FUNCTION tools.moddatetime(changed);
            INSERT INTO places VALUES (1, 'SRID=4326;POINT(1 2)');
            CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id); SELECT partman.create_parent('public.events', 'id', '10');
            ALTER TABLE partman.template_public_events REPLICA IDENTITY FULL""")
        self.declare("postgis", "dblink", "tablefunc", "moddatetime", "pg_partman")
        self.begin()
        self.source.sql("UPDATE places SET at = 'SRID=4326;POINT(3 4)'; INSERT INTO events VALUES (11)")
        self.finish()
        self.assertEqual(self.target.sql("SELECT ST_X(at), parent_table FROM places, partman.part_config; TABLE events_p10"), "3|public.events\n11")

    def test_check_names_what_would_fail_later(self):
        self.source.sql("""CREATE TABLE notes (body json); ALTER TABLE notes REPLICA IDENTITY FULL;
            CREATE FUNCTION inner_part(int) RETURNS int IMMUTABLE RETURN $1;
            CREATE FUNCTION outer_part(int) RETURNS int IMMUTABLE LANGUAGE plpgsql SET search_path = public AS 'BEGIN RETURN inner_part($1); END';
            CREATE TABLE numbers (id int PRIMARY KEY); INSERT INTO numbers VALUES (1); CREATE INDEX ON numbers (outer_part(id));
            ALTER FUNCTION outer_part RESET search_path""")
        self.assertRegex(self.problems(), "equality operator.*public.notes.*\n.*public.numbers.*inner_part")
        self.source.sql("DROP TABLE notes, numbers")
        self.source.sql("CREATE FUNCTION raw(int) RETURNS int LANGUAGE internal AS 'int4abs'", "postgres")
        self.assertRegex(self.problems(), "cannot be restored.*language internal")
        self.assertEqual(self.target.sql("SELECT datname FROM pg_database WHERE datname ~ 'import' UNION SELECT rolname FROM pg_roles WHERE rolname ~ 'import'"), "")

    def test_a_worker_that_keeps_failing_is_reported(self):
        self.source.sql(ORDERS)
        self.begin()
        self.target.sql("INSERT INTO orders VALUES (3, 'in the way')", "postgres", self.step("status")["name"])
        self.source.sql(NEXT)
        for command in ("status", "finish"):
            self.assertRegex(self.call(command).get("error", {}).get("message", ""), "has failed [1-9]")

    def test_the_target_keeps_its_settings_privileges_and_jobs(self):
        self.source.sql(ORDERS)
        self.declare("pg_cron")
        self.begin()
        self.target.sql("""ALTER DATABASE shop SET search_path = public, "a b"; REVOKE CONNECT ON DATABASE shop FROM PUBLIC;
                           SELECT cron.schedule('nightly', '0 4 * * *', 'SELECT 1')""")
        self.finish()
        kept = self.target.sql("SHOW search_path; SELECT has_database_privilege('public', 'shop', 'CONNECT'); SELECT jobname FROM cron.job")
        self.assertEqual(kept, 'public, "a b"\nf\nnightly')

    def test_a_source_that_was_closed_can_be_imported_again(self):
        self.source.sql(ORDERS)
        self.target.sql("CREATE DATABASE again OWNER app", "postgres")
        for database in ("shop", "again"):
            self.request["database"] = database
            self.begin()
            self.finish()
        self.assertEqual(self.target.sql(f"{NEXT}; {COUNT}", database="again"), "3")

    def test_a_providers_schema_is_left_out(self):
        self.source.sql(ORDERS)
        self.source.sql('CREATE SCHEMA "Auth*"; CREATE TABLE "Auth*".users (id serial); CREATE EXTENSION pageinspect SCHEMA "Auth*"', "postgres")
        self.assertIn("--exclude-schema", self.problems())
        self.request["excluded"] = ["Auth*"]
        self.begin()
        self.source.sql('ALTER TABLE "Auth*".users ADD name text', "postgres")
        self.assertIn('these schemas are excluded: "Auth*"', self.finish()["omissions"])
        self.source.sql('INSERT INTO "Auth*".users DEFAULT VALUES', "postgres")
        self.assertEqual(self.target.sql(f"{COUNT}; SELECT to_regnamespace('\"Auth*\"')"), "2")


class Version18(Import):
    image = "postgres-18"

    def test_a_generated_column_in_the_replica_identity_is_refused(self):
        self.source.sql("""CREATE TABLE sums (a int, twice int GENERATED ALWAYS AS (2 * a) STORED); ALTER TABLE sums REPLICA IDENTITY FULL;
                           INSERT INTO sums VALUES (1)""")
        self.assertRegex(self.problems(), "generated column.*public.sums")
        self.source.sql("ALTER TABLE sums ADD PRIMARY KEY (a), REPLICA IDENTITY DEFAULT")
        self.begin()
        self.source.sql("UPDATE sums SET a = 2")
        self.finish()
        self.assertEqual(self.target.sql("TABLE sums"), "2|4")
