"""Access to this member's configuration, data directory, server and Patroni."""

import base64
import json
import os
import sys
import urllib.request
from pathlib import Path
from typing import Any

DATA = Path("/data/pgdata")
SLOTS = DATA / "pg_replslot"
COPY_PROGRESS = Path("/tmp/copy.json")
PATRONI = "http://127.0.0.1:8008"
SEGMENT = 16 << 20
# The owner's parameters and objects must not affect these sessions, and they never wait for a standby.
OPTIONS = (
    "-c search_path=pg_catalog -c synchronous_commit=local -c default_transaction_read_only=off"
    " -c idle_session_timeout=0 -c role=none -c client_encoding=UTF8"
    r" -c default_transaction_isolation=read\ committed"
)

_logged: dict[str, str] = {}


def config() -> dict[str, Any]:
    return dict(json.loads(Path("/muster/replication/config.json").read_text()))


def secret(name: str) -> str:
    return Path(f"/muster/secrets/{name}").read_text().strip()


def log(topic: str, message: str) -> None:
    """Logs a message unless it repeats the previous one on its topic."""
    if _logged.get(topic) != message:
        _logged[topic] = message
        print(f"muster: {topic}: {message}", file=sys.stderr, flush=True)


def first_line(error: Exception) -> str:
    return (str(error).splitlines() or [type(error).__name__])[0][:200]


def major() -> int:
    return int((DATA / "PG_VERSION").read_text())


def postmaster() -> tuple[int, str] | None:
    """The process id and status (starting, standby, ready or stopping) of the server, if it runs."""
    try:
        lines = (DATA / "postmaster.pid").read_text().splitlines()
        if Path(f"/proc/{int(lines[0])}/comm").read_text().strip() == "postgres":
            return int(lines[0]), lines[7].strip()
    except (OSError, IndexError, ValueError):
        pass
    return None


def is_standby() -> bool:
    return (DATA / "standby.signal").exists()


def titles() -> dict[int, str]:
    """The titles of the server's processes."""
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            title = path.read_text(errors="replace")
        except OSError:
            continue
        if title.startswith("postgres: "):
            found[int(path.parent.name)] = title
    return found


def slot_name(member: str) -> str:
    """Patroni's physical slot for a member."""
    return member.replace("-", "_")


def logical_slots_on_disk() -> list[Path]:
    """A slot's state file has a header of 16 bytes, a name of 64, and a database, which is 0 for a physical slot."""
    return [state.parent for state in SLOTS.glob("*/state") if any(state.read_bytes()[80:84])]


def write(path: Path, content: bytes, durable: bool = True) -> None:
    """Replaces a file atomically."""
    temporary = path.with_name(f".{path.name}.tmp")
    with open(temporary, "wb") as file:
        file.write(content)
        file.flush()
        if durable:
            os.fsync(file.fileno())
    temporary.replace(path)
    if durable:
        sync(path.parent)


def sync(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def get(url: str, timeout: float = 2) -> dict[str, Any]:
    with urllib.request.urlopen(url, timeout=timeout) as response:
        return dict(json.load(response))


def send(method: str, path: str, body: dict[str, Any], timeout: float) -> None:
    login = base64.b64encode(f"muster:{secret('restapi')}".encode()).decode()
    headers = {"Authorization": f"Basic {login}", "Content-Type": "application/json"}
    request = urllib.request.Request(PATRONI + path, json.dumps(body).encode(), headers, method=method)
    urllib.request.urlopen(request, timeout=timeout).close()


def connect(database: str = "postgres", timeout: str = "30s", **parameters: Any) -> Any:
    """Connects as the superuser, by default to this member."""
    # Imported here because it triples the memory of a monitor that has no slots to maintain.
    import psycopg  # type: ignore[import-not-found]

    options = f"{OPTIONS} -c statement_timeout={timeout}"
    login: dict[str, Any] = {"host": "/run/postgresql", "user": "postgres", **parameters}
    return psycopg.connect(
        dbname=database,
        connect_timeout=5,
        application_name="muster-monitor",
        options=options,
        autocommit=True,
        **login,
    )


def logical_slots(db: Any) -> dict[str, dict[str, Any]]:
    """The rows of pg_replication_slots for persistent logical slots, with positions as numbers."""
    rows = db.execute(
        """SELECT slot_name, to_jsonb(s) || jsonb_build_object(
                    'restart', restart_lsn - '0/0', 'confirmed', confirmed_flush_lsn - '0/0',
                    'invalid', confirmed_flush_lsn IS NOT NULL AND (wal_status = 'lost' OR restart_lsn IS NULL))
           FROM pg_replication_slots s WHERE slot_type = 'logical' AND NOT temporary"""
    )
    return dict(rows.fetchall())


def advance(db: Any, name: str, position: int) -> None:
    # The server would log six lines for each call.
    db.execute("SET log_min_messages = fatal")
    db.execute("SELECT pg_replication_slot_advance(%s, '0/0'::pg_lsn + %s::numeric)", (name, position))


def drop(db: Any, name: str) -> None:
    """Disconnects the slot's consumer and drops the slot."""
    own = "FROM pg_replication_slots WHERE slot_name = %s"
    db.execute(f"SELECT pg_terminate_backend(active_pid, 5000) {own}", (name,))
    db.execute(f"SELECT pg_drop_replication_slot(slot_name) {own}", (name,))
    log(f"slot {name}", "dropped")
