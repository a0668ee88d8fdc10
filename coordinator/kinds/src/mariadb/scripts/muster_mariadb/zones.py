"""Fills the time zone tables from the image's tzdata. Galera does not replicate them, so every member does it itself."""
import os
import subprocess
import tempfile
from pathlib import Path

from .log import log
from .sql import SOCKET, Connection, rows
from .volume import Volume, read, write

ZONES = Path("/usr/share/zoneinfo")


def statements(volume: Volume) -> bytes:
    if not ZONES.is_dir():
        return b""
    with tempfile.TemporaryDirectory(dir=volume.temporary) as directory:
        for name in set(os.listdir(ZONES)) - {"posix", "right", "localtime"}:
            os.symlink(ZONES / name, f"{directory}/{name}")
        return b"USE mysql;\n" + subprocess.check_output(["mariadb-tzinfo-to-sql", "--skip-write-binlog", directory], stderr=subprocess.DEVNULL)


def refresh(db: Connection, volume: Volume) -> None:
    """For a running server whose tables are empty, or were filled from another tzdata."""
    loaded, version = read(volume.time_zones), read(ZONES / "tzdata.zi").partition("\n")[0] or "unknown"
    if loaded == version:
        return
    if loaded or not rows(db, "SELECT 1 FROM mysql.time_zone_name WHERE Name='UTC'"):
        log("loading the time zone tables")
        write(volume.time_zones, "incomplete")
        client = ["mariadb", "--no-defaults", f"--socket={SOCKET}", "--user=mysql", "--skip-ssl"]
        subprocess.run(client, input=statements(volume), check=True)
    write(volume.time_zones, version)
