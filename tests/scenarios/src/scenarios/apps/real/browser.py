"""Logs in to Miniflux in Chromium, adds a category, and prints the page of categories.

Usage: browser.py GATEWAY_ADDRESS ROOT_CERTIFICATE URL CATEGORY SCREENSHOT, with the password on standard input.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from selenium import webdriver
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.support import expected_conditions
from selenium.webdriver.support.ui import WebDriverWait


def trust(home, certificate):
    """Makes Chromium trust this root, so that it verifies the gateway's certificate."""
    store = Path(home, ".pki/nssdb")
    store.mkdir(parents=True)
    certutil = ["certutil", "-d", f"sql:{store}"]
    subprocess.run([*certutil, "-N", "--empty-password"], check=True)
    subprocess.run([*certutil, "-A", "-t", "C,,", "-n", "test", "-i", certificate], check=True)


def start(home, gateway):
    options = webdriver.ChromeOptions()
    for flag in (
        "--headless",
        "--no-sandbox",
        "--no-proxy-server",
        "--no-first-run",
        "--disable-gpu",
        "--disable-quic",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        f"--user-data-dir={home}/profile",
        f"--host-resolver-rules=MAP *.example.test {gateway}, MAP * ~NOTFOUND, EXCLUDE localhost",
    ):
        options.add_argument(flag)
    options.ignore_local_proxy_environment_variables()
    return webdriver.Chrome(service=Service("/usr/bin/chromedriver", env={**os.environ, "HOME": home}), options=options)


def submit(browser, fields, next_page):
    for name, text in fields.items():
        field = browser.find_element(By.NAME, name)
        field.send_keys(text)
    field.find_element(By.XPATH, "ancestor::form//button[@type='submit']").click()
    WebDriverWait(browser, 60).until(expected_conditions.url_contains(next_page))


def show(gateway, certificate, *urls):
    """Prints the text of these pages, and saves a picture of the last."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        trust(home, certificate)
        with start(home, gateway) as browser:
            for url in urls:
                browser.get(url)
                print(browser.find_element(By.TAG_NAME, "body").text)
            browser.save_screenshot("page.png")


def main():
    gateway, certificate, url, category, screenshot = sys.argv[1:]
    password = sys.stdin.read().strip()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        trust(home, certificate)
        with start(home, gateway) as browser:
            browser.get(url)
            submit(browser, {"username": "admin", "password": password}, "/unread")
            browser.get(f"{url}/category/create")
            submit(browser, {"title": category}, "/categories")
            browser.save_screenshot(screenshot)
            print(browser.find_element(By.TAG_NAME, "body").text)


if __name__ == "__main__":
    main()
