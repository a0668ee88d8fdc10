"""Serves a restored cluster to the jobs of `muster deploy --rehearse`, until the order is withdrawn."""

import signal
from typing import NoReturn

from ..config import MUSTER, Config
from ..driver import Result, Run
from . import handover, stage

CERTIFICATE = MUSTER / "tls.pem"


def serve(config: Config, run: Run, staged: Result) -> NoReturn:
    parameters = {**config.engine["client_parameters"], "listen_addresses": "0.0.0.0", "max_connections": 100}
    if CERTIFICATE.exists():
        parameters |= {"ssl": "on", "ssl_cert_file": CERTIFICATE, "ssl_key_file": CERTIFICATE}
    with stage.reopen(config, staged, parameters, "host all all all scram-sha-256") as server:
        server.start()
        # A superuser could read this container's keys.
        server.query("UPDATE pg_authid SET rolpassword = NULL WHERE rolsuper")
        handover.isolate(server)
        run.update(state="awaiting_stop", phase="serving", percent=None)
        while True:
            signal.pause()
