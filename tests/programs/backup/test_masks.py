"""A mask reports what its script has committed. The scripts run on a real temporary server, without a restore before them."""
import json

from lab import PACKAGE, Lab, docker

IMAGES = ["postgres-17", "mariadb-11"]
# Each program defines `reset` and `run`, and ends with this loop.
EACH_SCRIPT = """
    for script in json.load(sys.stdin):
        reset()
        try:
            print(run(script))
        except Failure as failure:
            print(failure)
"""
POSTGRES = """
import json, subprocess, sys
from pathlib import Path
from muster_backup.errors import Failure
from muster_backup.postgres import clone
from muster_backup.postgres.server import Server

(bindir,) = Path("/usr/lib/postgresql").glob("*/bin")
subprocess.run([bindir / "initdb", "--no-sync", "--username=postgres", "/data/pgdata"], check=True, stdout=subprocess.DEVNULL)
with Server(Path("/data/pgdata"), Path("/tmp/server"), bindir, {"fsync": "off"}, rules="local all muster_mask trust") as server:
    server.start()
    server.query("CREATE ROLE app")
    def reset():
        server.query("DROP DATABASE IF EXISTS app; CREATE DATABASE app OWNER app")
        server.query(f"SET ROLE app; SET search_path = public; {sys.argv[1]}", "app")
    def run(script):
        return clone._mask(server, "app", script)
"""
MARIADB = """
import json, subprocess, sys
from types import SimpleNamespace
from muster_backup.errors import Failure
from muster_backup.mariadb import clone, server

config = SimpleNamespace(volumes={"data": "/data"}, engine={"parameters": {}})
subprocess.run(["mariadb-install-db", *server.command(config)[1:3], "--auth-root-socket-user=mysql"], check=True, stdout=subprocess.DEVNULL)
with server.running(config, "--userstat=1") as client:
    def reset():
        client.rows(f"CREATE OR REPLACE DATABASE app; USE app; {sys.argv[1]}")
    def run(script):
        return clone._mask(client, "app", script)
"""
MASK = "UPDATE people SET email = CONCAT('u', id)"
NOTHING = "the masking script of app changed nothing"


def masked(changes):
    return f"masked and rewrote app: {changes}"


