"""Servers with the service's settings that only this container can reach: the source of a load, and its scratch target."""
import contextlib
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

from ..config import WORK, Json
from ..errors import Failure, damaged
from .load import NO_LIMITS, configure
from .resp import Connection, ReplyError

# The source returns values of any size.
SOURCE_OPTIONS = ["--client-output-buffer-limit", "normal", "0", "0", "0"]


@contextlib.contextmanager
def private_server(engine: Json, rdb: Path | None, databases: int) -> Iterator[Connection]:
    """Returns when the file is loaded and its checksum has been verified. Without a file, the server is empty."""
    if rdb and not rdb.is_file():
        raise damaged(f"{rdb.name} is missing")
    own_options, rdb = (SOURCE_OPTIONS, rdb) if rdb else ([], WORK / "scratch.rdb")
    parameters = [word for name, value in engine.get("parameters", {}).items() for word in (f"--{name}", value)]
    # With `appendonly yes`, a server ignores the RDB file and starts empty.
    argv = [engine["server"], *parameters, *own_options, "--maxmemory-policy", engine["eviction"], "--sanitize-dump-payload", "clients",
            "--port", "0", "--unixsocket", socket_of(rdb), "--dir", str(rdb.parent), "--dbfilename", rdb.name,
            "--appendonly", "no", "--save", "", "--databases", str(databases)]
    argv += [word for module in engine.get("modules", ()) for word in ("--loadmodule", *module)]
    with open(log_of(rdb), "wb") as log:
        server = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
    try:
        with connect(server, rdb) as connection:
            connection.call("CLIENT", "NO-EVICT", "ON")
            configure(connection, NO_LIMITS)
            yield connection
    except ConnectionError:
        with contextlib.suppress(subprocess.TimeoutExpired):
            server.wait(1)
            raise ended(server, rdb) from None
        raise
    finally:
        server.kill()
        server.wait()


def socket_of(rdb: Path) -> str:
    return f"/tmp/{rdb.stem}.sock"


def log_of(rdb: Path) -> Path:
    return WORK / f"{rdb.stem}.log"


def connect(server: "subprocess.Popen[bytes]", rdb: Path) -> Connection:
    while server.poll() is None:
        with contextlib.suppress(OSError, ReplyError):
            with Connection(socket_of(rdb)) as probe:
                # This fails with LOADING until the file is loaded.
                probe.call("DBSIZE")
            return Connection(socket_of(rdb), timeout=600)
        time.sleep(0.05)
    raise ended(server, rdb)


def ended(server: "subprocess.Popen[bytes]", rdb: Path) -> Failure:
    if server.returncode == -signal.SIGKILL:
        return Failure("not-enough-memory", f"{rdb.name} does not fit into the memory of one member", "raise the service's `resources.memory`")
    return damaged(f"the server cannot load {rdb.name}: {' '.join(log_of(rdb).read_text(errors='replace').splitlines()[-3:])[-400:]}")


def keyspace(info: dict[str, str]) -> dict[int, int]:
    """The number of keys in each database that has any, from lines such as `db0:keys=5,expires=0`."""
    return {int(name[2:]): int(value.split(",")[0].removeprefix("keys="))
            for name, value in info.items() if name.startswith("db") and name[2:].isdigit()}
