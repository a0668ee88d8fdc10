"""Keeps the status of scheduled events during a replay: replication sets each one that it creates or alters to SLAVESIDE_DISABLED."""
import re

from .client import Client

REPLICATED = "SLAVESIDE_DISABLED"
_KEY = "CONCAT(HEX(db), '.', HEX(name))"
# Quoted text, and comments other than executable ones.
_QUOTED_OR_COMMENT = re.compile(rb"""('(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|`[^`]*`)|/\*(?!M?!).*?\*/|(?:#|--\s)[^\n]*""", re.DOTALL)
_DEFINITION = re.compile(rb"\b(CREATE|ALTER|DROP)\b.*?\bEVENT\s+(?:IF\s+NOT\s+EXISTS\s+)?\S+(.*?)(?:\bDO\b|$)", re.DOTALL)


def status_after(statement: bytes) -> str | None:
    """The status that a statement gives to an event; empty if it keeps the status, and None if it is not about an event."""
    if b"EVENT" not in (upper := statement.upper()):
        return None
    found = _DEFINITION.search(_QUOTED_OR_COMMENT.sub(lambda match: b" ? " if match[1] else b" ", upper))
    if not found:
        return None
    if disable := re.search(rb"\bDISABLE\b(\s+ON\b)?", found[2]):
        return REPLICATED if disable[1] else "DISABLED"
    return "ENABLED" if found[1] == b"CREATE" or re.search(rb"\bENABLE\b", found[2]) else ""


def statuses(client: Client) -> dict[str, str]:
    return {key: status for key, status in client.rows(f"SELECT {_KEY}, status FROM mysql.event")}


def correct(client: Client, before: dict[str, str], wanted: str) -> None:
    """Called after each statement about an event, with its `status_after`."""
    after = statuses(client)
    before_rename = next((status for key, status in before.items() if key not in after), REPLICATED)
    for key, status in after.items():
        if status == REPLICATED != before.get(key):
            client.rows(f"UPDATE mysql.event SET status='{wanted or before.get(key, before_rename)}' WHERE {_KEY}='{key}'")
