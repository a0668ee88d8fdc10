"""Measures the console of a large platform, prints JSON, and exits with the number of missed targets.

Usage: bench.py MUSTER CONTEXT MEMBERS COORDINATOR_PID...
"""

import json
import statistics
import sys
import time
from pathlib import Path

from browser import Page, chromium, console, wait

MUSTER, CONTEXT, MEMBERS, *PIDS = sys.argv[1:]
SECONDS = 30
# One status call more or less in the interval is 2.5 %.
TABS_RATIO_MAX = 1.05
PAINTED = """
const [members, done] = arguments;
const check = () => requestAnimationFrame(document.querySelectorAll('#matrix .member').length < members
  ? check : () => setTimeout(() => done(performance.now() / 1000)));
check();
"""
POLLS = "return performance.getEntriesByType('resource').length"


def counters():
    """The coordinators' CPU time in hundredths of a second, and the bytes that they have written."""
    ticks = sum(int(n) for pid in PIDS for n in Path(f"/proc/{pid}/stat").read_text().split(") ")[1].split()[11:13])
    return ticks, sum(int(Path(f"/proc/{pid}/io").read_text().split()[3]) for pid in PIDS)


def cost():
    before = counters()
    time.sleep(SECONDS)
    ticks, written = (after - earlier for after, earlier in zip(counters(), before))
    return {"percent_of_a_core": round(ticks / SECONDS, 1), "sent_kib_s": round(written / 1024 / SECONDS)}


def load(driver, link):
    driver.get(link)
    return round(driver.execute_async_script(PAINTED, int(MEMBERS)), 3)


def main():
    results = {"members": int(MEMBERS), "no_tab": cost(), "render_s": []}
    with chromium() as driver:
        for _ in range(5):
            with console(MUSTER, CONTEXT) as link:
                results["render_s"].append(load(driver, link))
        with console(MUSTER, CONTEXT) as link:
            load(driver, link)
            Page(driver).inspect("large")
            results["one_tab"] = cost()
            # Windows, because a hidden tab does not poll at all.
            for _ in range(9):
                driver.switch_to.new_window("window")
                load(driver, link.split("#")[0])
            results["ten_tabs"] = cost()
            for window in driver.window_handles:
                driver.switch_to.window(window)
                wait("each window has polled", lambda: driver.execute_script(POLLS) > SECONDS, seconds=0)
    print(json.dumps(results))
    ratio = results["ten_tabs"]["sent_kib_s"] / results["one_tab"]["sent_kib_s"]
    sys.exit((statistics.median(results["render_s"]) > 1) + (ratio > TABS_RATIO_MAX))


if __name__ == "__main__":
    main()
