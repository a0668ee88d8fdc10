"""The steps of the scenario `console`. Prints its measurements as JSON.

Usage: scenario.py BIN_DIR CONTEXT SPEC RECEIVER_ADDRESS
"""

import json
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import jsonschema
from browser import Page, chromium, console, console_on_a_desktop, wait
from load import load
from selenium.webdriver.common.keys import Keys

BIN, CONTEXT, SPEC, ADDRESS = sys.argv[1:]
MUSTER = f"{BIN}/muster"
SCHEMA = Path(__file__).resolve().parents[4] / "docs/api.schema.json"
messages = []
outputs = {}


class Receiver(BaseHTTPRequestHandler):
    def do_POST(self):
        message = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        messages.append({**message, "arrived": time.monotonic()})
        print(message["text"], file=sys.stderr)
        self.send_response(204)
        self.end_headers()


def muster(*words, code=0, stdin=""):
    command = [MUSTER, "--context", CONTEXT, "--yes", *words]
    ended = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    assert ended.returncode == code, ended
    return ended.stdout


def status():
    return json.loads(muster("-o", "json", "status"))


def power(verb, host):
    subprocess.run([f"{BIN}/testbed", verb, host], check=True, stdout=sys.stderr)


def members(name):
    return next(service for service in status()["services"] if service["name"] == name)["members"]


def primary(name="db"):
    return next((member["host"] for member in members(name) if member.get("primary")), None)


def settle():
    wait("no problem and no operation", lambda: not ((view := status()).get("problems") or view["operations"]), pause=1)


def record(name, *words):
    """Keeps a command's output, to be validated after the timed steps."""
    outputs[name] = json.loads(muster("-o", "json", *name.split("-"), *words))


def act(page, button, command, confirmation):
    page.press(button)
    page.shows("dialog[open]", command)
    page.inspect(f"dialog-{button.split()[0].lower()}")
    page.press(confirmation)
    page.shows("#state", "done")
    settle()


def the_link_is_opened_once(page):
    with console_on_a_desktop(MUSTER, CONTEXT) as launcher:
        assert launcher.stat().st_mode & 0o077 == 0
        link = launcher.read_text().split("url=")[1].split('"')[0]
        page.driver.get(launcher.as_uri())
        page.shows("#matrix", "primary")
        wait("the file's removal", lambda: not launcher.exists())
        page.go("/services/none", "h1", "Not found")
        page.inspect("not-found")
        page.script("localStorage.clear()")
        page.shows("h1", "Not signed in")
        page.driver.get(link)
        time.sleep(1)
        assert page.text("h1") == "Not signed in"
        page.inspect("signed-out")


def a_viewer_only_reads(page):
    with tempfile.TemporaryDirectory() as directory:
        muster("operator", "add", "vi", "--role", "viewer", "--out", f"{directory}/vi.json")
        with console(MUSTER, f"{directory}/vi.json") as link:
            page.driver.get(link)
            page.shows("#matrix", "primary")
            for service, label in (("db", "Switch over"), ("web", "Roll back")):
                page.go(f"/services/{service}", "h1", service)
                page.shows("#logs", "cannot read logs")
                assert not page.button(label).is_enabled()
                page.script("arguments[0].disabled = false; arguments[0].click()", page.button(label))
                page.shows("dialog[open]", "viewer")
                page.press("Close")
    page.shows("body", "Disconnected")
    page.inspect("disconnected")


def planned_changes_are_silent(page):
    page.go("/services/web", ".log", "<img src=x> two")
    assert page.script("return document.querySelector('main img') === null")
    page.inspect("app")
    with load(status()["entry_points"][0]["addresses"]) as results:
        act(page, "Roll back", "muster service rollback web --to", "Roll back web")
    assert len(results) > 20 and set(results) == {200}, results
    page.go("/services/web", ".log", "<img src=x> one")
    before = primary()
    page.go("/services/db", "#members", "KiB of WAL")
    page.inspect("database")
    act(page, "Switch over", "muster service switchover db", "Switch over db")
    assert primary() not in (before, None)
    muster("service", "restart", "db")
    settle()
    assert messages == []


