"""A server that holds one RDB file, and that only this container can reach."""
import contextlib
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from ..config import WORK, Json
from ..errors import Failure, damaged
from .resp import Connection, ReplyError

SOCKET = "/tmp/private-server.sock"
LOG = WORK / "private-server.log"


@contextlib.contextmanager
def private_server(engine: Json, rdb: Path | None, databases: int = 1) -> Iterator[Connection]:
    """Returns when the file is loaded and its checksum has been verified. Without a file, the server is empty."""
    if rdb and not rdb.is_file():
        raise damaged(f"{rdb.name} is missing")
    rdb = rdb or WORK / "no-file.rdb"
    # With `appendonly yes`, a server ignores the RDB file and starts empty.
    argv = [engine["server"], "--port", "0", "--unixsocket", SOCKET, "--dir", str(rdb.parent), "--dbfilename", rdb.name,
            "--appendonly", "no", "--save", "", "--databases", str(databases)]
    argv += [word for module in engine.get("modules", ()) for word in ("--loadmodule", *module)]
    with open(LOG, "wb") as log:
        server = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        with connect(server, rdb) as connection:
            yield connection
    except ConnectionError:
        if server.poll() is not None:
            raise ended(server, rdb) from None
        raise
    finally:
        server.kill()
        server.wait()


def connect(server: "subprocess.Popen[bytes]", rdb: Path) -> Connection:
    while server.poll() is None:
        with contextlib.suppress(OSError, ReplyError):
            with Connection(SOCKET) as probe:
                # This fails with LOADING until the file is loaded.
                probe.call("DBSIZE")
            return Connection(SOCKET, timeout=600)
        time.sleep(0.05)
    raise ended(server, rdb)


def ended(server: "subprocess.Popen[bytes]", rdb: Path) -> Failure:
    if server.returncode == -signal.SIGKILL:
        return Failure("not-enough-memory", f"{rdb.name} does not fit into the memory of one member", "raise the service's `resources.memory`")
    return damaged(f"the server cannot load {rdb.name}: {' '.join(LOG.read_text(errors='replace').splitlines()[-3:])[-400:]}")


def keyspace(info: dict[str, str]) -> dict[int, int]:
    """The number of keys in each database that has any, from lines such as `db0:keys=5,expires=0`."""
    return {int(name[2:]): int(value.split(",")[0].removeprefix("keys="))
            for name, value in info.items() if name.startswith("db") and name[2:].isdigit()}
