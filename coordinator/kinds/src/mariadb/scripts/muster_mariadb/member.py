"""The life of a member: starts the server and the threads that watch it, and ends when the server does."""
import signal
import subprocess
import threading
import time
from collections.abc import Callable

from . import config, endpoints, handover, maintenance, pacing, server
from .log import log
from .monitor import Monitor
from .protocol import POLL_INTERVAL
from .startup import Startup
from .state import State
from .volume import Volume, read

UNRESPONSIVE_STOP_TIMEOUT = 5.0


def run(volume: Volume, form: bool) -> int:
    """Returns the exit status."""
    initial = config.load()
    state = State(initial, read(volume.history))
    for number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(number, lambda *_: state.stop.set())
    threading.Thread(target=endpoints.Server(("", initial["check_port"]), state, volume).serve_forever, daemon=True).start()

    startup = Startup(state, volume)
    if state.cluster:
        startup.report_exit(len(initial["peers"]))
    arguments = startup.arguments(form)
    if initial["gcache_grows"]:
        arguments += startup.grow_gcache()
    if state.stop.is_set():
        return 0

    state.started_at = time.monotonic()
    state.why = "waits for the others" if state.cluster else "starting"
    process = server.start(arguments)
    repeat(Monitor(state, volume, initial["read_only"], process.kill).watch)
    repeat(maintenance.WriteCheck(state).step)
    repeat(maintenance.Schema(state, volume).step)
    repeat(lambda: maintenance.measure_data(state, volume))
    if state.cluster:
        repeat(lambda: maintenance.watch_peers(state, volume))
        repeat(lambda: handover.check_disk(state, volume))
        repeat(lambda: pacing.step(volume))
    return supervise(state, process)


def repeat(step: Callable[[], float]) -> None:
    """Runs `step` in a thread of its own. It returns the delay before its next call."""
    def loop() -> None:
        while True:
            time.sleep(step())

    threading.Thread(target=loop, daemon=True).start()


def supervise(state: State, process: subprocess.Popen[bytes]) -> int:
    while (code := process.poll()) is None:
        if state.stop.wait(POLL_INTERVAL):
            handover.leave(state)
            process.terminate()
            try:
                return process.wait(None if state.sampled_at else UNRESPONSIVE_STOP_TIMEOUT)
            except subprocess.TimeoutExpired:
                # A server that waits for a primary component ignores SIGTERM. It has acknowledged nothing.
                process.kill()
                return process.wait()
    log(f"the server exited with status {code}")
    return max(code, 1)
