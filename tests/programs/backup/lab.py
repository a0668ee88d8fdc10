"""Runs muster-backup and the engines in plain containers, with a real S3 repository on loopback. See tests/programs/run."""
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
import unittest
import urllib.request
import uuid
from pathlib import Path

PACKAGE = Path(__file__).resolve().parents[3] / "deploy/images/backup/muster_backup"
# Unset in tests/programs/fencing, which uses only the containers.
REPOSITORY = Path(os.environ.get("MUSTER_REPOSITORY_DIR", ""))
ENDPOINT = os.environ.get("MUSTER_REPOSITORY_ENDPOINT", "")
BUCKET = "backups"
LINEAGE = "20260101T000000Z"


def docker(*arguments, check=True, text=None):
    done = subprocess.run(["docker", *map(str, arguments)], input=text, capture_output=True, text=True, timeout=600, check=False)
    if check and done.returncode != 0:
        raise AssertionError(f"docker {arguments}: {done.stdout}{done.stderr}")
    return done.stdout if check else done


# Below the ephemeral range, from which an outgoing connection could take a port before its server listens.
PORTS = iter(range(20_000, 32_768))


def free_port():
    for port in PORTS:
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        return port
    raise AssertionError("no free port")


def wait(what, check, seconds=120):
    """Returns the first true result of `check`."""
    deadline, last = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if last := check():
                return last
        except (AssertionError, OSError) as error:
            last = error
        time.sleep(0.2)
    raise AssertionError(f"timed out waiting for {what}: {last}")


def now_ms():
    return int(time.time() * 1000)


def backup_work(full=False, expire_before=0, keep=(), **more):
    return {"action": "backup", "full": full, "expire_before": expire_before, "keep": list(keep), "stopped": False, **more}


def source(target="latest", backup=None, service="db", lineage=LINEAGE):
    """`target` is "latest", "backup", or milliseconds since the epoch."""
    return {"service": service, "lineage": lineage, "backup": backup, "target": {"time": target} if isinstance(target, int) else target}


def stage_work(origin=None, thorough=True, upgrade_to=None):
    return {"action": "stage", "source": origin or source(), "thorough": thorough, "upgrade_to": upgrade_to}


