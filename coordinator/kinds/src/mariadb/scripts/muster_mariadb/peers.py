"""The client of the other members' `endpoints`. Their addresses can change, so every call reads them again."""
import contextlib
import http.client
import json
import urllib.request
from typing import cast

from . import config
from .protocol import Status, Statuses

TIMEOUT = 0.7
# KeyError: the member is no longer in the configuration.
UNREACHABLE = (OSError, ValueError, KeyError, http.client.HTTPException)


def names() -> list[str]:
    own = config.load()
    return [name for name in own["peers"] if name != own["name"]]


def request(name: str, method: str, path: str) -> bytes:
    own = config.load()
    url = f"http://{own['peers'][name]}:{own['check_port']}{path}"
    with urllib.request.urlopen(urllib.request.Request(url, method=method), timeout=TIMEOUT) as response:
        return bytes(response.read())


def status(name: str) -> Status | None:
    try:
        return cast(Status, json.loads(request(name, "GET", "/status")))
    except UNREACHABLE:
        return None


def statuses() -> Statuses:
    """Of the members that respond."""
    return {name: found for name in names() if (found := status(name)) is not None}


def open_transactions() -> set[str]:
    found: set[str] = set()
    for name in names():
        with contextlib.suppress(*UNREACHABLE):
            found |= {f"{name} {transaction}" for transaction in json.loads(request(name, "GET", "/open"))}
    return found


def request_eviction(node: str) -> str | None:
    """Returns the member that evicted the node."""
    for name in names():
        with contextlib.suppress(*UNREACHABLE):
            request(name, "POST", f"/gone/{node}")
            return name
    return None
