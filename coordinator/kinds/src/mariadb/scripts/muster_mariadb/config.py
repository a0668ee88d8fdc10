"""The rendered files. The agent rewrites them while the member runs."""
import json
from pathlib import Path
from typing import Any, NotRequired, TypedDict, cast

MEMBER = Path("/muster/member.json")
SECRETS = Path("/muster/secrets")
SERVER_OPTIONS = Path("/muster/mariadb.cnf")
TLS_OPTIONS = Path("/muster/tls.cnf")


class Config(TypedDict):
    name: str
    cluster: bool
    check_port: int
    peers: dict[str, str]  # addresses by name, including this member
    gcache_bytes: int
    gcache_grows: bool
    require_primary_key: bool
    read_only: bool
    events: bool
    users: list[str]
    databases: list[dict[str, str]]
    grants: list[dict[str, str]]
    monitor: NotRequired[dict[str, Any]]
    metrics: NotRequired[bool]


def load() -> Config:
    # During a rollback to `defaults: 1`, the file loses these keys before the container is replaced.
    absent = {"require_primary_key": False, "read_only": False, "events": False, "gcache_grows": False, "grants": []}
    return cast(Config, absent | json.loads(MEMBER.read_text()))
