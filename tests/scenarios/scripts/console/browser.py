"""Starts `muster ui` and drives it in Chromium. With MUSTER_SCREENSHOTS set, `inspect` saves pictures in that directory."""

import json
import os
import shutil
import subprocess
import tempfile
import time
from contextlib import contextmanager
from pathlib import Path

from selenium import webdriver
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

FLAGS = [
    "--headless",
    "--no-proxy-server",
    "--no-first-run",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--hide-scrollbars",
    "--window-size=1200,900",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
]


def wait(what, attempt, seconds=120, pause=0.2):
    end = time.monotonic() + seconds
    while not (result := attempt()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(pause)
    return result


@contextmanager
def chromium():
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        options = webdriver.ChromeOptions()
        for flag in [*FLAGS, f"--user-data-dir={profile}", *(["--no-sandbox"] if os.geteuid() == 0 else [])]:
            options.add_argument(flag)
        options.ignore_local_proxy_environment_variables()
        with webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options) as driver:
            yield driver


@contextmanager
def console(muster, context):
    """Yields the console's first link."""
    environment = {**os.environ, "MUSTER_CONTEXT": str(context)}
    with subprocess.Popen([muster, "-o", "json", "ui"], stdout=subprocess.PIPE, env=environment) as process:
        try:
            yield json.loads(process.stdout.readline())["url"]
        finally:
            process.terminate()


@contextmanager
def console_on_a_desktop(muster, context):
    """Runs it in a terminal, and yields the file that it passes to xdg-open."""
    with tempfile.TemporaryDirectory() as home:
        opener, opened = Path(home, "xdg-open"), Path(home, "opened")
        opener.write_text('#!/bin/sh\nln -s "$1" "$HOME/opened"\n')
        opener.chmod(0o700)
        environment = {"HOME": home, "PATH": f"{home}:/bin", "DISPLAY": "none", "MUSTER_CONTEXT": str(context)}
        master, tty = os.openpty()
        with subprocess.Popen([muster, "ui"], stdin=tty, stdout=tty, stderr=tty, env=environment) as process:
            try:
                wait("xdg-open", opened.exists, seconds=20)
                yield opened.resolve()
            finally:
                process.terminate()
                os.close(master)
                os.close(tty)


class Page:
    def __init__(self, driver):
        self.driver = driver
        self.script = driver.execute_script

    def text(self, selector):
        return self.script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def shows(self, selector, text):
        try:
            wait(f"{text!r} in {selector}", lambda: text in self.text(selector))
        except AssertionError as error:
            raise AssertionError(self.text("body")) from error

    def go(self, path, selector, text):
        self.script("location.hash = arguments[0]", path)
        self.shows(selector, text)

    def button(self, label):
        return self.driver.find_element(By.XPATH, f"//button[normalize-space() = '{label}']")

    def press(self, label):
        """Reaches a control with the Tab key alone, and presses Enter."""
        for _ in range(60):
            if self.script("return document.activeElement.innerText.split('\\n')[0]") == label:
                return self.type(Keys.ENTER)
            self.type(Keys.TAB)
        raise AssertionError(f"the keyboard does not reach {label!r}")

    def type(self, keys):
        webdriver.ActionChains(self.driver).send_keys(keys).perform()

    def resize(self, width, height):
        size = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", size)

    def inspect(self, name):
        """The page fits a desktop and a phone, and the browser has blocked nothing."""
        for scheme, width in (("light", 1200), ("dark", 375)):
            media = {"features": [{"name": "prefers-color-scheme", "value": scheme}]}
            self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", media)
            self.resize(width, 600)
            if directory := os.environ.get("MUSTER_SCREENSHOTS"):
                self.resize(width, min(1500, self.script("return document.documentElement.scrollHeight")))
                self.driver.save_screenshot(f"{directory}/{name}-{scheme}.png")
            assert self.script("return document.documentElement.scrollWidth") <= width, f"{name} is too wide"
        self.resize(1200, 900)
        errors = [entry for entry in self.driver.get_log("browser") if entry["source"] != "network"]
        assert not errors, errors
