"""Runs the backup tools."""
import contextlib
import os
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

from .errors import Failure


class ToolError(Failure):
    """A tool exited with an error. `tail` has its last lines of standard error."""

    def __init__(self, tool: str, exit_code: int, tail: list[str]) -> None:
        self.exit_code, self.tail = exit_code, tail
        self.detail = " ".join(tail[-3:])[-450:]
        super().__init__("tool-failed", f"{tool} exited with code {exit_code}: {self.detail}",
                         "see the log of the backup container: `muster logs`")


def write_private(path: Path, text: str) -> Path:
    """Replaces a file that only this user can read. Use /tmp, which is in memory, for secrets."""
    part = path.with_name(f"{path.name}.{os.getpid()}.{threading.get_ident()}")
    with open(os.open(part, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
        file.write(text)
    part.replace(path)
    return path


@contextlib.contextmanager
def start(argv: Sequence[str], env: Mapping[str, str] | None = None, stdin: int | IO[bytes] = subprocess.DEVNULL,
          stdout: int | IO[bytes] = subprocess.PIPE, cwd: Path | str | None = None,
          redact: Callable[[str], str] = str) -> Iterator["subprocess.Popen[bytes]"]:
    """Starts a tool, and waits for it after the block. Its standard error goes to the log. An exception terminates it."""
    tail: deque[str] = deque(maxlen=20)

    def relay(stream: IO[bytes]) -> None:
        for raw in stream:
            if line := redact(raw.decode(errors="replace").strip()):
                tail.append(line)
                print(line, file=sys.stderr, flush=True)

    process = subprocess.Popen(argv, env={**os.environ, **(env or {})}, stdin=stdin, stdout=stdout, stderr=subprocess.PIPE, cwd=cwd)
    reader = threading.Thread(target=relay, args=(process.stderr,), daemon=True)
    reader.start()
    try:
        yield process
        if process.stdin:
            with contextlib.suppress(BrokenPipeError):
                process.stdin.close()
        process.wait()
    except BaseException:
        # SIGTERM first, so that restic removes its lock.
        process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(5)
        process.kill()
        process.wait()
        raise
    finally:
        reader.join(2)
        if process.stdout:
            process.stdout.close()
    if process.returncode != 0:
        raise ToolError(Path(argv[0]).name, process.returncode, list(tail))


def run(argv: Sequence[str], env: Mapping[str, str] | None = None, text: str | None = None,
        on_line: Callable[[str], None] | None = None, cwd: Path | str | None = None, must_stop: Callable[[], bool] | None = None) -> str:
    """Returns the tool's standard output, or passes it to `on_line`. `text` is its standard input. `must_stop` is polled."""
    with start(argv, env, subprocess.DEVNULL if text is None else subprocess.PIPE, cwd=cwd) as process:
        assert process.stdout
        if process.stdin and text is not None:
            threading.Thread(target=feed, args=(process.stdin, text), daemon=True).start()
            process.stdin = None
        if must_stop:
            threading.Thread(target=_terminate_when, args=(process, must_stop), daemon=True).start()
        if on_line is None:
            return process.stdout.read().decode(errors="replace")
        for line in process.stdout:
            on_line(line.decode(errors="replace").rstrip("\n"))
    return ""


def _terminate_when(process: "subprocess.Popen[bytes]", condition: Callable[[], bool]) -> None:
    while process.returncode is None and not condition():
        time.sleep(0.5)
    process.terminate()


def feed(stream: IO[bytes], text: str) -> None:
    with contextlib.suppress(BrokenPipeError), stream:
        stream.write(text.encode())
