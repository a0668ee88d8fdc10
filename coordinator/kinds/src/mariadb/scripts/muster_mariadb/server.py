"""Runs MariaDB's programs."""
import re
import shutil
import subprocess
from pathlib import Path

from . import zones
from .config import SERVER_OPTIONS
from .protocol import Position
from .volume import Volume, sync

DEFAULTS = f"--defaults-file={SERVER_OPTIONS}"
# In 11.8 this plugin makes wsrep_provider_options read-only, which prevents evictions.
NO_PROVIDER_PLUGIN = "--loose-plugin-wsrep-provider=OFF"
RECOVERY_LOG = Path("/tmp/recover.log")


def start(arguments: list[str]) -> subprocess.Popen[bytes]:
    return subprocess.Popen(["mariadbd", DEFAULTS, NO_PROVIDER_PLUGIN, *arguments])


def initialize(volume: Volume) -> None:
    """Creates the data directory atomically. It includes the time zones, because `default_time_zone` may name one."""
    staging = volume.data.with_suffix(".new")
    shutil.rmtree(staging, ignore_errors=True)
    options = [DEFAULTS, "--wsrep-on=OFF", "--default-time-zone=+00:00", f"--datadir={staging}"]
    subprocess.run(["mariadb-install-db", *options, "--skip-test-db", "--auth-root-authentication-method=socket",
                    "--auth-root-socket-user=mysql"], check=True, stdout=subprocess.DEVNULL)
    subprocess.run(["mariadbd", *options, "--bootstrap", "--log-warnings=0"], input=zones.statements(volume), check=True)
    subprocess.run(["sync", "--file-system", staging], check=True)
    staging.rename(volume.data)
    sync(volume.root)


def recover(volume: Volume) -> Position | None:
    """Runs crash recovery, which can take long. Returns None if the data is missing or partial."""
    if not volume.has_data() or volume.incoming.exists():
        return None
    done = subprocess.run(["mariadbd", DEFAULTS, "--wsrep-recover", f"--log-error={RECOVERY_LOG}"],
                          stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, check=False)
    text = RECOVERY_LOG.read_text(errors="replace")
    RECOVERY_LOG.unlink()
    found = re.findall(r"Recovered position:?\s*([0-9a-f-]{36}):(-?\d+)", text)
    if done.returncode != 0 or not found:
        if volume.attempts.exists():
            return None  # The last state transfer had not reached the disk.
        raise RuntimeError(f"the position cannot be recovered: {text.strip()[-600:]}")
    uuid, seqno = found[-1]
    return Position(uuid, int(seqno))
