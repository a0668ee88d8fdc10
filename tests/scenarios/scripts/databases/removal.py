"""`muster service remove` completes the backups."""

import lab
from lab import muster, sql, view

ORDERS = {"kind": "postgres", "mode": "single"}


def newest_rows():
    with lab.services(orders=ORDERS):
        muster("backup run orders")
        lineage = view("backup show orders")["last"]["lineage"]
        sql(lab.url("orders"), "CREATE TABLE newest AS SELECT generate_series(1, 44)")
    with lab.services(orders=ORDERS):
        muster(f"restore orders --lineage {lineage}")
        assert sql(lab.url("orders"), "SELECT count(*) FROM newest") == "44"