class Masks(Lab):
    def assert_reports(self, image, uid, program, schema, expected):
        """`expected` maps scripts to their summaries or errors. Each script starts with a new database."""
        mounts = {"/data": self.directory(uid), "/work": self.directory(uid), "/opt/muster-backup/muster_backup:ro": PACKAGE}
        name = self.start(image, uid, mounts, "sleep", "infinity", options=["--env=PYTHONPATH=/opt/muster-backup"])
        output = docker("exec", "-i", name, "python3", "-Bc", program + EACH_SCRIPT, schema, text=json.dumps(list(expected)))
        for script, report in zip(expected, output.splitlines(), strict=True):
            with self.subTest(script):
                self.assertEqual(report, expected[script])

    def test_postgres_counts_only_committed_changes(self):
        schema = """CREATE TABLE people AS SELECT id, md5(id::text) AS email FROM generate_series(1, 2000) id;
                    CREATE TABLE notes AS SELECT generate_series(1, 3) AS id; CREATE INDEX by_id ON people (id);
                    CREATE TABLE queue AS SELECT 1 AS id; DELETE FROM queue; SELECT lo_from_bytea(7, 'secret')"""
        swallowed = f"DO $$ BEGIN {MASK}; PERFORM 1 / 0; EXCEPTION WHEN OTHERS THEN NULL; END $$"
        # A session reports its statistics at most once a second. ANALYZE resets only those that it has reported.
        analyze = "SELECT pg_stat_force_next_flush(); ANALYZE people"
        everyone = masked("2000 rows of public.people")
        self.assert_reports("postgres-17", 5432, POSTGRES, schema, {
            MASK: everyone,
            f"BEGIN; {MASK}": everyone,
            f"{MASK}; {analyze}": everyone,
            f"{analyze}; {swallowed}; {MASK}": everyone,
            f"DO $$ BEGIN {MASK}; EXCEPTION WHEN OTHERS THEN NULL; END $$": everyone,
            "TRUNCATE people": masked("truncated, altered or dropped public.people"),
            "TRUNCATE people; VACUUM FULL": masked("truncated, altered or dropped public.people"),
            "TRUNCATE queue": masked("truncated, altered or dropped public.queue"),
            "ALTER TABLE people ALTER email TYPE text USING 'x'": masked("truncated, altered or dropped public.people"),
            "ALTER TABLE people DROP email, ADD email text": masked("truncated, altered or dropped public.people"),
            f"{MASK}; VACUUM FULL": everyone,
            f"{swallowed}; VACUUM FULL": NOTHING,
            f"{MASK} WHERE false; CLUSTER people USING by_id": NOTHING,
            "SELECT lo_unlink(7)": masked("1 rows of pg_largeobject"),
            f"BEGIN; {MASK}; ROLLBACK": NOTHING,
            f"BEGIN; SAVEPOINT a; {MASK}; ROLLBACK TO a; COMMIT": NOTHING,
            f"BEGIN; SAVEPOINT a; {MASK}; RELEASE a; ROLLBACK": NOTHING,
            swallowed: NOTHING,
            "BEGIN; DELETE FROM people; TRUNCATE notes; ROLLBACK": NOTHING,
            f"{swallowed}; DELETE FROM notes": masked("3 rows of public.notes"),
            f"{swallowed}; {MASK} WHERE id <= 5": masked("5 rows of public.people"),
            f"{swallowed}; {analyze}": "the masking script of app rolled changes back and ran ANALYZE, so it may have changed nothing",
        })

    def test_mariadb_counts_only_committed_changes(self):
        schema = """CREATE TABLE people (id INT PRIMARY KEY, unset INT, email TEXT); INSERT INTO people SELECT seq, NULL, MD5(seq) FROM seq_1_to_2000;
                    CREATE TABLE `no``tés\\` ENGINE=Aria AS SELECT seq FROM seq_1_to_3; CREATE TABLE sessions (id INT);
                    CREATE TABLE teams (id INT PRIMARY KEY); INSERT INTO teams VALUES (1), (2);
                    CREATE TABLE seats (team INT REFERENCES teams (id) ON DELETE CASCADE); INSERT INTO seats VALUES (1), (2);
                    CREATE VIEW names AS SELECT email FROM people;
                    CREATE OR REPLACE DATABASE other; CREATE TABLE other.copies AS SELECT 1 AS id"""

        def swallowed(statement):
            return f"DELIMITER //\nBEGIN NOT ATOMIC DECLARE CONTINUE HANDLER FOR SQLEXCEPTION DO 0; {statement}; END //\nDELIMITER ;\n"

        everyone = masked("2000 rows of app.people")
        self.assert_reports("mariadb-11", 3306, MARIADB, schema, {
            MASK: everyone,
            f"BEGIN; {MASK}": everyone,
            f"{MASK}; ANALYZE TABLE people": everyone,
            "DELETE FROM other.copies": masked("1 rows of other.copies"),
            "DELETE FROM teams WHERE id = 1": masked("1 rows of app.teams"),
            "TRUNCATE people": masked("1 TRUNCATE, ALTER or DROP statements"),
            "TRUNCATE sessions": masked("1 TRUNCATE, ALTER or DROP statements"),
            "ALTER TABLE people DROP unset": masked("1 TRUNCATE, ALTER or DROP statements"),
            "DROP TABLE people": masked("1 TRUNCATE, ALTER or DROP statements"),
            f"BEGIN; {MASK}; ROLLBACK": NOTHING,
            f"BEGIN; {MASK}; ROLLBACK; OPTIMIZE TABLE people": NOTHING,
            f"BEGIN; DELETE FROM teams WHERE id < 0; SAVEPOINT a; {MASK}; ROLLBACK TO a; COMMIT": NOTHING,
            swallowed(f"{MASK}, id = IF(id = 2000, 1, id)"): NOTHING,
            swallowed("TRUNCATE teams"): NOTHING,
            f"BEGIN; {MASK}; ROLLBACK; DELETE FROM other.copies": masked("up to 1 rows of other.copies"),
            f"BEGIN; {MASK}; ROLLBACK; {MASK} WHERE id <= 5": masked("up to 2005 rows of app.people"),
            f"BEGIN; {MASK}; DELETE FROM `no``tés\\` WHERE seq = 1; ROLLBACK": masked(r"up to 1 rows of app.no`tés\\"),
        })
