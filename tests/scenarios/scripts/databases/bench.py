"""Each function returns pairs of Muster's result and the plain one."""

import re
import time

import lab
import source as sources
from imports import step
from lab import run, superuser


def copy(rounds=2):
    """With one job, as a pipe has. Both run in the primary's container, and end with ANALYZE."""
    def timed(action):
        superuser("db", "CHECKPOINT")
        lab.settle()
        began = time.monotonic()
        action()
        return time.monotonic() - began

    pipe = 'read -r PGPASSWORD; export PGPASSWORD; pg_dump -Fc -Z0 "$0" | pg_restore -Oxe -d plain; psql -c ANALYZE plain'
    pairs = []
    with sources.running("small") as source:
        source.sql(sources.GIGABYTE)
        for _ in range(rounds):
            ours = timed(lambda: step(f"start db --from {source.url} --jobs 1"))
            step("abort db")
            superuser("db", "CREATE DATABASE plain")
            pairs.append((ours, timed(lambda: run(lab.inside(lab.primary("db"), "sh", "-ec", pipe, source.url), f"{sources.PASSWORD}\n"))))
            superuser("db", "DROP DATABASE plain")
    return pairs


def statistics(rounds=40):
    """pgbench from an app, against two single members on its host, in alternating order."""
    single = {"kind": "postgres", "mode": "single", "backup": False, "place": {"hosts": ["h1"]}}
    with lab.services(counted=single, plain={**single, "query_statistics": False}) as specs:
        urls, pairs = [lab.url(name) for name in specs], []
        for url in urls:
            run(lab.client("pgbench", "-iq", "-s5", url))
        for number in range(rounds):
            outputs = {url: run(lab.client("pgbench", "-nS", "-c4", "-j2", "-T2", url)) for url in urls[::(-1) ** number]}
            pairs.append([float(re.findall(r"tps = ([\d.]+)", outputs[url])[0]) for url in urls])
    return pairs
