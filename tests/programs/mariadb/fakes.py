"""A member with a temporary volume, a simulated clock, a scripted server and scripted peers."""
import contextlib
import json
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from muster_mariadb.protocol import Position
from muster_mariadb.state import State
from muster_mariadb.volume import Volume

ROOT = Path(__file__).resolve().parents[3]
OURS, OTHER, NODE_A, NODE_B = ("-".join(digit * length for length in (8, 4, 4, 4, 12)) for digit in "12ab")
AT = Position(OURS, 10)
VIEW_ID = f"3 {NODE_A} 7"
VIEW = f"my_uuid: {NODE_A}\n#vwbeg\nview_id: {VIEW_ID}\nbootstrap: 0\nmember: {NODE_A} 0\nmember: {NODE_B} 0\n#vwend"
CONFIG = {"name": "a", "cluster": True, "check_port": 0, "peers": dict.fromkeys("abc", "127.0.0.1"), "gcache_bytes": 128 << 20,
          "users": [], "databases": []}


def peer(**changes):
    return {"name": "b", "primary": True, "synced": True, "uuid": OURS, "position": 10, "size": 3, "bans": False, "free": 1 << 30} | changes


class Server:
    """A connection to the synced member `a`, whose writer is `b`. `results` maps a part of a query to its rows."""

    open = True

    def __init__(self):
        self.writer, self.members, self.read_only = "b", ["a", "b", "c"], 1
        self.sessions, self.results, self.changes = {}, {}, []
        self.nodes = {NODE_A: "127.0.0.1:3306", NODE_B: "127.0.0.2:3306"}
        self.wsrep = {"cluster_status": "Primary", "ready": "ON", "local_state": 4, "local_state_comment": "Synced", "cluster_size": 3,
                      "cluster_state_uuid": OURS, "cluster_conf_id": 7, "local_recv_queue": 1, "last_committed": 10, "evs_evict_list": "",
                      "local_cached_downto": 2, "flow_control_paused": 0.5, "replicated_bytes": 1000, "received_bytes": 5000}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def close(self):
        pass

    def ping(self, reconnect):
        pass

    def cursor(self):
        return contextlib.nullcontext(self)

    def get_server_info(self):
        return "5.5.5-10.11.0"

    def execute(self, statement, values):
        self.last = statement % tuple(map(repr, values))
        if not statement.startswith(("SELECT", "SHOW")):
            self.changes.append(self.last)
        if statement.startswith("UPDATE muster.writer") and values[1:] in ((), (self.writer,)):
            self.writer = values[0]
        elif statement.startswith("KILL"):
            self.sessions.pop(values[0], None)
        elif "SET GLOBAL read_only" in statement:
            self.read_only = int(statement.endswith("ON"))

    def fetchall(self):
        results = {
            "global_status": [("UPTIME", "60"), *((f"WSREP_{name.upper()}", str(value)) for name, value in self.wsrep.items())],
            "LIKE 'wsrep_local_state'": [("wsrep_local_state", str(self.wsrep["local_state"]))],
            "@@global.read_only": [(self.read_only, "STRICT_REPLICATION")],
            "Threads_connected": [("Threads_connected", "3")],
            "max_connections": [(200,)],
            "FROM muster.writer": [(self.writer,)],
            "node_name": [(name,) for name in self.members],
            "node_uuid,": self.nodes.items(),
            "node_uuid FROM": [(node,) for node in self.nodes],
            "id, user, host": [(number, *session) for number, session in self.sessions.items()],
        } | self.results
        return next((tuple(found) for part, found in results.items() if part in self.last), ())

    def ran(self, part):
        return [statement for statement in self.changes if part in statement]


class MemberTest(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.volume, self.db, self.state = Volume(self.root / "data"), Server(), State(CONFIG, "")
        self.volume.data.mkdir(parents=True)
        self.now, self.free, self.peers = 1000.0, 100 << 30, {}
        self.configure()
        self.patch("muster_mariadb.config.MEMBER", self.root / "member.json")
        self.patch("muster_mariadb.config.SECRETS", self.root)
        self.patch("muster_mariadb.peers.request", self.request)
        self.patch("pymysql.connect", lambda **_: self.db)
        self.patch("time.monotonic", lambda: self.now)
        self.patch("time.sleep", self.advance)
        self.patch("os.fsync", lambda _: None)
        self.patch("shutil.disk_usage", lambda _: self)
        self.requests = []

    def patch(self, target, value=mock.DEFAULT):
        return self.enterContext(mock.patch(target, value))

    def advance(self, seconds):
        self.now += seconds

    def configure(self, **changes):
        (self.root / "member.json").write_text(json.dumps(CONFIG | changes))

    def request(self, name, method, path):
        if name not in self.peers:
            raise ConnectionRefusedError
        self.requests.append((name, method, path))
        return json.dumps(self.peers[name] if path == "/status" else self.peers[name].get(path, []))

    def sampled(self, **changes):
        self.state.sample, self.state.sampled_at = {"primary": True, "synced": True, "uuid": OURS, "view": "7"} | changes, self.now
