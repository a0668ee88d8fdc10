"""An app that writes to the source until that refuses, and then to the target. Arguments: SOURCE PASSWORD TARGET."""

import contextlib
import json
import sys
import time

import psycopg

INSERT = "INSERT INTO writes DEFAULT VALUES RETURNING id"
acknowledged, last, gap, moved = [], time.monotonic(), 0, 0
source = psycopg.connect(sys.argv[1], password=sys.argv[2], autocommit=True)
while moved < 20:
    time.sleep(0.02)
    with contextlib.suppress(psycopg.Error):
        try:
            acknowledged += source.execute(INSERT).fetchone()
        except psycopg.errors.ReadOnlySqlTransaction:
            with psycopg.connect(sys.argv[3], autocommit=True) as target:
                acknowledged += target.execute(INSERT).fetchone()
                moved += 1
        gap, last = max(gap, time.monotonic() - last), time.monotonic()
stored = {id_ for (id_,) in psycopg.connect(sys.argv[3]).execute("SELECT id FROM writes")}
print(json.dumps({"acked": len(acknowledged), "lost": len(acknowledged) - len(stored & set(acknowledged)), "max_gap_ms": int(gap * 1000)}))
