"""Runs the probes that restrict an SQL server, with the arguments of kind/restriction.rs."""
import json
import subprocess
from typing import Any

from lab import PACKAGE, docker

KINDS = PACKAGE.parents[3] / "coordinator/kinds/src"
ALLOWANCE = 16 << 20


class Probes:
    def __init__(self, container: str, kind: str) -> None:
        self.container, self.engine = container, KINDS / kind / f"{kind}_restriction.py"
        self.place = ["/run/postgresql/restriction", "/opt/patroni/bin/python"] if kind == "postgres" else ["/run/mysqld/restriction", "python3"]

    def run(self, script: str, code: int, *arguments: object) -> Any:
        done = docker("exec", self.container, "/bin/sh", "-c", (KINDS / "kind" / script).read_text(), "sh", *self.place, *arguments, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return json.loads(done.stdout or "null")

    def restrict(self) -> Any:
        return self.run("restrict.sh", 0, ALLOWANCE, (KINDS / "kind/restriction.py").read_text(), self.engine.read_text())

    def lift(self) -> Any:
        return self.run("lift.sh", 1)

    def background(self, *argv: str) -> subprocess.Popen[str]:
        return subprocess.Popen(["docker", "exec", self.container, *argv], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def megabytes(self, path: str) -> int:
        return int(docker("exec", self.container, "du", "-sm", path, check=False).stdout.split()[0])
