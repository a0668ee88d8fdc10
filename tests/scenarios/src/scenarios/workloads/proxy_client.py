"""Keeps named sessions open and runs statements in them, as standard input says.

Each line is a JSON array. ["open", NAME, KIND, HOST] and ["send", NAME, STATEMENT] start in the background, one after the
other for each session. ["wait", NAME] prints the result of the last one: {"ok": TEXT} or {"error": TEXT}.
HOST is the name of a service that the app uses, and may end in "-read".
"""

import importlib
import json
import resource
import socket
import sys
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

Run = Callable[[str], Any]
load = importlib.import_module


def part(host: str, name: str) -> str:
    return Path("/muster", host.removesuffix("-read"), name).read_text().strip()


def sql(kind: str, host: str) -> Run:
    login = {"host": host, "user": part(host, "user"), "password": part(host, "password"), "autocommit": True}
    if kind == "postgres":
        cursor = load("psycopg").connect(dbname=part(host, "database"), **login).cursor()
    else:
        cursor = load("pymysql").connect(database=part(host, "database"), **login).cursor()

    def run(statement: str) -> Any:
        cursor.execute(statement)
        return cursor.fetchone()[0] if cursor.description else ""

    return run


def redis(host: str) -> Run:
    """Without a library, which would reconnect. `crowd N ADDRESS` opens N more connections to one proxy."""

    def connect(address: str) -> Run:
        stream = socket.create_connection((address, 6379), 40).makefile("rwb", buffering=0)

        def run(command: str) -> str:
            stream.write(command.encode() + b"\r\n")
            answer = stream.read(4096) or b"-closed"
            if answer.startswith(b"-"):
                raise ConnectionError(answer)
            return answer.decode().strip()

        run(f"AUTH {part(host, 'user')} {part(host, 'password')}")
        return run

    first = connect(host)

    def run(command: str) -> Any:
        if not command.startswith("crowd "):
            return first(command)
        _, count, address = command.split()
        return len([connect(address) for _ in range(int(count))])

    return run


def s3(host: str) -> Run:
    """`put` stores an object. `get N SECONDS` downloads it N times at once, each with a pause after the first byte."""
    keys = {"aws_access_key_id": part(host, "access-key"), "aws_secret_access_key": part(host, "secret-key")}
    config = load("botocore.config").Config(signature_version="s3v4")
    client = load("boto3").client("s3", endpoint_url=f"http://{host}:9000", region_name="us-east-1", config=config, **keys)
    place, size = {"Bucket": part(host, "bucket"), "Key": "large"}, 48 << 20

    def download(url: str, pause: float) -> bool:
        with urllib.request.urlopen(url, timeout=60) as answer:
            length = len(answer.read(1))
            time.sleep(pause)
            while chunk := answer.read(1 << 20):
                length += len(chunk)
        return length == size

    def run(command: str) -> Any:
        if command == "put":
            return client.put_object(Body=bytes(size), **place)["ResponseMetadata"]["HTTPStatusCode"]
        _, count, pause = command.split()
        url = client.generate_presigned_url("get_object", place)
        with ThreadPoolExecutor(int(count)) as pool:
            return sum(pool.map(download, [url] * int(count), [float(pause)] * int(count)))

    return run


class Session:
    def __init__(self, kind: str, host: str) -> None:
        self.thread = ThreadPoolExecutor(1)
        self.opened = self.thread.submit(lambda: {"redis": redis, "s3": s3}.get(kind, lambda at: sql(kind, at))(host))
        self.last: Future[Any] = self.opened

    def send(self, statement: str) -> None:
        self.last = self.thread.submit(lambda: self.opened.result()(statement))


def main() -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    sessions: dict[str, Session] = {}
    for verb, name, *rest in map(json.loads, sys.stdin):
        if verb == "open":
            sessions[name] = Session(*rest)
        elif verb == "send":
            sessions[name].send(*rest)
        else:
            error = sessions[name].last.exception(timeout=90)
            print(json.dumps({"error": repr(error)} if error else {"ok": str(sessions[name].last.result())}), flush=True)


if __name__ == "__main__":
    main()
