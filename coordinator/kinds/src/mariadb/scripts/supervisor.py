"""The supervisor of a member with `defaults: 2`. It extends the image's `muster-mariadb`, and takes the same arguments.

/write and /replica answer 200 if new sessions may come, 404 if only the existing ones may stay, and 503 if the role has moved.
"""
import http.server
import json
import re
import shutil
import subprocess
import sys
import threading
import time
from typing import Any

import accounts
import events
import pressure
import zones
from image import ERRORS, base, connect, locally, rows

OPEN, DRAINING, CLOSED = 200, 404, 503
# Seconds between attempts to make a former writer read-only.
READ_ONLY_RETRY = 5.0
# Seconds that a new writer waits before it runs events, so that the previous one has stopped them.
EVENTS_DELAY = 2.0
# Seconds between searches for differing collations, and for tables without a key.
INTERVALS = {"collations": 3.0, "keyless": 60.0}
# A member with more queued write sets is lagging.
QUEUE_MAX = 20


class Member(base.Member):  # type: ignore[misc]
    def __init__(self) -> None:
        super().__init__()
        self.pressure = pressure.Pressure()
        self.read_only, self.read_only_due = True, 0.0
        # The view in which this member stalled as the writer and another one took over.
        self.replaced_in: str | None = None
        self.findings: dict[str, Any] = {}
        self.transfer: dict[str, int] = {}

    def arguments(self, form: bool) -> list[str]:
        arguments: list[str] = super().arguments(form)
        for work in (self.maintain, self.watch_peers):
            threading.Thread(target=work, daemon=True).start()
        return arguments + self.gcache_option()

    def gcache_option(self) -> list[str]:
        options = re.search(r'^wsrep-provider-options="(.*)"$', base.read_text(base.SERVER_CONFIG), re.MULTILINE)
        if not options or not self.config["gcache_grows"]:
            return []
        own = base.size_of(base.DATA)
        data = max([own, *(status.get("bytes", 0) for status in self.peers().values())])
        size = pressure.gcache(self.config["gcache_bytes"], data, shutil.disk_usage("/data").free + own - data)
        self.config["gcache_bytes"] = size
        return ["--wsrep-provider-options=" + re.sub(r"gcache\.size=\w+", f"gcache.size={size >> 20}M", options[1])]

    def see(self, db: Any) -> None:
        if self.cluster:
            read_only, mode = rows(db, "SELECT @@global.read_only, @@global.wsrep_mode")[0]
            self.read_only = read_only in (1, "ON")
            wanted = "STRICT_REPLICATION" + (",REQUIRED_PRIMARY_KEY" if base.config()["require_primary_key"] else "")
            if mode != wanted:
                rows(db, "SET GLOBAL wsrep_mode=%s", (wanted,))
        super().see(db)
        # After a stall the server needs a suspect timeout to notice that it was evicted.
        if not self.look["writer"] or self.look.get("view") != self.replaced_in:
            self.replaced_in = None
        self.pressure.sample(db, time.monotonic())
        demoted = self.look["synced"] and not self.look["writer"] and not self.followers.led and not self.stop.is_set()
        if demoted and self.config["read_only"] and not self.read_only and time.monotonic() >= self.read_only_due:
            # It waits for running writes, so it follows the end of the proxies' sessions. With Galera it would desync the member.
            self.read_only_due = time.monotonic() + READ_ONLY_RETRY
            locally(db, "SET STATEMENT lock_wait_timeout=1 FOR SET GLOBAL read_only=ON")

    def writer(self, db: Any) -> tuple[str, list[str]]:
        """Called before the proxies learn of a new writer. Leaving read-only mode takes no lock."""
        name, present = super().writer(db)
        if name == self.name and self.read_only:
            rows(db, "SET GLOBAL read_only=OFF")
            self.read_only = False
        return name, present

    def writable(self) -> bool:
        look = self.fresh()
        return bool(look.get("writer")) and not look.get("awaits") and self.replaced_in is None

    def hand_over(self, fits: Any = lambda status: True) -> bool:
        """Prefers a member that is not lagging. It uses one connection at a time, because only one may be free."""
        def heirs() -> list[tuple[bool, str]]:
            synced = {name: status for name, status in self.peers().items() if status.get("synced") and not status.get("leaving")}
            return sorted((status.get("queue", 0) > QUEUE_MAX, name) for name, status in synced.items() if fits(status))

        if not heirs():
            return False
        base.let_finish(self.open)
        try:
            for _, heir in heirs()[:1]:
                with connect() as db:
                    rows(db, "UPDATE muster.writer SET node=%s WHERE id=1 AND node=%s", (heir, self.name))
                base.say(f"{heir} is the new writer")
                return True
        except ERRORS as error:
            base.say(f"cannot hand over the writer role: {error}")
        return False

    def leave(self) -> None:
        """A replica stops only after the proxies have stopped sending it new sessions."""
        serves_reads = self.cluster and self.fresh().get("synced") and not self.fresh().get("writer")
        super().leave()
        if serves_reads:
            time.sleep(base.MOVE)

    def beat(self) -> None:
        """Every member holds this connection, so that a new writer has it even if clients take all others."""
        db, converged = None, False
        while True:
            time.sleep(1)
            try:
                db = db or (connect(patient=True) if self.fresh() else None)
                if db is None:
                    continue
                if not self.fresh().get("writer"):
                    db.ping(reconnect=False)
                    converged = False
                    continue
                rows(db, "INSERT INTO muster.beat VALUES (%s, 1) ON DUPLICATE KEY UPDATE beats = beats + 1", (self.name,))
                self.beaten = time.monotonic()
                if not converged:
                    accounts.converge(db, base.config())
                    converged = True
            except ERRORS as error:
                base.say(f"write check: {error}")
                db = close(db)

    def maintain(self) -> None:
        """Work that may be slow, on a connection of its own."""
        db, prepared, promoted_at, leading = None, False, None, False
        due = dict.fromkeys(INTERVALS, 0.0)
        while True:
            time.sleep(1)
            look, now = self.fresh(), time.monotonic()
            if not look:
                continue
            try:
                db, config = db or connect(patient=True), base.config()
                promoted_at = (promoted_at or now) if self.writable() else None
                if self.cluster:
                    leads = promoted_at is not None and now - promoted_at >= EVENTS_DELAY
                    if leads:
                        events.lead(db, promoted=not leading)
                    leading = leads
                    events.schedule(db, leads and config["events"])
                if look.get("writer") and now >= due["collations"]:
                    due["collations"] = now + INTERVALS["collations"]
                    self.findings = {**self.findings, **accounts.differences(db, config)}
                if look.get("writer") and self.cluster and now >= due["keyless"]:
                    due["keyless"] = now + INTERVALS["keyless"]
                    self.findings = {**self.findings, "keyless": accounts.keyless(db)}
                if look.get("synced") and not prepared:
                    zones.refresh(db)
                    if self.cluster:
                        events.contribute(db)
                    prepared = True
            except (*ERRORS, subprocess.CalledProcessError) as error:
                base.say(f"maintenance: {error}")
                db = close(db)

    def watch_peers(self) -> None:
        """While the server does not answer: whether another member has become the writer, and how far a state transfer is."""
        while self.cluster:
            time.sleep(base.TICK)
            if self.looked and not self.fresh() and self.look.get("writer"):
                view = self.look.get("view")
                if any(status.get("writer") for status in self.peers().values()):
                    self.replaced_in = view
            elif not self.looked and base.is_cut_off():
                self.measure_transfer()
                time.sleep(2)

    def measure_transfer(self) -> None:
        try:
            done = base.size_of(f"{base.DATA}/.sst")
        except OSError:
            return
        if done == self.transfer.get("done") and self.transfer["total"]:
            return
        total = max([self.transfer.get("total", 0), *(status.get("bytes", 0) for status in self.peers().values())])
        self.transfer = {"done": done, "total": total, "seconds": int(time.monotonic() - self.begun)}

    def status(self) -> dict[str, Any]:
        status: dict[str, Any] = super().status()
        if status.get("copying") and self.transfer:
            status["transfer"] = self.transfer
        if self.fresh():
            status.update(self.pressure.status(time.monotonic()))
        return {**status, **self.findings} if status.get("writer") else status

    def verdict(self, path: str, proxy: str) -> int:
        """A stalled server keeps its role until another member has taken it."""
        look, stalled = self.look, not self.fresh()
        member = look.get("synced") or look.get("donor")
        if path == "/write":
            if self.replaced_in is not None:
                self.followers.told(proxy, False, time.monotonic())
                return CLOSED
            if self.serves(path, proxy):
                return OPEN
            return DRAINING if stalled and member and look.get("writer") and not self.leaving else CLOSED
        if path == "/replica":
            if look.get("writer") or not (member or look.get("primary")):
                return CLOSED
            return OPEN if self.read_only and self.serves("/read", proxy) else DRAINING
        return OPEN if self.serves(path, proxy) else CLOSED


