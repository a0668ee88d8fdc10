"""The tutorial's app: POST adds a note, GET lists the notes, and DELETE removes them all."""

import os
import signal
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

import psycopg  # type: ignore[import-not-found]

TITLE = "Notes"
MAX_BYTES = 1000


def query(statement: str, *parameters: str) -> list[str]:
    """Connects for each statement, so a connection that a failover closed is never reused."""
    with psycopg.connect(os.environ["DATABASE_URL"], connect_timeout=5) as connection:
        cursor = connection.execute(statement, parameters)
        return [row[0] for row in cursor] if cursor.description else []


class Handler(BaseHTTPRequestHandler):
    timeout = 30

    def do_GET(self) -> None:
        if self.path == "/health":
            self.reply(200, "ok")
        else:
            self.execute(TITLE, "SELECT body FROM notes ORDER BY id")

    def do_POST(self) -> None:
        length = self.headers.get("Content-Length", "")
        if length.isdecimal() and int(length) <= MAX_BYTES:
            body = self.rfile.read(int(length)).decode(errors="replace")
            self.execute("saved", "INSERT INTO notes (body) VALUES (%s)", body)
        else:
            self.reply(400, f"send a note of at most {MAX_BYTES} bytes")

    def do_DELETE(self) -> None:
        self.execute("deleted", "DELETE FROM notes")

    def execute(self, heading: str, statement: str, *parameters: str) -> None:
        try:
            self.reply(200, heading, *query(statement, *parameters))
        except psycopg.Error as error:
            self.log_error("%s", error)
            self.reply(503, "database error")

    def reply(self, status: int, *lines: str) -> None:
        body = "".join(f"{line}\n" for line in lines).encode()
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if sys.argv[1:] == ["migrate"]:
    query("CREATE TABLE IF NOT EXISTS notes (id bigserial PRIMARY KEY, body text NOT NULL)")
else:
    # A container's first process ignores signals for which it has no handler.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingTCPServer(("", 8080), Handler).serve_forever()
