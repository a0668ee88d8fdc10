"""What the engines share in masking a clone."""
from collections.abc import Iterable, Mapping

from .driver import warning
from .errors import Failure

TABLES_SHOWN = 10


def uncovered(mask: Mapping[str, str], databases: Iterable[str]) -> list[str]:
    """Warns of the databases that have no script. A script without a database is an error."""
    present = set(databases)
    if missing := sorted(mask.keys() - present):
        raise Failure("mask-failed", f"`mask` names the database {missing[0]}, which the backup does not have", f"use one of {', '.join(sorted(present))}")
    return warning("databases without a masking script", sorted(present - mask.keys())) if mask else []


def summary(database: str, rows: Mapping[str, int], others: Iterable[str]) -> str:
    """What a script has changed: `rows` by table, and `others` in words. A script that has changed nothing is an error."""
    changes = [f"{count} rows of {table}" for table, count in sorted(rows.items()) if count] + list(others)
    if not changes:
        raise Failure("mask-failed", f"the masking script of {database} changed nothing",
                      "check its conditions, comments, rollbacks and error handlers, and write it with `|`; remove it if the database needs no mask")
    more = f" and {len(changes) - TABLES_SHOWN} more" if len(changes) > TABLES_SHOWN else ""
    return f"masked and rewrote {database}: {', '.join(change[:100] for change in changes[:TABLES_SHOWN])}{more}"


def failure(database: str, error: Mapping[str, str]) -> Failure:
    """`error` has `line`, `state` and `message`. Only a message about syntax or names is shown, because others can quote a row."""
    detail = f" at line {error['line']} with SQLSTATE {error['state']}" if error else ""
    detail += f": {error['message'][:200]}" if error.get("state", "").startswith("42") else ""
    return Failure("mask-failed", f"the masking script of {database} failed{detail}", "correct `mask`, apply the spec, and refresh again")
