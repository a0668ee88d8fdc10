"""Masked clones have no trace of the masked values, and accept only their own passwords."""

import lab
from browser import wait
from lab import muster, run, sql, view

MARKER = "planted-address"
MASK = "UPDATE people SET email = CONCAT('user', id);"
READ = "SELECT count(*), min(email) FROM people"
# Data that a script cannot see, or that is easily forgotten.
HIDDEN = rf"""CREATE ROLE analyst LOGIN PASSWORD 'of-production';
CREATE DATABASE closed;
\c closed
CREATE TABLE people AS SELECT '{MARKER}';
\c app
ALTER DATABASE closed ALLOW_CONNECTIONS false;
SELECT cron.schedule('marked', '0 0 1 1 *', $$SELECT '{MARKER}'$$), lo_create(0);
INSERT INTO cron.job_run_details (return_message) VALUES ('{MARKER}');
CREATE EXTENSION postgres_fdw;
CREATE SERVER own FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '/run/postgresql', dbname 'app');
CREATE USER MAPPING FOR postgres SERVER own;
CREATE FOREIGN TABLE far (email text) SERVER own OPTIONS (table_name 'people');
CREATE MATERIALIZED VIEW near AS TABLE far;"""
WARNINGS = ["were dropped: closed", "1 large objects", "are empty: public.near", "1 rows of cron.job"]


def files_with_marker(service):
    """On the hosts, in all volumes of its members."""
    found = []
    for member in lab.members(service):
        testbed, _, host, *_, name = lab.inside(member)
        volume = run([testbed, "docker", host, "inspect", "-f", '{{range .Mounts}}{{if eq .Destination "/data"}}{{.Source}}{{end}}{{end}}', name])
        found += run([testbed, "exec", host, "--", "grep", "-rlF", MARKER, f"{volume}/.."], code=None).split()
    return found


def refresh_twice(original, specs, write, read, says=()):
    """Returns after two more refreshes have failed."""
    muster(f"backup run {original}")
    assert files_with_marker(original), "the search finds nothing"
    lab.note(output := run(["sh", "-c", '"$@" 2>&1', "sh", *lab.MUSTER, "restore", original, "--into", "staging"], says="masked and rewrote app"))
    assert all(text in output for text in ["000 rows of ", *says]), output
    assert read(READ).replace("\t", "|") == "2000|user1" and not files_with_marker("staging")
    write(f"INSERT INTO people VALUES (5000, '{MARKER}')")
    muster(f"backup run {original}")
    muster(f"restore {original} --into staging")
    assert read(READ).replace("\t", "|") == "2001|user1" and not (found := files_with_marker("staging")), found
    wait("no kept data", lambda: not view("data ls staging"), 60, 1)
    before = [member["member"] for member in lab.members("staging")]
    specs["staging"]["mask"] = {"app": "SELECT 1;\nUPDATE people SET id = CAST(email AS integer);"}
    lab.apply(specs)
    muster(f"restore {original} --into staging", code=4, says="failed at line 2")
    lab.apply({**specs, "staging": {**specs["staging"], "mask": {"app": f"-- emails {MASK}\n"}}}, code=1, says="instead of `>`")
    lab.apply({**specs, "staging": {**specs["staging"], "mask": {"app": "UPDATE people SET email = '' WHERE id < 0"}}})
    muster(f"restore {original} --into staging", code=4, says="changed nothing")
    assert before == [member["member"] for member in lab.members("staging")] and read(READ).startswith("2001")
    lab.assert_unrecorded(MARKER)


def jobs_run_beside_parallel_queries(url):
    run(lab.client("sh", "-c", 'for _ in $(seq 8); do psql "$0" -c "SET debug_parallel_query = on" -c "SELECT pg_sleep(15)" & done; wait', url))
    assert sql(url, "SELECT bool_or(status = 'succeeded'), bool_or(status = 'failed') FROM cron.job_run_details") == "t|f"


