"""Fills the time zone tables from the image's tzdata. Galera does not replicate them, so every member does it itself."""
import os
import shutil
import subprocess
import tempfile
from typing import Any

from image import base, rows

ZONES = "/usr/share/zoneinfo"
# The version of tzdata that the tables of this volume were filled from.
LOADED = "/data/time-zones"
OPTIONS = [f"--defaults-file={base.SERVER_CONFIG}", "--wsrep-on=OFF", "--default-time-zone=+00:00"]


def version() -> str:
    return str(base.read_text(f"{ZONES}/tzdata.zi")).partition("\n")[0] or "unknown"


def statements() -> bytes:
    if not os.path.isdir(ZONES):
        return b""
    with tempfile.TemporaryDirectory(dir=base.TEMPORARY) as directory:
        for name in set(os.listdir(ZONES)) - {"posix", "right", "localtime"}:
            os.symlink(f"{ZONES}/{name}", f"{directory}/{name}")
        return b"USE mysql;\n" + subprocess.check_output(["mariadb-tzinfo-to-sql", "--skip-write-binlog", directory], stderr=subprocess.DEVNULL)


def make_database() -> None:
    """Includes the zones, because `default_time_zone` may name one. An interrupted attempt is started over."""
    fresh = f"{base.DATA}.new"
    shutil.rmtree(fresh, ignore_errors=True)
    subprocess.run(["mariadb-install-db", *OPTIONS, f"--datadir={fresh}", "--skip-test-db", "--auth-root-authentication-method=socket",
                    "--auth-root-socket-user=mysql"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mariadbd", *OPTIONS, f"--datadir={fresh}", "--bootstrap", "--log-warnings=0"], input=statements(), check=True)
    base.sync_directory(fresh)
    os.rename(fresh, base.DATA)
    base.sync_directory("/data")


def refresh(db: Any) -> None:
    """For a running server whose tables are empty, or were filled from another tzdata."""
    loaded = base.read_text(LOADED)
    if loaded == version():
        return
    if loaded or not rows(db, "SELECT 1 FROM mysql.time_zone_name WHERE Name='UTC'"):
        base.say("loading the time zone tables")
        base.synced_to_disk(LOADED, "incomplete")
        client = ["mariadb", "--no-defaults", f"--socket={base.SOCKET}", "--user=mysql", "--skip-ssl"]
        subprocess.run(client, input=statements(), check=True)
    base.synced_to_disk(LOADED, version())


base.make_database = make_database
