"""`muster import postgres`."""

import json

import lab
import source as sources
from browser import wait
from lab import background, muster, run, sql, view
from source import PASSWORD


def step(line, **options):
    return muster(f"import postgres {line}", stdin=PASSWORD, **options)


def staging_size():
    return int(lab.superuser("db", "SELECT coalesce(sum(pg_database_size(oid)), 0) FROM pg_database WHERE datname ~ 'muster_import'"))


def writer(source, password, database):
    return background(lab.client("python", "-c", (lab.HERE / "writer.py").read_text(), source, password, lab.url("db", database)))


def result(process):
    writes = json.loads(process.communicate(timeout=60)[0])
    assert writes["lost"] == 0 and writes["acked"] > 40 and writes["max_gap_ms"] <= 10_000, writes
    return writes


def is_reported_as_stopped():
    return "has stopped, and its source is retaining WAL" in muster("status")


def refusals():
    """Each leaves the source writable."""
    with sources.running("small") as source:
        def refused(says):
            step("finish db", code=1, says=says)
            source.sql("INSERT INTO writes DEFAULT VALUES")

        host, port = source.url.split("@")[1].split("/")[0].split(":")
        run(lab.inside(lab.members("db-proxy")[0], "timeout", "2", "bash", "-c", f": </dev/tcp/{host}/{port}"), code=124)
        source.sql("CREATE TABLE keyless (id int)")
        lab.note(step(f"start db --from {source.url}", code=3, says="public.keyless"))
        source.sql("ALTER TABLE keyless REPLICA IDENTITY FULL")
        step(f"check db --from {source.url}", says="unlogged tables")
        muster(f"import postgres check db --from {source.url}", stdin="wrong", code=1, says="password authentication failed")
        assert not source.slots()
        step(f"start db --from {source.url}", says="is copied")
        name = view("import postgres status db")["name"]
        timeouts = [sql(view("conn db --ca /muster/ca.pem")[part][0], "SHOW wal_receiver_timeout") for part in ("write", "read")]
        assert timeouts[1] == "5s", timeouts
        worker = lab.superuser("db", "SELECT pid FROM pg_stat_subscription")
        # A source that decodes a large transaction is silent for as long.
        source.pause_sender(8)
        assert lab.superuser("db", "SELECT pid FROM pg_stat_subscription") == worker, "replication timed out"
        muster("service remove db --destroy-data", code=3, says=f"holds the slot {name}")
        sql(lab.url("db", "small"), "CREATE TABLE early ()")
        refused("no longer empty")
        sql(lab.url("db", "small"), "DROP TABLE early")
        lab.superuser("db", f"\\c {name}\nINSERT INTO keyless VALUES (1)")
        refused("public.keyless differ")
        lab.superuser("db", f"\\c {name}\nDELETE FROM keyless; ALTER TABLE keyless ADD CONSTRAINT in_the_way CHECK (id <> 7)")
        source.sql("INSERT INTO keyless VALUES (7)")
        step("status db", code=1, says='violates check constraint "in_the_way"')
        lab.superuser("db", f"\\c {name}\nALTER TABLE keyless DROP CONSTRAINT in_the_way")
        with background([*source.psql, "small", "owner"], "BEGIN; INSERT INTO keyless VALUES (2) RETURNING id;") as open_transaction:
            open_transaction.stdout.readline()
            refused("long transaction")
        source.sql("SELECT lo_put(object, 0, 'L') FROM cache")
        refused("large objects have changed")
        assert not is_reported_as_stopped()
        source.sql("ALTER TABLE writes ADD note text")
        refused("public.writes")
        wait("a warning", is_reported_as_stopped, 60, 1)
        for _ in range(2):
            step("abort db")
        step("finish db", code=1, says="no such import")
        assert PASSWORD not in lab.superuser("db", "TABLE muster.imports")
        assert not source.slots() and not staging_size() and not source.sql(f"SELECT to_regnamespace('{name}')")
        wait("the end of the warning", lambda: not is_reported_as_stopped(), 60, 1)


def under_writes():
    """The command is killed during the copy, the primary's host loses power, and the primary changes again during replication."""
    slots = {member["host"]: member["slot"]["index"] for member in lab.members("db")}
    if lab.primary("db")["host"] == "h1":
        muster(f"service switchover db --to {slots['h2']}")
    with sources.running("shop") as source:
        source.sql(sources.GIGABYTE)
        sql(lab.url("db"), "CREATE TABLE beats AS SELECT now(); SELECT cron.schedule('beat', '2 seconds', 'INSERT INTO beats VALUES (now())')")
        lab.settle()
        start, host = ["env", f"PGPASSWORD={PASSWORD}", *lab.MUSTER, "import", "postgres", "start", "db", "--from", source.url], lab.primary("db")["host"]
        with writer(source.url, PASSWORD, "shop") as app:
            with background(start):
                wait("the copy", lambda: staging_size() > 50e6)
            with background(start) as command:
                wait("the copy", lambda: staging_size() > 250e6)
                assert "planted" not in run(lab.inside(lab.primary("db"), "sh", "-c", "cat /proc/[0-9]*/cmdline"), code=None)
                assert view("import postgres status db")["phase"] == "copying"
                run([f"{lab.BIN}/testbed", "kill", host])
                try:
                    wait("a new primary", lambda: (new := lab.primary("db")) and new["host"] != host, 60, 1)
                finally:
                    run([f"{lab.BIN}/testbed", "start", host])
                lab.note(command.communicate(timeout=900)[0])
                assert command.returncode == 0
            assert "sync_standby" in [member["role"] for member in lab.members("db")], "the copy has outrun the replicas"
            assert sql(lab.url("db"), "SELECT max(now) > now() - '10s'::interval FROM beats") == "t", "pg_cron has not survived the failover"
            lab.settle()
            pauses = sql(lab.url("db"), "SELECT extract(epoch FROM now - lag(now) OVER (ORDER BY now)) FROM beats ORDER BY 1 DESC NULLS LAST LIMIT 1")
            assert float(pauses) < 45, f"the target's own writes paused for {pauses} s"
            muster("service switchover db")
            lab.settle()
            with background([*lab.MUSTER, "import", "postgres", "finish", "db"]) as command:
                assert "comparing" in command.stdout.readline()
            lab.note(step("finish db", says="matched"))
            writes = result(app)
        step("finish db --database shop", says="empty after a failover or switchover: public.cache")
        step("abort db --database shop", code=1, says="has taken over")
        assert not source.slots() and "planted" not in muster("logs db --tail 5000").replace("planted_query_text", "")
        source.sql("DELETE FROM part", code=3, says="has moved")
    kept = sql(lab.url("db", "shop"), "SELECT count(*) FROM bulk; TABLE names; "
                                      "SELECT encode(lo_get(min(oid)), 'escape') FROM pg_largeobject_metadata; ALTER TABLE part OWNER TO app")
    assert kept == "1900000\nZoë\nlarge", kept
    lab.assert_unrecorded("pass:word")
    return {**writes, "target_gap_ms": int(float(pauses) * 1000)}


def between_services():
    """A major upgrade."""
    old = {"kind": "postgres", "version": 15, "members": 2, "backup": False, "parameters": {"wal_level": "logical"}, "users": [{"name": "app", "replication": True}]}
    with lab.services(old=old):
        sql(lab.url("old"), sources.SCHEMA)
        with writer(lab.url("old"), muster("conn old --part password"), "upgraded") as app:
            step("start db --from old --database upgraded")
            step("finish db")
            assert sql(lab.url("db", "upgraded"), "SELECT encode(lo_get(object), 'escape') FROM cache") == "large"
            return result(app)
