"""`muster service remove` completes the backups."""

import lab
from lab import muster, sql, view

ORDERS = {"kind": "postgres", "mode": "single"}


def newest_rows():
    with lab.services(orders=ORDERS):
        lineage = view("backup run orders")["backups"][0]["backup"]["lineage"]
        sql(lab.url("orders"), "CREATE TABLE newest AS SELECT generate_series(1, 44)")
    with lab.services(orders=ORDERS):
        muster(f"restore orders --lineage {lineage}")
        assert sql(lab.url("orders"), "SELECT count(*) FROM newest") == "44"
