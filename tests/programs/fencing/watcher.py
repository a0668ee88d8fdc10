"""Runs an engine's blockers.py in a container again and again, as an agent does."""
import json
import re
import threading
from typing import Any

from cluster import KINDS
from lab import Lab, docker, wait


class Watcher:
    def __init__(self, lab: Lab, container: str, engine: str, **request: Any) -> None:
        session_id = re.findall(r'const SESSION_ID: &str =\s+"(.+)";', (KINDS / engine / "monitor.rs").read_text())[0]
        self.request = {"id": session_id, "needed": False, "seconds": 4, **request}
        self.reports: list[dict[str, Any]] = []
        self.stopped = threading.Event()
        lab.addCleanup(self.stopped.set)
        threading.Thread(target=self.run, args=(container, (KINDS / engine / "blockers.py").read_text()), daemon=True).start()

    def run(self, container: str, script: str) -> None:
        while not self.stopped.is_set():
            done = docker("exec", container, "python3", "-I", "-c", script, json.dumps(self.request), check=False)
            if done.returncode == 0:
                self.reports.append(json.loads(done.stdout))
            elif not self.stopped.wait(1):
                print(done.stderr)

    def await_report(self, key: str, **expected: Any) -> None:
        del self.reports[:]
        wait(f"{key} {expected}", lambda: any(expected.items() <= (report[key] or {}).items() for report in self.reports), 40)