def postgres():
    production = lab.url("db")
    sql(production, f"""CREATE TABLE people (id int PRIMARY KEY, email text UNIQUE);
        INSERT INTO people SELECT i, '{MARKER}' || i FROM generate_series(1, 2000) i;
        CREATE MATERIALIZED VIEW emails AS SELECT email FROM people; CREATE MATERIALIZED VIEW first AS SELECT min(email) FROM emails;
        CREATE STATISTICS pairs ON id, email FROM people; ANALYZE people; CREATE TABLE mails AS SELECT now();
        SELECT cron.schedule('mail', '2 seconds', 'INSERT INTO mails VALUES (now())')""")
    jobs_run_beside_parallel_queries(production)
    lab.superuser("db", HIDDEN)
    mask = f"{MASK} DELETE FROM cron.job WHERE jobname = 'marked';"
    staging = {"kind": "postgres", "members": 2, "copy_of": "db", "mask": {"app": mask}, "extensions": [{"name": "pg_cron"}]}
    other = {"kind": "postgres", "mode": "single", "backup": False, "extensions": [{"name": "postgis_tiger_geocoder"}]}
    with lab.services(other=other, staging=staging) as specs:
        url = lab.url("staging")
        # The app never sees an unmasked row.
        with lab.background(lab.client("psql", production), f"BEGIN; CREATE TABLE open AS SELECT '{MARKER}';"), lab.background(lab.client("sh", "-c", 'until [ -e /tmp/stop ]; do echo "SELECT min(email) FROM people \\watch 0.5" | psql -At "$0"; sleep 1; done', url)) as app:
            refresh_twice("db", specs, lambda text: sql(production, text), lambda text: sql(url, text), WARNINGS)
            run(lab.client("touch", "/tmp/stop"))
            lab.stop_clients()
            seen = app.stdout.read()
        assert "user1" in seen and MARKER not in seen, seen
        assert sql(url, "TABLE first; SELECT max(now) < pg_postmaster_start_time() FROM mails") == "user1\nt"
        for login in (production.partition("@")[0], "postgresql://analyst:of-production"):
            sql(f"{login}@{url.partition('@')[2]}", "", code=2, says="password authentication failed")
        muster("restore db --into other", code=3, says="copy_of")
        lab.apply({**specs, "other": {**specs["other"], "copy_of": "db"}}, code=3, says="cannot become a clone")
        lab.apply({**specs, "staging": {**staging, "mask": {"app": "TRUNCATE people"}, "refresh": "* * * * *"}})
        wait("a scheduled refresh", lambda: sql(url, READ, code=None) == "0|", 240, 2)
        lab.apply({**specs, "staging": {**staging, "mask": {"app": MASK}}})
        lab.settle()
    assert sql(production, READ) == f"2001|{MARKER}"


def mariadb():
    with lab.services(rows={"kind": "mariadb", "mode": "single"}, staging={"kind": "mariadb", "copy_of": "rows", "mask": {"app": MASK}}) as specs:
        password = muster("conn staging --part password")
        run(lab.mariadb("rows"), f"""CREATE TABLE people (id int PRIMARY KEY, email varchar(50) UNIQUE) WITH SYSTEM VERSIONING;
            INSERT INTO people SELECT seq, CONCAT('{MARKER}', seq) FROM seq_1_to_2000; ANALYZE TABLE people PERSISTENT FOR ALL;
            CREATE FUNCTION twice(n int) RETURNS int RETURN 2 * n; CREATE VIEW doubled AS SELECT twice(min(id)) FROM people;
            CREATE EVENT mail ON SCHEDULE EVERY 1 HOUR DO DO 1""")
        refresh_twice("rows", specs, lambda text: run(lab.mariadb("rows"), text), lambda text: run(lab.mariadb("staging", password), text))
        kept = run(lab.mariadb("staging"), "SET time_zone = 'Europe/Berlin'; SELECT * FROM doubled; SELECT status FROM information_schema.events")
        assert kept == "2\nDISABLED", kept
        run(lab.mariadb("staging", muster("conn rows --part password")), code=1, says="Access denied")
