"""Serves a restored cluster to the jobs of `muster deploy --rehearse`, until the order is withdrawn."""

import errno
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import NoReturn

from ..config import MUSTER, Config
from ..driver import Result, Run
from . import handover, stage
from .server import Server

CERTIFICATE = MUSTER / "tls.pem"


def serve(config: Config, run: Run, staged: Result) -> NoReturn:
    parameters = {**config.engine["client_parameters"], "listen_addresses": "0.0.0.0", "max_connections": 100}
    if CERTIFICATE.exists():
        parameters |= {"ssl": "on", "ssl_cert_file": CERTIFICATE, "ssl_key_file": CERTIFICATE}
    with stage.reopen(config, staged, parameters, "host all all all scram-sha-256") as server:
        with ThreadPoolExecutor(1) as thread:
            thread.submit(_start_confined, server).result()
        # A superuser could read this container's keys.
        server.query("UPDATE pg_authid SET rolpassword = NULL WHERE rolsuper")
        handover.isolate(server)
        run.update(state="awaiting_stop", phase="serving", percent=None)
        while True:
            signal.pause()


def _start_confined(server: Server) -> None:
    """This container has egress for the repository, so `dblink` could reach a published port of production.

    The filter applies to the calling thread and its child processes.
    """
    # Only the images for PostgreSQL have this module.
    import seccomp  # type: ignore[import-not-found]

    rules = seccomp.SyscallFilter(seccomp.ALLOW)
    rules.add_rule(seccomp.ERRNO(errno.EPERM), "connect")
    rules.load()
    server.start()