def close(db: Any) -> Any:
    if db is not None and db.open:
        db.close()


def serve(member: Member) -> None:
    class Handler(http.server.BaseHTTPRequestHandler):
        timeout = 2

        def do_GET(self) -> None:
            if self.path == "/status":
                self.answer(OPEN, json.dumps(member.status()), "application/json")
            elif self.path == "/open":
                self.answer(OPEN, json.dumps(sorted(member.open())), "application/json")
            elif self.path == "/uuid":
                look = member.fresh()
                uuid = look["uuid"] if look.get("synced") else base.NO_HISTORY
                self.answer(CLOSED if uuid == base.NO_HISTORY else OPEN, uuid)
            else:
                code = member.verdict(self.path, self.client_address[0])
                self.answer(code, "yes\n" if code == OPEN else "no\n")

        def do_POST(self) -> None:
            gone = re.fullmatch(r"/gone/([0-9a-f-]{36})", self.path)
            try:
                evicted = gone and member.go_on_without(gone[1], self.client_address[0])
            except ERRORS as error:
                base.say(f"{self.path}: {error}")
                evicted = False
            self.answer(OPEN if evicted else CLOSED, "yes\n" if evicted else "no\n")

        def answer(self, code: int, body: str, kind: str = "text/plain") -> None:
            self.send_response_only(code)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_: Any) -> None:
            pass

    class Server(http.server.HTTPServer):
        request_queue_size = 64

        def handle_error(self, *_: Any) -> None:
            """The proxies close the connection as soon as they have read the status code."""

    threading.Thread(target=Server(("", member.config["check_port"]), Handler).serve_forever, daemon=True).start()


if __name__ == "__main__":
    base.Member, base.serve = Member, serve
    base.main(*sys.argv[1:])