class Container:
    """A backup container."""

    def __init__(self, name, files, port):
        self.name, self.files, self.port, self.number = name, files, port, 0

    def assign(self, work=None, lineage=LINEAGE, new=True, **more):
        """Replaces the assignment. With `new=False` the order keeps its number."""
        self.number += bool(work and new)
        order = work and {"number": self.number, "work": work}
        (self.files / "next").write_text(json.dumps({"lineage": lineage, "order": order, **more}))
        (self.files / "next").replace(self.files / "assignment.json")

    def report(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://127.0.0.1:{self.port}/report", timeout=5) as response:
            return json.load(response)

    def await_state(self, *states, seconds=300):
        def reached():
            order = self.report()["order"]
            return order and order["number"] == self.number and order["state"] in (*states, "failed") and order
        return wait(f"{states} in {self.name}", reached, seconds)

    def order(self, work, expect="done", **assignment):
        """Runs an order to its end, and returns its report."""
        self.assign(work, **assignment)
        report = self.await_state("done")
        assert report["state"] == expect, f"{report}\n{self.logs()}"
        return report

    def exec(self, *argv, check=True, text=None):
        return docker("exec", "-i", self.name, *argv, check=check, text=text)

    def command(self, *arguments, text=None):
        """The JSON that `muster-backup` prints."""
        return json.loads(self.exec("muster-backup", *arguments, check=False, text=text).stdout)

    def logs(self):
        done = docker("logs", "--tail=60", self.name, check=False)
        return done.stdout + done.stderr


class Lab(unittest.TestCase):
    """Each test has its own directory, its own path in the bucket, and containers that are removed at its end."""

    def setUp(self):
        self.path = f"lab-{uuid.uuid4().hex[:8]}"
        self.root = Path(tempfile.mkdtemp(prefix=self.path, dir="/var/tmp"))
        self.addCleanup(shutil.rmtree, self.root, ignore_errors=True)

    def directory(self, uid=0, mode=0o700):
        path = Path(tempfile.mkdtemp(dir=self.root))
        path.chmod(mode)
        os.chown(path, uid, uid)
        return path

    def start(self, recipe, uid, mounts, *command, options=()):
        """Starts a container as an agent would. `mounts` maps paths in the container to directories."""
        name = f"{self.path}-{uuid.uuid4().hex[:6]}"
        self.addCleanup(docker, "rm", "--force", name, check=False)
        volumes = [f"--volume={directory}:{path}" for path, directory in mounts.items()]
        docker("run", "--detach", "--pull=never", "--network=host", "--read-only", "--tmpfs=/tmp:size=64m", "--tmpfs=/run:size=64m,mode=1777",
               "--cap-drop=ALL", f"--user={uid}:{uid}", f"--name={name}", *volumes, *options, f"muster-cache/{recipe}", *command)
        return name

    def container(self, recipe, method, role="backup", uid=9480, mounts=None, secrets=None, options=(), **config):
        """Starts a backup container. `config` replaces fields of backup.json; `secrets` maps paths below /muster to texts."""
        files, port = self.directory(mode=0o755), free_port()
        repository = {"endpoint": ENDPOINT, "bucket": BUCKET, "path": self.path, "region": "us-east-1", "ca_file": "/muster/repository-ca.pem"}
        config = {"service": "db", "method": method, "role": role, "slot": 1, "slots": 1, "platform": {"name": "test", "id": "p1"},
                  "repository": repository, "volumes": {}, "source_volumes": {}, "engine": {}, **config}
        texts = {"backup.json": json.dumps(config), "assignment.json": "{}", "repository-ca.pem": (REPOSITORY / "ca.pem").read_text(),
                 "secrets/access-key": (REPOSITORY / "access-key").read_text(), "secrets/secret-key": (REPOSITORY / "secret-key").read_text(),
                 "secrets/key": "key-of-db", "secrets/passphrase": "passphrase", "keys/db": "key-of-db", **(secrets or {})}
        for path, text in texts.items():
            (files / path).parent.mkdir(exist_ok=True)
            (files / path).write_text(text)
        mounts = {"/muster:ro": files, "/work": self.directory(uid), "/opt/muster-backup/muster_backup:ro": PACKAGE, **(mounts or {})}
        name = self.start(recipe, uid, mounts, "muster-backup", "serve", options=[f"--env=MUSTER_REPORT_PORT={port}", *options])
        container = Container(name, files, port)
        try:
            wait("the report", container.report, 60)
        except AssertionError:
            self.fail(container.logs())
        return container

    def platform(self, **more):
        """The container that runs `list` and `resolve`."""
        return self.container("backup", "platform", "platform", service="muster-backup", **more)

    def rclone(self, *arguments):
        """Runs rclone, in which this test's path in the bucket is `repository:`."""
        config = self.root / "rclone.conf"
        config.write_text(f"[s3]\ntype = s3\nprovider = Minio\nendpoint = {ENDPOINT}\nno_check_bucket = true\n"
                          f"access_key_id = {(REPOSITORY / 'access-key').read_text()}\nsecret_access_key = {(REPOSITORY / 'secret-key').read_text()}\n"
                          f"[repository]\ntype = alias\nremote = s3:{BUCKET}/{self.path}\n")
        argv = ["rclone", f"--config={config}", f"--ca-cert={REPOSITORY / 'ca.pem'}", *arguments]
        return subprocess.run(argv, env={"PATH": os.environ["PATH"]}, capture_output=True, check=True).stdout

    def objects(self, part=""):
        """The paths of this test's objects that contain `part`, largest first."""
        entries = json.loads(self.rclone("lsjson", "-R", "--files-only", "--use-server-modtime", "--no-mimetype", "repository:"))
        return [entry["Path"] for entry in sorted(entries, key=lambda entry: -entry["Size"]) if part in entry["Path"]]

    def damage(self, path):
        """Inverts one byte in the middle of an object."""
        content = bytearray(self.rclone("cat", f"repository:{path}"))
        content[len(content) // 2] ^= 0xFF
        (self.root / "damaged").write_bytes(content)
        self.rclone("copyto", "--ignore-times", self.root / "damaged", f"repository:{path}")
