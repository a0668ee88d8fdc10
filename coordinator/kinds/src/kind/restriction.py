"""Keeps an SQL server from growing: restriction.py restrict ALLOWANCE, or restriction.py lift.

It runs in a directory in memory, beside the module `engine`. `restrict` starts one background process, which makes sessions
read-only by default, and ends those that let the data grow by more than ALLOWANCE bytes nevertheless. Both commands are
probes: they print one line of JSON, and exit with 0 only while the restriction is in force.
"""
import contextlib
import fcntl
import importlib
import json
import os
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple, NoReturn, Protocol

HERE = Path(__file__).parent
WANTED, LOCK, STATUS, LIFTED = (HERE / name for name in ("wanted", "lock", "status", "lifted"))
INACTIVE, FAILED = 1, 70
# InnoDB refreshes its list of transactions only after 0.1 s without a reader.
POLL_SECONDS = 0.15
PATIENCE_SECONDS = 4.0
OVERLAP_SECONDS = 1.5
FIRST_LOCKOUT_SECONDS = 5.0
FREES = re.compile(r"\b(drop|truncate)\b", re.IGNORECASE)
DELETES = re.compile(r"\bdelete\b", re.IGNORECASE)
ADDS = re.compile(r"\b(insert|copy|load|merge|replace|create|(?<!for )update)\b", re.IGNORECASE)
ENDS = re.compile(r"\s*((commit|end)\b.*)?", re.IGNORECASE | re.DOTALL)


class Writer(NamedTuple):
    """A session that has changed data in its open transaction. `user` is empty if it cannot be locked out."""

    session: int
    user: str
    seconds: float
    statement: str


class Server(Protocol):
    """The class of that name in `engine`. Its constructor connects."""

    def restrict(self, locked_out: list[str]) -> None:
        """Makes sessions read-only by default, and refuses the logins of these users. It is called at every poll."""

    def lift(self, deleting: Callable[[str], bool]) -> None:
        """Undoes `restrict`. It must not end a session whose statement satisfies `deleting`."""

    def size(self) -> int:
        """The bytes of data and logs."""

    def free(self) -> int:
        """The free bytes of the disk."""

    def temporary(self) -> tuple[int, int | None]:
        """The bytes of temporary files, and the session that has the most."""

    def writers(self) -> list[tuple[int, str, float, str]]:
        """The fields of each `Writer`."""

    def end(self, session: int) -> None:
        """Disconnects a session."""

    def findings(self) -> dict[str, Any]:
        """What holds space that deleting data does not free."""

    def close(self) -> None:
        """Disconnects."""


def is_deletion(statement: str) -> bool:
    return bool(FREES.search(statement) or DELETES.search(statement)) and not ADDS.search(statement)


class Limiter:
    """Decides which writers end. A user whose sessions had to be ended repeatedly is locked out, for twice as long each time."""

    def __init__(self, allowance: int, size: int, now: float) -> None:
        self.allowance, self.started = allowance, now
        self.size, self.ceiling = size, size + allowance
        self.deletions: dict[int, str] = {}
        self.strikes: dict[str, int] = {}
        self.locked_until: dict[str, float] = {}

    def locked_out(self, now: float) -> list[str]:
        return sorted(user for user, until in self.locked_until.items() if now < until)

    def culprits(self, writers: list[Writer], size: int, free: int, now: float) -> list[Writer]:
        has_grown, self.size = size > self.size, size
        self.ceiling = min(self.ceiling, size + self.allowance)
        # A transaction that is committing, or idle, is what its last statement was.
        statements = {it.session: self.deletions.get(it.session, "") if ENDS.fullmatch(it.statement) else it.statement for it in writers}
        self.deletions = {session: statement for session, statement in statements.items() if is_deletion(statement)}
        # DELETE takes space for its log, so it must end before the disk is full.
        spared = {session for session, statement in self.deletions.items() if free > self.allowance or not DELETES.search(statement)}
        others = [it for it in writers if it.session not in spared]
        earlier = [it for it in others if it.seconds > now - self.started]
        if earlier:
            self.ceiling = size + self.allowance
            return earlier if has_grown else []
        if size <= self.ceiling or not others:
            return []
        self.ceiling = size
        for user in {it.user for it in others if it.user and it.session not in self.deletions} - set(self.locked_out(now)):
            self.strikes[user] = strikes = self.strikes.get(user, 0) + 1
            if strikes > 1:
                self.locked_until[user] = now + FIRST_LOCKOUT_SECONDS * 2 ** (strikes - 2)
        return others


