"""An app that reads its passwords once, and logs in five times a second. It records each attempt through a session that stays open."""

import base64
import hmac
import os
import socket
import sys
import time
from email.utils import formatdate
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import Request, urlopen

START_SECONDS = 4


def postgres(url, **login):
    import psycopg
    db = psycopg.connect(url, autocommit=True, **login)
    # Npgsql and poolers reset their connections like this.
    db.execute("DISCARD ALL")
    assert db.execute("SELECT current_user, current_setting('work_mem')").fetchone() == ("app", "5MB")
    return db


def libpq(host):
    return postgres(f"host={host}")


def mariadb(url):
    import pymysql
    url = urlsplit(url)
    return pymysql.connect(host=url.hostname, user=url.username, password=url.password, database="app", autocommit=True)


def redis(url):
    url = urlsplit(url)
    connection = socket.create_connection((url.hostname, url.port))
    connection.sendall(f"AUTH {url.username} {url.password}\r\n".encode())
    assert connection.recv(100) == b"+OK\r\n"
    return connection


def s3(url):
    url, date = urlsplit(url), formatdate(usegmt=True)
    signature = base64.b64encode(hmac.digest(url.password.encode(), f"GET\n\n\n{date}\n{url.path}".encode(), "sha1")).decode()
    return urlopen(Request(f"http://{url.hostname}:{url.port}{url.path}", headers={"Date": date, "Authorization": f"AWS {url.username}:{signature}"}))


def serve():
    logins = {name: lambda name=name: globals()[name.partition("_")[0]](os.environ[name]) for name in sys.argv[2:]}
    if "postgres" in logins:
        user, password = (Path(os.environ[name]).read_text() for name in ("USER_FILE", "PASSWORD_FILE"))
        logins["files"] = lambda: postgres("host=accounts dbname=app", user=user, password=password)
    time.sleep(START_SECONDS)
    record = logins[sys.argv[2]]().cursor()
    with socket.create_server(("", 8080), backlog=4096):
        while True:
            for name, login in logins.items():
                try:
                    login().close()
                    error = ""
                except Exception as failure:  # noqa: BLE001 - each driver has its own
                    error = repr(failure)
                record.execute("INSERT INTO logins VALUES (%s, %s)", (name, error))
            time.sleep(0.2)


if sys.argv[1] == "serve":
    serve()
else:
    globals()[sys.argv[1]](sys.argv[2])
