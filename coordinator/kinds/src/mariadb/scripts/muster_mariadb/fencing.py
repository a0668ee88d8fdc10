"""Evicts a member that the agents have fenced. Galera would wait for its suspect timeout, and commit nothing meanwhile."""
import socket
import time

from . import admission, config, galera, peers, sql
from .log import log
from .state import State


def is_refused(address: str, port: int) -> bool:
    """Only a fence or a stopped member refuses the connection. A slow one does not."""
    try:
        socket.create_connection((address, port), peers.TIMEOUT).close()
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    return False


def evict(state: State, address: str) -> bool:
    """Returns whether the member at this address was evicted now."""
    sample, own = state.current(time.monotonic()), config.load()
    is_in_view = any(own["peers"].get(name) == address for name in sample.get("members", []) if name != state.name)
    if not (is_in_view and is_refused(address, own["check_port"])):
        return False
    others = peers.statuses()
    # Every remaining voter must clear the eviction afterwards, which an arbitrator cannot.
    if sum("bans" in peer for peer in admission.in_primary(others)) < sample["size"] - 2 or not admission.may_evict(others):
        return False
    with sql.connect() as db:
        nodes = [node for node, found in galera.addresses(db).items() if found.partition(":")[0] == address]
        for node in nodes:
            log(f"evicting {node} at {address}, which is fenced")
            sql.rows(db, "SET GLOBAL wsrep_provider_options=%s", (f"evs.evict={node}",))
    return bool(nodes)