def connect() -> Server:
    server: Server = importlib.import_module("engine").Server()
    return server


def log(message: str) -> None:
    """Writes to the container's log."""
    with contextlib.suppress(OSError), open("/proc/1/fd/2", "a") as file:
        print(f"muster: disk full: {message}", file=file)


def publish(status: dict[str, Any]) -> None:
    new = STATUS.with_suffix(".new")
    new.write_text(json.dumps(status))
    new.replace(STATUS)


def poll(server: Server, limiter: Limiter) -> None:
    culprits = limiter.culprits([Writer(*it) for it in server.writers()], server.size(), server.free(), time.monotonic())
    # Before their sessions end, or they would reconnect at once.
    server.restrict(limiter.locked_out(time.monotonic()))
    for culprit in culprits:
        server.end(culprit.session)
        log(f"ended session {culprit.session}, which was writing")
    temporary, session = server.temporary()
    if temporary > limiter.allowance and session is not None:
        server.end(session)
        log(f"ended session {session}, which was filling temporary files")


def enforce(allowance: int) -> None:
    since, limiter = time.time(), None
    while WANTED.exists():
        server = None
        try:
            server = connect()
            if limiter is None:
                server.restrict([])
                limiter = Limiter(allowance, server.size(), time.monotonic())
            published = 0.0
            while WANTED.exists():
                start = time.monotonic()
                poll(server, limiter)
                if start - published >= 1:
                    published = start
                    repeated = sorted(user for user, strikes in limiter.strikes.items() if strikes > 1)
                    publish({"code": 0, "since": since, "overriding": repeated[:5], **server.findings()})
                time.sleep(max(POLL_SECONDS, min(3 * (time.monotonic() - start), 1)))
        except Exception as error:  # noqa: BLE001
            publish({"code": FAILED if server else INACTIVE, "since": since, "error": type(error).__name__})
            time.sleep(0.5)
        finally:
            if server:
                server.close()


def try_lock() -> bool:
    """The lock lasts until this process and its children have ended."""
    descriptor = os.open(LOCK, os.O_CREAT | os.O_RDWR)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(descriptor)
        return False
    return True


def finish(status: dict[str, Any]) -> NoReturn:
    print(json.dumps(status))
    sys.exit(status["code"])


def restrict(allowance: int) -> NoReturn:
    WANTED.touch()
    if try_lock() and os.fork() == 0:
        os.setsid()
        for descriptor in range(3):
            os.dup2(os.open(os.devnull, os.O_RDWR), descriptor)
        enforce(allowance)
        os._exit(0)
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        if not WANTED.exists():
            finish({"code": INACTIVE})
        with contextlib.suppress(FileNotFoundError):
            if abs(time.time() - STATUS.stat().st_mtime) < 2 * PATIENCE_SECONDS:
                finish(json.loads(STATUS.read_text()))
        time.sleep(0.05)
    finish({"code": FAILED, "error": "timeout"})


def withdraw(seconds: float, until: Callable[[], bool]) -> bool:
    """Waits for a condition. The last `restrict` may still be starting, so its request is removed again and again."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        WANTED.unlink(missing_ok=True)
        if until():
            return True
        time.sleep(0.1)
    return False


def undo() -> bool:
    try:
        with contextlib.closing(connect()) as server:
            server.lift(is_deletion)
    except Exception as error:  # noqa: BLE001
        log(f"the restriction could not be lifted: {type(error).__name__}")
        time.sleep(0.5)
        return False
    return True


def lift() -> NoReturn:
    status = {"code": FAILED, "since": time.time()}
    if not withdraw(2 * PATIENCE_SECONDS, try_lock):
        log("the restriction could not be lifted: its process has not ended")
        finish(status)
    STATUS.unlink(missing_ok=True)
    if withdraw(PATIENCE_SECONDS, undo):
        # The lock keeps a late `restrict` from starting over.
        withdraw(OVERLAP_SECONDS, lambda: False)
        status["code"] = INACTIVE
        # The probe prints this file from now on, and starts no interpreter.
        LIFTED.write_text(json.dumps(status) + "\n")
        Path(__file__).unlink()
    finish(status)


if __name__ == "__main__":
    if sys.argv[1] == "restrict":
        restrict(int(sys.argv[2]))
    lift()
