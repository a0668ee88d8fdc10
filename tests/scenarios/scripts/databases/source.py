"""A plain PostgreSQL 15 outside the platform, whose owner is no superuser."""

import os
import socket
from contextlib import contextmanager

from browser import wait
from lab import PSQL, run

ADDRESS, PASSWORD = os.environ["SOURCE_ADDRESS"], "planted 'pass:word"
START = """initdb -D /data/pg --locale=C.UTF-8 --no-sync >/dev/null; echo 'host all owner all scram-sha-256' >>/data/pg/pg_hba.conf
exec postgres -D /data/pg -h "$0" -p "$1" -k /tmp -c wal_level=logical"""
SCHEMA = """CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('good'); CREATE SCHEMA "Odd %s";
CREATE TABLE writes (id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, at timestamptz DEFAULT now(), x float8 DEFAULT random());
CREATE TABLE "Odd %s"."a{b}'" (id serial PRIMARY KEY, name citext, how mood, twice int GENERATED ALWAYS AS (2 * id) STORED) PARTITION BY RANGE (id);
CREATE TABLE part PARTITION OF "Odd %s"."a{b}'" DEFAULT; INSERT INTO "Odd %s"."a{b}'" (name, how) VALUES ('Zoë', 'good');
CREATE MATERIALIZED VIEW names AS SELECT name FROM part; CREATE UNLOGGED TABLE cache AS SELECT lo_from_bytea(0, 'large') AS object;
CREATE TABLE "Odd %s"."wi'de" (id serial PRIMARY KEY, gone int, at date, body text, size int GENERATED ALWAYS AS (length(body)) STORED);
ALTER TABLE "Odd %s"."wi'de" DROP gone; INSERT INTO "Odd %s"."wi'de" (at, body) SELECT '2020-01-02', repeat(E'ë\\\\.\\n', 200) FROM generate_series(1, 17000);
SELECT lo_from_bytea(0, ''), lo_from_bytea(0, repeat('x', 1 << 24)::bytea);"""
GIGABYTE = """CREATE TABLE bulk AS SELECT i AS id, md5(i::text) AS name, repeat(md5(i::text), 14) AS body FROM generate_series(1, 1900000) i;
ALTER TABLE bulk ADD PRIMARY KEY (id); CREATE INDEX ON bulk (name); VACUUM (FREEZE, ANALYZE) bulk;"""


class Source:
    def __init__(self, container, port, database):
        self.psql = ["docker", "exec", "-i", container, *PSQL, "-h/tmp", f"-p{port}"]
        self.database, self.url = database, f"postgresql://owner@{ADDRESS}:{port}/{database}"

    def sql(self, statements, **options):
        return run([*self.psql, self.database, "owner"], statements, **options)

    def pause_sender(self, seconds):
        pid = self.sql("SELECT active_pid FROM pg_replication_slots")
        run([*self.psql[:4], "sh", "-ec", f"kill -STOP {pid}; sleep {seconds}; kill -CONT {pid}"])

    def slots(self):
        return self.sql("SELECT slot_name FROM pg_replication_slots UNION SELECT pubname FROM pg_publication")


@contextmanager
def running(database):
    with socket.create_server((ADDRESS, 0)) as probe:
        port = probe.getsockname()[1]
    container = run(["docker", "run", "-d", "--network=host", "--shm-size=256m", os.environ["SOURCE_IMAGE"], "sh", "-ec", START, ADDRESS, str(port)])
    try:
        source = Source(container, port, database)
        wait("the source", lambda: run(source.psql, "SELECT 1", code=None))
        run(source.psql, f"CREATE ROLE owner LOGIN REPLICATION PASSWORD $${PASSWORD}$$; CREATE DATABASE {database} OWNER owner")
        source.sql(SCHEMA)
        yield source
    finally:
        run(["docker", "rm", "-f", container])
