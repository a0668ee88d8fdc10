"""A migration runs against a clone, from which it cannot reach production."""

import os
import select
import socket
from pathlib import Path

import lab
from browser import wait
from lab import muster, sql, view


def connections(server):
    count = 0
    while select.select([server], [], [], 0)[0]:
        server.accept()[0].close()
        count += 1
    return count


def migration():
    production = lab.url("db")
    sql(production, "CREATE TABLE orders AS SELECT 1 AS id; CREATE TABLE notes AS SELECT 1 AS id")
    muster("backup run db")
    before = [lab.members("web"), lab.primary("db")["running_since"]]
    with socket.create_server((os.environ["SOURCE_ADDRESS"], 0)) as outside:
        targets = [f"{lab.primary('db')['addresses']['dbnet']}/5432", "{}/{}".format(*outside.getsockname())]
        probes = [f"timeout 1 bash -c ': </dev/tcp/{target}'" for target in targets]
        lab.run(lab.client("sh", "-e"), "\n".join(probes))
        dblink = "SET statement_timeout = '2s'; SELECT dblink_connect('host={} port={} password=x')".format(*outside.getsockname())
        sql(production, dblink, code=3)
        assert connections(outside) == 2
        Path("migrate.sh").write_text(f"""if {' || '.join(probes)} || psql "$DATABASE_URL" -c "{dblink}"; then exit 9; fi
            psql "$DATABASE_URL" -c 'ALTER TABLE orders ADD total int; SELECT pg_sleep(3)'
            psql "$DATABASE_URL" -c "SELECT cron.schedule('0 0 1 1 *', 'SELECT 1')"
            psql "$(cat /muster/db/write)" -c 'CREATE INDEX ON notes (id); SELECT pg_sleep(1)'""")
        muster("operator add ci --role deployer --services web --out ci.json")
        (job,) = view("--context ci.json deploy --rehearse")["apps"]["web"]
        assert not connections(outside)
    orders, notes = job["locks"]
    assert orders["table"] == "public.orders" and 2_900 <= orders["reads_blocked_ms"] <= 3_500 < job["duration_ms"], job
    assert notes["reads_blocked_ms"] == 0 and notes["writes_blocked_ms"] >= 900, job
    Path("migrate.sh").write_text("""psql "$DATABASE_URL" -c 'LOCK notes; SELECT pg_sleep(0.5); SELECT total FROM orders'""")
    lab.note(muster("deploy --rehearse", code=1, says='column "total" does not exist'))
    wait("the removal of the clone", lambda: "rehearsal" not in muster("ps"), 60, 1)
    with lab.background([*lab.MUSTER, "deploy", "--rehearse"]):
        wait("another clone", lambda: "db-rehearsal" in muster("ps"), 60, 1)
    wait("its removal after the command is killed", lambda: "rehearsal" not in muster("ps"), 60, 1)
    assert sql(production, "TABLE orders") == "1" and before == [lab.members("web"), lab.primary("db")["running_since"]]
    return job
