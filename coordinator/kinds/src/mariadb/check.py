"""Starts an empty server with a new option file, and prints the verdict that kind/check.rs reads.

Arguments: the option file, the operator's variables (JSON), and the memory limit in MiB.
"""

import json
import os
import re
import signal
import subprocess
import sys
from typing import NoReturn

CONFIG, DATA, ZONES = "/tmp/check.cnf", "/data/check", "/usr/share/zoneinfo"
# These take precedence over the file, whose values the server validates all the same. There is little room, and no cluster.
FIXED = [
    "--bootstrap",
    f"--datadir={DATA}",
    "--tmpdir=/tmp",
    "--wsrep-on=OFF",
    "--skip-log-error",
    "--log-warnings=2",
    "--innodb-log-file-size=8M",
    "--innodb-buffer-pool-size=32M",
]


def verdict(word: str, message: str = "") -> NoReturn:
    print(f"{word}\n{message}", flush=True)
    sys.exit(0)


def normal(name: str) -> str:
    return name.lower().replace("-", "_")


def mebibytes(value: object) -> float:
    size = re.fullmatch(r"(\d+)([KMGTPE]?)", str(value).upper())
    return int(size[1]) * 1024 ** "_KMGTPE".index(size[2] or "_") / 2**20 if size else 0


def time_zone(variables: dict[str, object]) -> list[str]:
    """An empty server has no time zone tables, so a named zone is looked up in their source."""
    zone = str(variables.get("default_time_zone", "")).strip("'\"")
    if not zone[:1].isalpha() or zone.upper() == "SYSTEM":
        return []
    known = {os.path.relpath(f"{folder}/{file}", ZONES).lower() for folder, _, files in os.walk(ZONES) for file in files}
    if known and zone.lower() not in known:
        verdict("rejected", f"unknown default_time_zone: {zone}")
    return ["--default-time-zone=+00:00"]


def main() -> None:
    variables = {normal(name): value for name, value in json.loads(sys.argv[2]).items()}
    limit = int(sys.argv[3])
    # The server would start, and be killed later when the pool fills.
    if mebibytes(variables.get("innodb_buffer_pool_size")) >= limit:
        verdict("rejected", f"innodb_buffer_pool_size does not fit into resources.memory ({limit} MiB)")
    os.makedirs(DATA)
    with open(CONFIG, "w") as file:
        file.write(sys.argv[1])
    command = ["mariadbd", f"--defaults-file={CONFIG}", *FIXED, *time_zone(variables)]
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, errors="replace", check=False)
    lines = [re.sub(r"^\d{4}-\d\d-\d\d +[\d:]+ \d+ ", "", line) for line in done.stderr.splitlines()]
    if done.returncode != 0:
        errors = [line for line in lines if not line.startswith(("[Note]", "[Warning]", "[ERROR] Aborting"))]
        verdict("killed" if done.returncode == -signal.SIGKILL else "rejected", "\n".join(errors or lines[-5:]))
    # The server replaces a value that is out of range, or no boolean, and only warns.
    replaced = [line for line in lines if (about := re.search(r"option '([\w-]+)': ", line)) and normal(about[1]) in variables]
    verdict("rejected" if replaced else "accepted", "\n".join(replaced))


main()
