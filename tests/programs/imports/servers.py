"""A source and a target in plain containers. The steps run in the target, as the CLI sends them."""
import json
import os
import random
import re
from pathlib import Path

from lab import Lab, docker, wait

ROOT = Path(__file__).resolve().parents[3]
COMMAND = Path(os.environ.get("MUSTER_IMPORT_COMMAND", ROOT / "cli/src/commands/import_postgres"))
UID = 5432
START = """initdb -D /data/pg --locale=C.UTF-8 --no-sync >/dev/null; echo 'host all all 127.0.0.0/8 trust' >>/data/pg/pg_hba.conf
exec postgres -D /data/pg -h "$0" -c fsync=off -c wal_level=logical -c wal_retrieve_retry_interval=1s -c shared_buffers=16MB \
  -c shared_preload_libraries=pg_cron -c cron.database_name=shop"""
DECLARE = """import sys; sys.path.insert(0, '/package')
from muster_postgres.converge import common, extensions
for name in sys.argv[1:]: extensions.create(common.connect('shop'), name)"""
POOLER = """[databases]
shop = host={source} user=app
[pgbouncer]
listen_addr = {address}
listen_port = 5432
unix_socket_dir =
auth_type = any
pool_mode = transaction
"""


def loopback():
    return f"127.{random.randint(1, 250)}.{random.randint(1, 250)}.{random.randint(1, 250)}"


class Server:
    """It has the database `shop`, which belongs to `app`."""

    def __init__(self, lab):
        self.address = loopback()
        mounts = {"/data": lab.directory(UID), "/muster:ro": lab.file("patroni.yml", f"connect_address: {self.address}:5432"),
                  "/package:ro": ROOT / "coordinator/kinds/src/postgres"}
        self.name = lab.start(lab.image, UID, mounts, "sh", "-ec", START, self.address, options=[f"--tmpfs=/run/postgresql:uid={UID}"])
        wait("the server", lambda: self.sql("SELECT 1", "postgres", "postgres"))
        self.sql("CREATE ROLE app LOGIN REPLICATION; CREATE DATABASE shop OWNER app; CREATE SCHEMA muster", "postgres", "postgres")

    def sql(self, statements, user="app", database="shop", host="/run/postgresql"):
        return docker("exec", "-i", self.name, "psql", "-XAtq", "-vON_ERROR_STOP=1", f"-h{host}", database, user, text=statements).strip()

    def python(self, *arguments, text=None):
        return docker("exec", "-i", self.name, "/opt/patroni/bin/python", "-IB", "-c", *arguments, text=text)


class Import(Lab):
    image = "postgres-17"

    def setUp(self):
        super().setUp()
        self.source, self.target = Server(self), Server(self)
        self.request = {"source": f"postgresql://app@{self.source.address}/shop", "database": "shop"}

    def file(self, name, text):
        """Returns its directory."""
        directory = self.directory(mode=0o755)
        (directory / name).write_text(text)
        return directory

    def pooler(self):
        address = loopback()
        config = self.file("pgbouncer.ini", POOLER.format(source=self.source.address, address=address))
        self.start("pgbouncer", UID, {"/config:ro": config}, "/config/pgbouncer.ini", options=["--entrypoint=pgbouncer"])
        wait("the pooler", lambda: self.target.sql("SELECT 1", host=address))
        return address

    def declare(self, *extensions):
        self.target.python(DECLARE, *extensions)

    def call(self, command, **more):
        """The last message: a result or an error."""
        names = re.findall(r'"(\w+)"', re.search(r"= modules!\[(.*?)\]", (COMMAND / "remote.rs").read_text(), re.DOTALL)[1])
        modules = [(name, (COMMAND / f"muster_import/{name}.py").read_text()) for name in names]
        message = json.dumps({"modules": modules, "request": {**self.request, "command": command, **more}})
        return json.loads(self.target.python((COMMAND / "loader.py").read_text(), text=message + "\n").splitlines()[-1])

    def step(self, command, **more):
        message = self.call(command, **more)
        self.assertIn("result", message)
        return message["result"]

    def problems(self):
        return "\n".join(self.step("check")["problems"])

    def begin(self):
        self.assertEqual(self.problems(), "")
        self.step("prepare", jobs=2, total_bytes=0)
        self.assertEqual(self.step("follow")["phase"], "following")

    def finish(self):
        result = self.step("finish")
        self.assertEqual(result["phase"], "done")
        return result
