"""Passes the writer role to another member, before a stop or when the disk is full."""
import time

from . import election, peers, sessions, sql, tables
from .log import log
from .protocol import PROXY_DELAY
from .state import State
from .volume import Volume

DISK_INTERVAL = 3.0
DISK_BACKOFF = 60.0


def open_transactions(state: State) -> set[str]:
    """The transactions that a handover would roll back."""
    try:
        with sql.connect() as db:
            return sessions.uncommitted(db) if state.current(time.monotonic()).get("writer") else set()
    except sql.Error:
        return set()


def hand_over(state: State, free: int) -> bool:
    """Uses one connection at a time, because only one may be available."""
    if not election.successor(peers.statuses(), free):
        return False
    sessions.drain(lambda: open_transactions(state))
    try:
        if successor := election.successor(peers.statuses(), free):
            with sql.connect() as db:
                tables.replace_writer(db, state.name, successor)
            log(f"{successor} is the new writer")
            return True
    except sql.ERRORS as error:
        log(f"cannot hand over the writer role: {error}")
    return False


def leave(state: State) -> None:
    """Returns when the proxies have stopped sending new sessions, if another member can take them."""
    sample = state.current(time.monotonic()) if state.cluster else {}
    if sample.get("writer") and (hand_over(state, election.DISK_AMPLE) or hand_over(state, 0)):
        time.sleep(PROXY_DELAY)
    state.leaving = True
    if sample.get("synced") and not sample.get("writer"):
        time.sleep(PROXY_DELAY)


def check_disk(state: State, volume: Volume) -> float:
    free = volume.free()
    if free < election.DISK_FULL and state.current(time.monotonic()).get("writer") and hand_over(state, election.DISK_AMPLE):
        log(f"handed over the writer role, because only {free >> 20} MiB are free")
        return DISK_BACKOFF + DISK_INTERVAL
    return DISK_INTERVAL
