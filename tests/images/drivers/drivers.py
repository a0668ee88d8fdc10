"""Writes to a service with all drivers of its kind at once, and checks the acknowledged writes.

    drivers.py run KIND      start one process for each driver
    drivers.py report KIND   print each driver's results as JSON

Drivers get only the parts of the connection, from the environment: no timeout, retry or second address. After an error
they connect again. For each acknowledged write they print its number, whether TLS was in use, and the time in ms.
"""

import asyncio
import importlib
import itertools
import json
import os
import ssl
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

ENV = os.environ
ACKS = Path("/tmp/acks")
PYTHON = [sys.executable, __file__, "write"]
NODE = ["node", "/drivers/drivers.js"]
JARS = "/drivers:/usr/share/java/postgresql.jar:/usr/share/java/mariadb-java-client.jar"
JAVA = ["java", "-Xmx48m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", JARS, "Jdbc"]
DRIVERS = {
    "postgres": {
        "psycopg": PYTHON,
        "asyncpg": PYTHON,
        "sqlalchemy": PYTHON,
        "node-postgres": NODE,
        "lib-pq": ["/drivers/libpq"],
        "jdbc": JAVA,
    },
    "mariadb": {"pymysql-tls": PYTHON, "mysql2": NODE, "mysql2-tls": NODE, "jdbc-tls": JAVA},
    "redis": {"redis-py": PYTHON, "redis-py-tls": PYTHON, "ioredis": NODE, "ioredis-tls": NODE},
    "s3": {"boto3": PYTHON, "boto3-tls": PYTHON},
}
TABLE = "CREATE TABLE IF NOT EXISTS writes (driver varchar(40), number int, PRIMARY KEY (driver, number))"
INSERT = "INSERT INTO writes VALUES ({}, {}) RETURNING (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid())"

# Writes a number, and returns whether the connection uses TLS.
Write = Callable[[int], bool]
load = importlib.import_module


def sql_client(kind: str) -> Any:
    if kind == "postgres":
        return load("psycopg").connect(ENV["URL"], autocommit=True)
    return load("pymysql").connect(
        host=ENV["HOST"],
        port=int(ENV["PORT"]),
        user=ENV["USER"],
        password=ENV["PASSWORD"],
        database=ENV["DATABASE"],
        ssl_ca=ENV["CA"],
        ssl_verify_cert=True,
        ssl_verify_identity=True,
        autocommit=True,
    )


def s3_client(endpoint: str) -> Any:
    return load("boto3").client(
        "s3",
        endpoint_url=endpoint,
        aws_access_key_id=ENV["ACCESS_KEY"],
        aws_secret_access_key=ENV["SECRET_KEY"],
        region_name=ENV["REGION"],
        verify=ENV["CA"],
    )


def psycopg(name: str) -> Write:
    db = sql_client("postgres")
    return lambda number: bool(db.execute(INSERT.format("%s", "%s"), (name, number)).fetchone()[0])


def asyncpg(name: str) -> Write:
    run = asyncio.get_event_loop().run_until_complete
    db = run(load("asyncpg").connect(ENV["URL"]))
    return lambda number: bool(run(db.fetchval(INSERT.format("$1", "$2"), name, number)))


def sqlalchemy(name: str) -> Write:
    module = load("sqlalchemy")
    engine, insert = module.create_engine(ENV["URL"]), module.text(INSERT.format(":name", ":number"))

    def write(number: int) -> bool:
        with engine.begin() as db:
            return bool(db.execute(insert, {"name": name, "number": number}).scalar())

    return write


def pymysql(name: str) -> Write:
    cursor = sql_client("mariadb").cursor()
    cursor.execute("SHOW SESSION STATUS LIKE 'Ssl_version'")
    tls = str(cursor.fetchone()[1]).startswith("TLS")

    def write(number: int) -> bool:
        cursor.execute("INSERT INTO writes VALUES (%s, %s)", (name, number))
        return tls

    return write


def redis_py(name: str) -> Write:
    db = load("redis").Redis.from_url(ENV["TLS_URL" if name.endswith("-tls") else "URL"]).client()

    def write(number: int) -> bool:
        db.sadd(name, number)
        return isinstance(db.connection._sock, ssl.SSLSocket)

    return write


def boto3(name: str) -> Write:
    client = s3_client(ENV["TLS_ENDPOINT" if name.endswith("-tls") else "ENDPOINT"])

    def write(number: int) -> bool:
        client.put_object(Bucket=ENV["BUCKET"], Key=f"{name}/{number}", Body=b"x")
        return str(client.meta.endpoint_url).startswith("https:")

    return write


def write_forever(name: str) -> None:
    connectors = {f.__name__: f for f in (psycopg, asyncpg, sqlalchemy, pymysql, redis_py, boto3)}
    connect = connectors[name.removesuffix("-tls").replace("-", "_")]
    write = None
    for number in itertools.count(1):
        try:
            write = write or connect(name)
            tls = write(number)
            print(number, str(tls).lower(), time.time_ns() // 10**6, flush=True)
        except Exception as error:  # noqa: BLE001 - every driver has its own exceptions
            print(name, repr(error), file=sys.stderr, flush=True)
            write = None
        time.sleep(0.2)


def stored(kind: str, name: str) -> set[int]:
    if kind == "redis":
        return {int(number) for number in load("redis").Redis.from_url(ENV["URL"]).smembers(name)}
    if kind == "s3":
        pages = s3_client(ENV["ENDPOINT"]).get_paginator("list_objects_v2")
        keys = pages.paginate(Bucket=ENV["BUCKET"], Prefix=f"{name}/").search("Contents[].Key")
        return {int(key.split("/")[1]) for key in keys if key}
    with sql_client(kind) as db:
        cursor = db.cursor()
        cursor.execute("SELECT number FROM writes WHERE driver = %s", (name,))
        return {row[0] for row in cursor.fetchall()}


def report(kind: str) -> None:
    results = {}
    for name in DRIVERS[kind]:
        # The last line may be incomplete.
        acks = [line.split() for line in (ACKS / name).read_text().split("\n")[:-1]]
        times = [int(ack[2]) for ack in acks]
        results[name] = {
            "acknowledged": len(acks),
            "over_tls": sum(ack[1] == "true" for ack in acks),
            "lost": len({int(ack[0]) for ack in acks} - stored(kind, name)),
            "longest_gap_ms": max((b - a for a, b in itertools.pairwise(times)), default=0),
        }
    print(json.dumps(results))


def run(kind: str) -> None:
    if kind in ("postgres", "mariadb"):
        sql_client(kind).cursor().execute(TABLE)
    ACKS.mkdir(exist_ok=True)
    for name, command in DRIVERS[kind].items():
        trust = {"NODE_EXTRA_CA_CERTS": ENV["CA"]} if name == "ioredis-tls" else {}
        with (ACKS / name).open("w") as acks:
            subprocess.Popen([*command, name], stdout=acks, env={**ENV, **trust})
    os.wait()
    sys.exit("a driver exited")


if __name__ == "__main__":
    {"run": run, "report": report, "write": write_forever}[sys.argv[1]](sys.argv[2])
