"""Usage: supervisor.py COMMAND

  run [--form]      run the server; --form allows an unused volume to bootstrap the cluster
  position          print the position of a stopped member, as JSON
  mark UUID:SEQNO   allow the next start to bootstrap the cluster from this position
  take              make this member the writer
  tls               reload the certificate and /muster/tls.cnf
  converge          apply the users, databases and grants of /muster/member.json
"""
import json
import re
import sys
import time

from . import accounts, config, galera, member, peers, server, sessions, sql, tables
from .protocol import NO_POSITION, PROXY_DELAY
from .volume import Volume, write


def main(*arguments: str) -> None:
    match arguments:
        case ("run", *options):
            sys.exit(member.run(Volume(), "--form" in options))
        case ("position",):
            position(Volume())
        case ("mark", wanted):
            mark(Volume(), wanted)
        case ("take",):
            take()
        case ("tls",):
            tls()
        case ("converge",):
            converge()
        case _:
            sys.exit(__doc__)


def position(volume: Volume) -> None:
    last_to_stop = volume.saved_state().get("safe_to_bootstrap") == "1"
    uuid, seqno = server.recover(volume) or NO_POSITION
    # A volume that was emptied for a state transfer is not lost: the cluster had all its writes.
    print(json.dumps({"data": volume.has_data() or volume.incoming.exists(), "uuid": uuid, "seqno": seqno, "last_to_stop": last_to_stop}))


def mark(volume: Volume, wanted: str) -> None:
    found = server.recover(volume)
    if found is None or str(found) != wanted:
        sys.exit(f"this volume is at {found}, not at {wanted}")
    write(volume.mark, wanted)
    print(json.dumps({"marked": wanted}))


def take() -> None:
    name = config.load()["name"]
    with sql.connect(timeout=5) as db:
        if not galera.is_synced(db):
            sys.exit("this member is not synced")
        sessions.drain(peers.open_transactions)
        tables.set_writer(db, name)
    time.sleep(PROXY_DELAY)
    print(f"{name} writes")


def tls() -> None:
    """Affects only new sessions on this member."""
    required = re.findall(r"(?m)^require-secure-transport=(ON|OFF)$", config.TLS_OPTIONS.read_text())[0]
    with sql.connect(timeout=10) as db:
        sql.rows(db, "FLUSH LOCAL SSL")
        if sql.rows(db, "SELECT @@have_ssl") != (("YES",),):
            sys.exit("the server has no TLS: its log says why")
        sql.rows(db, f"SET GLOBAL require_secure_transport={required}")


def converge() -> None:
    wanted = config.load()
    with sql.connect(timeout=10) as db:
        if wanted["cluster"] and not tables.is_writer(db, wanted["name"]):
            accounts.converge_replica(db, wanted["users"])
        else:
            accounts.converge(db, wanted)
