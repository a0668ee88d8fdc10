"""Starts and stops orders as the assignment says, and serves the report."""
import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
import traceback
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import FrameType

from . import pacing
from .access import check_access
from .config import WORK, Config, Json, read_assignment
from .driver import PROGRESS_FILE, Driver, Result, Run, driver_of, write_json
from .errors import Cancelled, Failure, as_failure
from .process import ToolError
from .restic import CACHE

REPORT_PORT = 9480
# The report of the last order that ended. A restarted container must not repeat that order.
RESULT_FILE = WORK / "result.json"
ENDED = ("done", "failed")
# Each changed report is a Raft entry, so progress alone is published at most this often.
PROGRESS_SECONDS = 3.0


def cancel(_number: int, _frame: FrameType | None) -> None:
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    raise Cancelled


def carry_out(config: Config, run: Run) -> Result:
    driver = driver_of(config.method)(config)
    action = run.work["action"]
    actions = {"backup": driver.backup, "stage": driver.stage, "clone": driver.clone, "serve": driver.serve,
               "load": driver.load, "upgrade": driver.upgrade}
    if action not in actions:
        raise driver.unsupported(action)
    if action == "upgrade":
        return driver.upgrade(run)
    if run.work.get("stopped"):
        # This container restarted during the final pass. The app must not wait for the whole order to be repeated.
        run.resume_app()
    if action == "backup":
        pacing.use_half_of_the_cores()
    check_access(config.repository)
    shutil.rmtree(CACHE, ignore_errors=True)
    try:
        return actions[action](run)
    except Failure as failure:
        # An outage looks like any other failure of a tool, or like a damaged backup.
        if isinstance(failure, ToolError) or failure.code == "backup-damaged":
            check_access(config.repository)
        raise
    finally:
        shutil.rmtree(CACHE, ignore_errors=True)


def execute(assignment: Json) -> None:
    """The process of one order."""
    signal.signal(signal.SIGTERM, cancel)
    run = Run(assignment)
    try:
        result = carry_out(Config.read(), run)
        if run.work["action"] != "backup":
            os.sync()
        run.succeed(result)
        print(f"order {run.number}: done", flush=True)
    except Cancelled:
        print(f"order {run.number}: cancelled", flush=True)
    except Exception as error:  # noqa: BLE001 - reported to the caller
        if not isinstance(error, Failure):
            traceback.print_exc()
        run.fail(as_failure(error))
        print(f"order {run.number}: failed: {as_failure(error).message}", flush=True)


class Orders:
    """Runs at most one order, in a process group of its own."""

    def __init__(self) -> None:
        self.process: subprocess.Popen[bytes] | None = None
        self.report: Json | None = json.loads(RESULT_FILE.read_text()) if RESULT_FILE.exists() else None
        self.published = 0.0

    def follow(self, assignment: Json) -> None:
        number = (assignment.get("order") or {}).get("number")
        if self.report and self.report["number"] != number:
            self.stop()
            self.report = None
            RESULT_FILE.unlink(missing_ok=True)
        if self.report is None and number is not None:
            PROGRESS_FILE.unlink(missing_ok=True)
            self.report = Run(assignment).report
            self.process = subprocess.Popen([sys.executable, "-m", "muster_backup", "execute", json.dumps(assignment)], start_new_session=True)
        if self.process and self.report:
            self.collect(self.process.poll(), self.report)

    def collect(self, exit_code: int | None, published: Json) -> None:
        latest: Json = json.loads(PROGRESS_FILE.read_text()) if PROGRESS_FILE.exists() else published
        if exit_code is not None:
            self.stop()
            if latest["state"] not in ENDED:
                failure = Failure("killed", f"the backup process ended with code {exit_code}", "check the host's free memory")
                latest = {**latest, "state": "failed", "error": failure.to_json()}
            # With a full disk the result is still reported, and the order is repeated after a restart.
            with contextlib.suppress(OSError):
                write_json(RESULT_FILE, latest)
        elif latest["state"] in ENDED or (latest["state"] == published["state"] and time.monotonic() < self.published + PROGRESS_SECONDS):
            return
        self.report, self.published = latest, time.monotonic()

    def stop(self) -> None:
        if self.process is None:
            return
        self.process.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.process.wait(8)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()
        self.process = None


class Archiver:
    """Calls the driver's `tick`, which can block on the repository."""

    def __init__(self, driver: Driver) -> None:
        self.driver = driver
        self.report: Json | None = None

    def loop(self) -> None:
        while True:
            try:
                self.driver.config = Config.read()
                self.report = self.driver.tick(read_assignment())
                time.sleep(0.5)
            except Exception as error:  # noqa: BLE001 - reported to the caller
                traceback.print_exc()
                self.report = self.report and {**self.report, "error": as_failure(error).to_json()}
                time.sleep(10)


def serve(config: Config) -> None:
    orders = Orders()
    archiver = Archiver(driver_of(config.method)(config)) if config.role == "backup" else None

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            body = json.dumps({"order": orders.report, "archive": archiver and archiver.report}).encode()
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: object) -> None:
            """The agent's probes are not worth logging."""

    server = ThreadingHTTPServer(("", int(os.environ.get("MUSTER_REPORT_PORT", REPORT_PORT))), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    if archiver:
        threading.Thread(target=archiver.loop, daemon=True).start()
    signal.signal(signal.SIGTERM, cancel)
    try:
        while True:
            orders.follow(read_assignment())
            time.sleep(0.2)
    except Cancelled:
        orders.stop()
