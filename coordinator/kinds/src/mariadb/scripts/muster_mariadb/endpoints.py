"""The HTTP interface for the proxies, the agent and the other members. It handles one request at a time."""
import http.server
import json
import re
import time
from typing import NamedTuple

from . import admission, fencing, galera, handover, peers, sql
from .log import log
from .protocol import CLOSED, NIL_UUID, OPEN
from .state import State
from .volume import Volume


class Response(NamedTuple):
    code: int
    body: str
    content_type: str = "text/plain"


def verdict(code: int) -> Response:
    return Response(code, "yes\n" if code == OPEN else "no\n")


def get(state: State, volume: Volume, path: str, client: str) -> Response:
    match path:
        case "/write":
            return verdict(state.check_write(client, time.monotonic()))
        case "/read":
            return verdict(state.check_read(time.monotonic()))
        case "/replica":
            return verdict(state.check_replica(time.monotonic()))
        case "/status":
            return Response(OPEN, json.dumps(state.status(volume.inspect(), time.monotonic())), "application/json")
        case "/open":
            return Response(OPEN, json.dumps(sorted(handover.open_transactions(state))), "application/json")
        case "/uuid":
            sample = state.current(time.monotonic())
            uuid = sample["uuid"] if sample.get("synced") else NIL_UUID
            return Response(CLOSED if uuid == NIL_UUID else OPEN, uuid)
    return verdict(CLOSED)


def post(state: State, path: str, client: str) -> Response:
    """With /gone/UUID, a restarted member requests the eviction of its previous server. The agent sends /fenced/ADDRESS."""
    gone = re.fullmatch(r"/gone/([0-9a-f-]{36})", path)
    try:
        if path.startswith("/fenced/"):
            return verdict(OPEN if fencing.evict(state, path.removeprefix("/fenced/")) else CLOSED)
        if gone and state.current(time.monotonic()).get("primary") and admission.may_evict(peers.statuses()):
            with sql.connect() as db:
                return verdict(OPEN if galera.evict(db, gone[1], client) else CLOSED)
    except sql.ERRORS as error:
        log(f"{path}: {error}")
    return verdict(CLOSED)


class Server(http.server.HTTPServer):
    request_queue_size = 64

    def __init__(self, address: tuple[str, int], state: State, volume: Volume) -> None:
        super().__init__(address, Handler)
        self.state, self.volume = state, volume

    def handle_error(self, *_: object) -> None:
        """The proxies close the connection as soon as they have read the status code."""


class Handler(http.server.BaseHTTPRequestHandler):
    server: Server
    timeout = 2

    def do_GET(self) -> None:
        self.respond(get(self.server.state, self.server.volume, self.path, self.client_address[0]))

    def do_POST(self) -> None:
        self.respond(post(self.server.state, self.path, self.client_address[0]))

    def respond(self, response: Response) -> None:
        self.send_response_only(response.code)
        self.send_header("Content-Type", response.content_type)
        self.send_header("Content-Length", str(len(response.body)))
        self.end_headers()
        self.wfile.write(response.body.encode())

    def log_message(self, *_: object) -> None:
        pass
