"""What other members, the proxies and the coordinator rely on. A cluster can mix supervisors of all releases."""
from typing import NamedTuple, TypedDict

NIL_UUID = "00000000-0000-0000-0000-000000000000"
# Responses to a proxy: send new sessions; keep only the existing ones; close them.
OPEN, DRAINING, CLOSED = 200, 404, 503
# Consecutive failed checks after which a proxy closes its sessions: HAProxy's `fall`.
REFUSALS = 2

# All durations in this package are in seconds.
POLL_INTERVAL = 0.2
# Within this time, all proxies notice a new role.
PROXY_DELAY = 1.2
# After this time, a silent proxy counts as gone, and all proxies have left a silent writer.
SILENCE = 3.0
# The wait for open transactions, or for a change by the writer.
DRAIN_TIMEOUT = 8.0


class Position(NamedTuple):
    uuid: str
    seqno: int

    def __str__(self) -> str:
        return f"{self.uuid}:{self.seqno}"


NO_POSITION = Position(NIL_UUID, -1)


class Status(TypedDict, total=False):
    """The body of /status, apart from the keys of `pressure` and `maintenance`."""

    # A sample of the server, present while it responds.
    primary: bool  # in the primary component
    synced: bool
    donor: bool
    state: str
    uuid: str
    view: str
    size: int
    members: list[str]
    position: int
    queue: int
    cached_from: int
    paused: float
    reach_hours: float | None  # the downtime that the gcache covers
    bans: bool  # the eviction list is not empty
    clears_bans: bool  # the server runs without the wsrep-provider plugin
    writer: bool
    awaits: bool  # proxies may still use an earlier writer
    version: str
    # From the supervisor.
    name: str
    why: str  # why it is not synced; observe.rs depends on the wording
    leaving: bool
    writes: bool  # the write check passes
    followed: bool  # proxies may still have write sessions here
    begins: bool  # it bootstraps from a mark
    history: str  # the cluster UUID with which it was last synced
    bytes: int
    free: int
    copying: bool
    transfer: dict[str, int]


Statuses = dict[str, Status]
