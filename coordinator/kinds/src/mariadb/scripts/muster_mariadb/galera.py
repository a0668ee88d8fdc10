"""Reads Galera's status and membership, and evicts nodes."""
from .log import log
from .protocol import Status
from .sql import Connection, rows

DONOR, SYNCED = "2", "4"
VARIABLES = ("wsrep_cluster_status", "wsrep_cluster_size", "wsrep_cluster_conf_id", "wsrep_cluster_state_uuid", "wsrep_local_state",
             "wsrep_local_state_comment", "wsrep_ready", "wsrep_last_committed", "wsrep_local_recv_queue", "wsrep_flow_control_paused",
             "wsrep_replicated_bytes", "wsrep_received_bytes", "wsrep_evs_evict_list", "wsrep_local_cached_downto", "uptime")


def variables(db: Connection) -> dict[str, str]:
    found = rows(db, "SELECT variable_name, variable_value FROM information_schema.global_status WHERE variable_name IN %s", (VARIABLES,))
    return {name.lower(): value for name, value in found}


def sample(values: dict[str, str], gcache_bytes: int) -> Status:
    primary = values["wsrep_cluster_status"] == "Primary" and values["wsrep_ready"] == "ON"
    per_hour = (int(values["wsrep_replicated_bytes"]) + int(values["wsrep_received_bytes"])) / max(int(values["uptime"]), 1) * 3600
    return {
        "primary": primary,
        "synced": primary and values["wsrep_local_state"] == SYNCED,
        "donor": primary and values["wsrep_local_state"] == DONOR,
        "state": values["wsrep_local_state_comment"],
        "uuid": values["wsrep_cluster_state_uuid"],
        "size": int(values["wsrep_cluster_size"]),
        "view": values["wsrep_cluster_conf_id"],
        "queue": int(values["wsrep_local_recv_queue"]),
        "position": int(values["wsrep_last_committed"]),
        "cached_from": int(values["wsrep_local_cached_downto"]),
        "paused": float(values["wsrep_flow_control_paused"]),
        "reach_hours": round(gcache_bytes / per_hour, 1) if per_hour > 0 else None,
        "bans": bool(values.get("wsrep_evs_evict_list")),
        "clears_bans": True,
        "writer": False,
        "members": [],
    }


def is_synced(db: Connection) -> bool:
    return dict(rows(db, "SHOW GLOBAL STATUS LIKE 'wsrep_local_state'")).get("wsrep_local_state") == SYNCED


def names(db: Connection) -> list[str]:
    return [name for (name,) in rows(db, "SELECT node_name FROM mysql.wsrep_cluster_members")]


def addresses(db: Connection) -> dict[str, str]:
    """By node UUID; an arbitrator's is empty. The table changes only when all writes before the view are applied."""
    return dict(rows(db, "SELECT node_uuid, node_incoming_address FROM mysql.wsrep_cluster_members"))


def evict(db: Connection, node: str, requester: str) -> bool:
    """A member can request only its own eviction."""
    if addresses(db).get(node, "").partition(":")[0] != requester:
        return False
    log(f"evicting {node} at {requester}, which has exited")
    rows(db, "SET GLOBAL wsrep_provider_options=%s", (f"evs.evict={node}",))
    return True


def clear_evictions(db: Connection, evicted: str) -> None:
    """Once the nodes have left the view. Otherwise the next view change would wait for them."""
    if addresses(db).keys().isdisjoint(evicted.split(",")):
        rows(db, "SET GLOBAL wsrep_provider_options='evs.evict='")