def a_host_loses_power(page):
    view = status()
    leader = next(one["endpoint"] for one in view["coordinators"] if one["leader"]).split(":")[0]
    host = next(one["name"] for one in view["hosts"] if one["address"] == leader)
    if primary() != host:
        slot = next(member["slot"]["index"] for member in members("db") if member["host"] == host)
        muster("service", "switchover", "db", "--to", str(slot))
        settle()
    page.go("/", "h1", "No problems")
    page.press(host)
    page.shows("#matrix", "pauses for a failover")
    page.inspect("what-if")
    page.press(host)

    def when(is_down):
        return wait("the loss", lambda: is_down() and time.monotonic(), pause=0.1)

    with load([one for one in view["entry_points"][0]["addresses"] if one != leader]) as results:
        start = time.monotonic()
        power("kill", host)
        with ThreadPoolExecutor() as pool:
            in_status = pool.submit(when, lambda: any(one["liveness"] == "down" for one in status()["hosts"]))
            behind = when(lambda: "down" in page.text(f"#host-{host}")) - in_status.result()
        page.shows("#problems", "db failed over")
        page.inspect("failover")
        record("status")
        page.go("/hosts", "main", "Coordinators")
        page.inspect("hosts")
        wait("a notification", lambda: messages)
    assert set(results[-50:]) == {200}, results
    # Long enough for the loss of redundancy to be due as a message of its own.
    time.sleep(130)
    power("start", host)
    settle()
    wait("the recovery's notification", lambda: len(messages) > 1)
    ids = [[[problem["id"] for problem in message[key]] for key in ("started", "resolved")] for message in messages]
    assert ids == [[[f"host/{host}"], []], [[], [f"host/{host}"]]], ids
    return {"page_behind_status_s": behind, "notified_s": messages[0]["arrived"] - start}


def a_drill_is_watched(page):
    page.go("/recovery", "#backups", "passed")
    page.press("Run drill")
    page.shows("dialog[open]", "muster drill run kill-primary --service db")
    page.type("d" + Keys.ENTER)
    page.shows("dialog .error", "Type db")
    page.inspect("dialog-drill")
    page.type("b" + Keys.ENTER)
    page.shows("#state", "running")
    page.shows("main", "acknowledged writes lost")
    assert page.text("#outage .phases"), page.text("#outage")
    page.inspect("drill")
    for name, text in (("recovery", "RTO of recent runs"), ("operations", "switchover"), ("timeline", "audit ")):
        page.go(f"/{name}", "main", text)
        page.inspect(name)
    for command in (["top"], ["op-ls", "--all"], ["image-ls"], ["service-history", "web"], ["events"]):
        record(*command)
    wait("the failover's notification", lambda: any("db failed over" in message["text"] for message in messages[2:]))


def a_question_is_answered(page):
    cache = "  cache: { kind: redis, mode: replicated }\nnotify:"
    muster("apply", "-", stdin=Path(SPEC).read_text().replace("notify:", cache))
    host = primary("cache")
    power("kill", host)
    page.go("/operations", ".problem", "on cache is paused")
    page.inspect("question")
    wait("its notification", lambda: any("of cache) is paused" in message["text"] for message in messages))
    page.press("Continue")
    page.shows("dialog[open]", "Type cache")
    page.inspect("dialog-question")
    page.type("cache" + Keys.ENTER)
    page.shows("#state", "done")
    wait("another primary", lambda: primary("cache") not in (host, None), pause=1)
    power("start", host)
    settle()


def the_quorum_is_lost(page):
    hosts = status()["entry_points"][0]["hosts"]
    for host in hosts:
        power("kill", host)
    start = time.monotonic()
    shown = muster("status", code=6)
    took = time.monotonic() - start
    assert shown.startswith("NO QUORUM") and "postgres" in shown, shown
    page.go("/", "#stale", "No quorum")
    page.shows("#matrix", "in contact")
    age = page.text("#age")
    wait("a growing age", lambda: page.text("#age") not in (age, ""))
    page.inspect("no-quorum")
    print(muster("status", code=6), file=sys.stderr)
    with console(MUSTER, CONTEXT) as link:
        page.driver.get(link)
        page.shows("#matrix", "primary")
        page.go("/timeline", ".events", "db")
        page.go("/services/db", "#logs", "docker logs")
        assert not page.button("Switch over").is_enabled()
        page.inspect("stale-service")
        wait("a notification", lambda: any("has no quorum" in message["text"] for message in messages))
        for host in hosts:
            power("start", host)
        page.go("/", "h1", "No problems")
    return {"status_without_quorum_s": took}


def main():
    server = HTTPServer((ADDRESS, 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    muster("secret", "set", "team-url", stdin=f"http://{ADDRESS}:{server.server_port}/\n")
    muster("notify", "test")
    assert "Test" in messages.pop()["text"]
    muster("apply", "-", stdin=Path(SPEC).read_text().replace("RELEASE: one", "RELEASE: two"))
    samples = {}
    with chromium() as driver, console(MUSTER, CONTEXT) as link:
        page = Page(driver)
        the_link_is_opened_once(page)
        a_viewer_only_reads(page)
        driver.get(link)
        page.shows("#matrix", "primary")
        for step in (
            planned_changes_are_silent,
            a_host_loses_power,
            a_drill_is_watched,
            a_question_is_answered,
            the_quorum_is_lost,
        ):
            print(step.__name__, samples, file=sys.stderr)
            samples.update(step(page) or {})
    for name, output in outputs.items():
        jsonschema.validate(output, {**json.loads(SCHEMA.read_text()), "$ref": f"#/$defs/cli.{name}"})
    print(json.dumps(samples))


if __name__ == "__main__":
    main()
