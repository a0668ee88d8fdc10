"""One etcd and two Patroni members in plain containers, with Muster's dynamic settings. Each link passes through a relay."""
import base64
import json
import random
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from lab import Lab, docker, free_port, wait
from relay import Relay

HERE = Path(__file__).resolve().parent
KINDS = HERE.parents[2] / "coordinator/kinds/src"
GOLDEN = HERE.parents[1] / "golden"
PREFIX = "/muster/test/db/"
UID = 5432
PACKAGE = KINDS / "postgres/muster_postgres"
PASSWORD = "password"
ROLES = f"""CREATE ROLE app LOGIN PASSWORD '{PASSWORD}'; CREATE ROLE muster_probe LOGIN CONNECTION LIMIT 4 PASSWORD '{PASSWORD}';
CREATE TABLE ledger (entry text PRIMARY KEY); GRANT ALL ON ledger TO app;"""


def http(url: str, body: Any = None, method: str | None = None) -> Any:
    login = base64.b64encode(f"muster:{PASSWORD}".encode()).decode()
    headers = {"Authorization": f"Basic {login}"} if method else {}
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10) as response:
        return json.load(response)


class Member:
    """`peer_links` carry what the other member sends to it; `etcd_link` is its own way to etcd."""

    def __init__(self, lab: "Cluster", name: str) -> None:
        self.name, self.port, self.rest_port, self.host = name, free_port(), free_port(), lab.host
        self.database_link, self.rest_link = lab.relay(self.port), lab.relay(self.rest_port)
        self.etcd_link, self.hooks = lab.relay(lab.etcd_port), lab.directory(UID)
        settings = json.loads((GOLDEN / "postgres/ha-1/muster_converge.json").read_text())["settings"]
        settings["postgresql"]["parameters"] |= {"shared_buffers": "16MB", "wal_level": "logical"}
        config = {
            "scope": "db", "namespace": "/muster/test/", "name": name,
            "restapi": {"listen": f"{lab.host}:{self.rest_port}", "connect_address": self.rest_link.address,
                        "authentication": {"username": "muster", "password": PASSWORD}},
            "etcd3": {"hosts": [self.etcd_link.address], "use_proxies": True},
            "bootstrap": {"dcs": settings | lab.settings, "initdb": ["data-checksums", "no-sync"]},
            "postgresql": {
                "listen": f"{lab.host}:{self.port}", "connect_address": self.database_link.address, "data_dir": "/data/pgdata",
                "pgpass": "/tmp/pgpass", "use_unix_socket": True, "use_unix_socket_repl": True, "basebackup": [{"checkpoint": "fast"}, "no-sync"],
                "authentication": {role: {"username": user, "password": PASSWORD}
                                   for role, user in (("superuser", "postgres"), ("replication", "muster_replication"))},
                "parameters": {"unix_socket_directories": "/run/postgresql"},
                "pg_hba": [f"{source} {database} all {rule}" for database in ("all", "replication")
                           for source, rule in (("local", "trust"), ("host", "127.0.0.0/8 scram-sha-256"))],
            },
        }
        extensions = {str(path.relative_to(PACKAGE.parent)): path.read_text() for path in PACKAGE.rglob("*.py") if lab.is_extended}
        files = lab.files({**extensions, "patroni.yml": json.dumps(config), "launcher.py": (HERE / "launcher.py").read_text(),
                           "secrets/probe": PASSWORD, "secrets/restapi": PASSWORD})
        mounts = {"/muster:ro": files, "/data": lab.directory(UID), "/hooks": self.hooks}
        self.container = lab.start("postgres-17", UID, mounts, "python", "/muster/launcher.py", "/muster/patroni.yml",
                                   options=["--tmpfs=/run/postgresql:mode=1777", f"--env=PGPORT={self.port}"])
        lab.show_logs_on_failure(self.container)

    def get(self, path: str) -> Any:
        return http(f"http://{self.host}:{self.rest_port}{path}")

    def wake(self) -> None:
        http(f"http://{self.host}:{self.rest_port}/config", {"muster_wake": None}, "PATCH")

    def psql(self, *statements: str) -> subprocess.Popen[str]:
        """Starts a client on the member's own host, which no fence reaches."""
        argv = ["docker", "exec", self.container, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1", "-h", "/run/postgresql"]
        argv += [f"--command={statement}" for statement in statements]
        return subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def sql(self, *statements: str) -> str:
        client = self.psql(*statements)
        output = client.communicate(timeout=60)[0].strip()
        assert client.returncode == 0, output
        return output

    def rows(self) -> set[str]:
        return set(self.sql("SELECT entry FROM ledger").split())

    def is_primary(self) -> bool:
        return self.sql("SELECT pg_is_in_recovery()") == "f"

    def hold(self, point: str) -> None:
        """Stops Patroni before it writes /sync (`sync`), starts a cycle (`cycle`), takes the leader key (`lock`) or looks up a replica's timeline (`timeline`)."""
        (self.hooks / f"hold-{point}").touch()

    def await_held(self, point: str) -> None:
        wait(f"{self.name} at {point}", (self.hooks / f"at-{point}").exists, 60)

    def let_go(self, point: str) -> None:
        (self.hooks / f"hold-{point}").unlink()

    def logs(self) -> str:
        done = docker("logs", self.container, check=False)
        return done.stdout + done.stderr


class Cluster(Lab):
    """Starts with `leader` and its synchronous `standby`."""

    settings: dict[str, Any] = {"loop_wait": 1}  # noqa: RUF012
    is_extended = True

    def setUp(self) -> None:
        super().setUp()
        # An address of its own, so that no outgoing connection takes a port before its server starts.
        self.host, self.etcd_port = f"127.{random.randint(1, 254)}.{random.randint(1, 254)}.1", free_port()
        self.etcd = f"{self.host}:{self.etcd_port}"
        self.start("etcd", UID, {"/data": self.directory(UID)}, "--data-dir=/data", f"--listen-client-urls=http://{self.etcd}",
                   f"--advertise-client-urls=http://{self.etcd}", f"--listen-peer-urls=http://{self.host}:{free_port()}",
                   options=["--entrypoint=etcd"])
        wait("etcd", self.revision)
        self.leader = Member(self, "first")
        wait("the first member", lambda: self.key("initialize")[0] is not None)
        self.standby = Member(self, "second")
        self.await_standby()
        self.leader.sql(ROLES)

    def await_standby(self) -> None:
        def is_synchronous() -> bool:
            roles = {member["name"]: (member["role"], member["state"]) for member in self.leader.get("/cluster")["members"]}
            return roles.get(self.standby.name) in (("sync_standby", "streaming"), ("quorum_standby", "streaming"))
        wait("the synchronous standby", is_synchronous, 240)

    def switchover_script(self, candidate: Member, **changes: Any) -> list[str]:
        """The arguments of `docker`, as `scripted` in switchover.rs gives them to the agent."""
        plan = {"patroni": f"{self.host}:{self.leader.rest_port}", "candidate": f"{self.host}:{candidate.port}",
                "request": json.dumps({"leader": self.leader.name, "candidate": candidate.name}),
                "poolers": [], "proxies": [], "drain_seconds": 5, "pause_seconds": 30, "standbys": None}
        return ["exec", self.leader.container, "python", "-c", (PACKAGE / "tasks/switchover.py").read_text(), json.dumps(plan | changes)]

    def relay(self, port: int) -> Relay:
        relay = Relay(self.host, (self.host, port))
        self.addCleanup(relay.close)
        return relay

    def files(self, texts: dict[str, str]) -> Path:
        directory = self.directory(mode=0o755)
        for path, text in texts.items():
            (directory / path).parent.mkdir(parents=True, exist_ok=True)
            (directory / path).write_text(text)
        return directory

    def show_logs_on_failure(self, container: str) -> None:
        def show() -> None:
            if not self._outcome.success or any(test is self for test, _ in self._outcome.result.failures + self._outcome.result.errors):
                done = docker("logs", "--tail=40", container, check=False)
                print(f"--- {container}\n{done.stdout}{done.stderr}")
        self.addCleanup(show)

    def _range(self, name: str) -> Any:
        return http(f"http://{self.etcd}/v3/kv/range", {"key": base64.b64encode((PREFIX + name).encode()).decode()})

    def put(self, name: str, value: str) -> None:
        entry = {"key": PREFIX + name, "value": value}
        http(f"http://{self.etcd}/v3/kv/put", {field: base64.b64encode(text.encode()).decode() for field, text in entry.items()})

    def revision(self) -> int:
        return int(self._range("leader")["header"]["revision"])

    def key(self, name: str) -> tuple[str | None, int]:
        """A key's value and the revision of its last change."""
        for found in self._range(name).get("kvs", []):
            return base64.b64decode(found.get("value", "")).decode(), int(found["mod_revision"])
        return None, 0

    def delete_leader_key(self) -> None:
        """Stands in for the expiry of its lease."""
        http(f"http://{self.etcd}/v3/kv/deleterange", {"key": self._range("leader")["kvs"][0]["key"]})

    def cut_peers(self) -> None:
        """Cuts replication and Patroni's API in both directions, but neither member from etcd."""
        for member in (self.leader, self.standby):
            member.database_link.cut()
            member.rest_link.cut()
