"""The platform's commands, and clients of its databases."""

import json
import os
import subprocess
import sys
import textwrap
from contextlib import contextmanager
from pathlib import Path

from browser import wait

BIN, HERE = os.environ["MUSTER_BIN_DIR"], Path(__file__).parent
MUSTER = [f"{BIN}/muster", "--yes"]
PSQL = ["psql", "-XAtq", "--set=ON_ERROR_STOP=1"]


def run(command, stdin="", code=0, says=""):
    ended = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=900, check=False)
    assert code in (None, ended.returncode) and says in ended.stdout + ended.stderr, f"{command}: {ended.returncode}\n{ended.stdout}\n{ended.stderr}"
    return ended.stdout.strip()


def muster(line, **options):
    return run([*MUSTER, *line.split()], **options)


def view(line, **options):
    return json.loads(muster(f"-o json {line}", **options))


def note(text):
    print(text, file=sys.stderr)


def apply(more=None, **options):
    lines = (HERE / "services.yaml").read_text() + "".join(f"{name}: {json.dumps(spec)}\n" for name, spec in (more or {}).items())
    Path("platform.yaml").write_text(Path("base.yaml").read_text().replace("  SERVICES\n", textwrap.indent(lines, "  ")))
    muster("apply platform.yaml", **options)


def create():
    Path("migrate.sh").write_text("")
    apply()


@contextmanager
def services(**more):
    try:
        apply(more)
        yield more
    finally:
        for name in reversed(more):
            # The first is refused for a service that is down.
            for option in ("", " --no-backup"):
                muster(f"service remove {name} --destroy-data{option}", code=None)


def members(service):
    return [member for member in view(f"ps {service}") if member["slot"]["service"] == service]


def primary(service):
    return next((member for member in members(service) if member.get("primary")), None)


def settle():
    wait("a healthy platform", lambda: not (now := view("status"))["operations"] and all(it["health"]["word"] == "healthy" for it in now["services"]), 300, 1)


def inside(member, *command):
    """Works without the coordinators."""
    name = "muster-{service}-{index}-m".format(**member["slot"]) + str(member["member"])
    return [f"{BIN}/testbed", "docker", member["host"], "exec", "-i", name, *command]


def client(*command):
    return inside(members("web")[0], *command)


def url(service, database="app"):
    return view(f"conn {service} --ca /muster/ca.pem")["write"][0].replace("/app?", f"/{database}?")


def sql(target, statements, **options):
    return run(client(*PSQL, target), statements, **options)


def superuser(service, statements):
    return run(inside(primary(service), *PSQL, "-h", "/run/postgresql", "-U", "postgres"), statements)


def mariadb(service, password=None, user="app"):
    """The command line of a client."""
    member = primary(service)
    password = password or muster(f"conn {service} --part password")
    return inside(member, "mariadb", "--no-defaults", "--skip-ssl", "-NBn", f"-h{member['addresses']['dbnet']}", f"-u{user}", f"-p{password}", "app")


@contextmanager
def background(command, text=""):
    """Its standard input stays open."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True) as process:
        process.stdin.write(f"{text}\n")
        process.stdin.flush()
        try:
            yield process
        finally:
            if process.poll() is None:
                os.killpg(process.pid, 9)


def stop_clients():
    run(client("sh", "-c", "kill $(grep -lxE 'psql|pgbench|python' /proc/[0-9]*/comm | cut -d/ -f3)"), code=None)


def assert_unrecorded(text):
    """In the Raft log and its snapshots, from which events, metrics and notifications are derived."""
    for host in view("status")["hosts"]:
        for needle, code in (("pg_partman", 0), (text, 1)):
            run([f"{BIN}/testbed", "exec", host["name"], "--", "grep", "-rlF", needle, "/var/lib/muster/coordinator"], code=code)
