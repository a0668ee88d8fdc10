"""`muster top` and the console find the slow statement and the blocker."""

import os
from contextlib import ExitStack

import lab
from browser import Page, chromium, console, wait
from lab import PSQL, background, client, muster, sql, view

MARKUP = "<img src=x> planted_query_text"


def postgres():
    url = lab.url("db")
    lab.run(client("pgbench", "-iq", url))
    sql(url, """CREATE TABLE stock AS SELECT 1 AS amount; CREATE TABLE ticks (at timestamptz NOT NULL) PARTITION BY RANGE (at);
                SELECT partman.create_parent('public.ticks', 'at', '1 day'); CALL partman.run_maintenance_proc();
                SELECT cron.schedule('tick', '2 seconds', 'INSERT INTO ticks VALUES (now())'), cron.schedule('broken', '2 seconds', 'SELECT 1 / 0')""")
    wait("the failed job", lambda: "pg_cron job broken failed" in str(view("status db", code=None)), 60)
    sql(url, "SELECT cron.unschedule('broken')")
    muster("operator add reader --role viewer --out reader.json")
    muster("--context reader.json top db --queries", code=1, says="may not call")
    for round_ in ("before", "after"):
        try:
            with background(client("pgbench", "-n", "-c2", "-R30", "-T600", url)):
                investigate("db", client(*PSQL, url), f'SELECT pg_sleep(600) AS "{MARKUP}";', "pgbench_", f"queries-{round_}")
        finally:
            lab.stop_clients()
        if round_ == "before":
            muster("service switchover db")
            lab.settle()
    assert int(sql(url, "SELECT count(*) FROM ticks WHERE at > now() - '10s'::interval")), "pg_cron has not followed the primary"
    lab.assert_unrecorded("planted_query_text")


def mariadb():
    with lab.services(rows={"kind": "mariadb", "backup": False}):
        command = lab.mariadb("rows")
        lab.run(command, "CREATE TABLE stock (id int PRIMARY KEY, amount int); INSERT INTO stock VALUES (1, 1)")
        with background(command, "SELECT SLEEP(0.3) AS brief;\n" * 400):
            wait("a digest", lambda: any(it["calls"] > 1 and "brief" in it["query"] for it in view("top rows --queries")["statements"]), 20)
        investigate("rows", command, f"SELECT SLEEP(600) AS `{MARKUP}`;", "", "queries-mariadb")
        with background(command, "BEGIN; SELECT * FROM stock;") as reader:
            reader.stdout.readline()
            with background(command, "LOCK TABLES stock WRITE;"):
                wait("a metadata lock", lambda: view("top rows --locks")["sessions"][0]["blocks"] == 1, 20)


def investigate(service, command, slow, ordinary, picture):
    def sessions():
        return view(f"top {service} --locks")["sessions"]

    with ExitStack() as stack:
        stack.enter_context(background(command, "BEGIN; UPDATE stock SET amount = 2; SELECT 1;")).stdout.readline()
        page = Page(stack.enter_context(chromium()))
        page.driver.get(stack.enter_context(console(lab.MUSTER[0], os.environ["MUSTER_CONTEXT"])))
        page.shows("main", service)
        # A statement that waits for a lock takes as much time as one slow session.
        waiter, *_ = (stack.enter_context(background(command, text)) for text in ("UPDATE stock SET amount = 3; SELECT 'done';", slow, slow))
        wait("all sessions", lambda: sum(MARKUP in it["query"] or bool(it["blocked_by"]) for it in sessions()) >= 3, 20)
        found = view(f"top {service} --queries")
        blocker = found["sessions"][0]
        assert found["statistics"] and MARKUP in found["statements"][0]["query"] and any(ordinary in it["query"] for it in found["statements"]), found
        assert (blocker["blocks"], blocker["state"]) == (1, "idle in transaction"), found
        lab.note(muster(f"top {service} --queries --locks", says=f"the oldest is that of {blocker['id']}"))
        page.go(f"/services/{service}", "#queries tbody tr", MARKUP)
        page.shows("#locks tbody tr", blocker["id"])
        page.inspect(picture)
        muster(f"top {service} --cancel {blocker['id']}", code=3, says="idle")
        muster(f"top {service} --terminate {blocker['number']}-00000", code=3, says="has ended")
        page.script("document.querySelector('#locks button').click()")
        page.shows("dialog[open]", "--terminate")
        page.press(f"Terminate session {blocker['id']}")
        assert waiter.stdout.readline() == "done\n"
        for session in sessions():
            if MARKUP in session["query"]:
                muster(f"top {service} --cancel {session['id']}")
        wait("the cancellations", lambda: not any(MARKUP in it["query"] for it in sessions()), 10)
        muster("audit", says=f"terminate session {blocker['id']}")
