"""Decides whether a volume may join or bootstrap a cluster. An objection is a text for `why`, and empty if there is none."""
import hashlib
import re

from .protocol import NIL_UUID, Position, Status, Statuses

MARK_LIFETIME = 600.0
TRANSFER_ATTEMPTS = 2
# Bytes that must remain free after a state transfer.
TRANSFER_RESERVE = 256 << 20


def in_primary(peers: Statuses) -> list[Status]:
    return [peer for peer in peers.values() if peer.get("primary")]


def in_cluster(uuid: str, peers: Statuses) -> list[Status]:
    return [peer for peer in in_primary(peers) if peer.get("uuid") == uuid]


def history_objection(uuid: str, recorded: str, transfer_started: bool, peers: Statuses) -> str:
    """A state transfer would silently overwrite the data of another cluster."""
    running = {peer["uuid"] for peer in in_primary(peers) if peer.get("uuid")}
    if uuid == NIL_UUID:
        foreign = running - {NIL_UUID} and not recorded and not transfer_started
        return f"holds data without the history of any cluster, the others are {max(running)}" if foreign else ""
    if recorded and recorded != uuid:
        return f"holds data of the cluster {uuid}, its own was {recorded}"
    known = running or {peer["history"] for peer in peers.values() if peer.get("history")}
    if known and uuid not in known:
        return f"holds data of the cluster {uuid}, the others are {min(known)}"
    return ""


def position_objection(own: Position, peers: Statuses) -> str:
    """Joining would discard writes that no other member has applied or queued."""
    received = [peer.get("position", -1) + peer.get("queue", 0) for peer in in_cluster(own.uuid, peers)]
    if received and max(received) < own.seqno:
        return f"holds writes up to {own.seqno}, the cluster is at {max(received)}"
    return ""


def needs_full_transfer(own: Position, peers: Statuses) -> bool:
    """Whether the cluster runs, and no gcache has all the writes that the volume lacks."""
    members = in_cluster(own.uuid, peers)
    return bool(members) and all(peer["position"] > own.seqno and peer.get("cached_from", 0) > own.seqno + 1 for peer in members)


def transfer_objection(attempts: int, needed: int, available: int) -> str:
    if attempts >= TRANSFER_ATTEMPTS:
        return f"{attempts} copies of the data failed: look at its log, then remove /data/copies-begun in its volume"
    if available < needed * 1.1 + TRANSFER_RESERVE:
        return f"a copy needs {needed / 2**30:.1f} GiB and some, there is room for {available / 2**30:.1f} GiB"
    return ""


def mark_objection(marked: str, age: float, own: Position, peers: Statuses) -> str:
    """A member keeps its mark while its host is down, and another member may have been marked since."""
    if marked != str(own):
        return f"it is for {marked}, but the data is at {own}"
    if not 0 <= age <= MARK_LIFETIME:
        return "it has expired"
    rivals = [peer["name"] for peer in peers.values() if peer.get("primary") or peer.get("begins")]
    return f"{min(rivals)} has bootstrapped the cluster, or is about to" if rivals else ""


def view_objection(view: str, complete_view: str, saved_uuid: str, own: Position) -> str:
    """Galera may restore the last view only from volumes that have every acknowledged write."""
    if view != complete_view:
        return "this member had not applied all earlier writes"
    # The server clears the saved UUID during DDL and state transfers.
    if saved_uuid == NIL_UUID or not own.uuid.startswith(saved_uuid):
        return "the server was interrupted during a change, and would not report its position"
    return ""


def with_new_identities(view_file: str) -> str:
    """Changes the node UUIDs in gvwstate.dat, identically on every member.

    Galera lets a server that kept running decide where the cluster resumes, even one that was partitioned long ago. With new
    UUIDs the view is restored only when all its members have restarted, and the most advanced one decides."""
    suffix = hashlib.sha1(re.findall(r"(?m)^view_id:.*", view_file)[0].encode()).hexdigest()[:8]
    return re.sub(r"(?m)^((?:my_uuid|member): *\S{28})\S{8}", rf"\g<1>{suffix}", view_file)


def may_report_exit(members: int, peers: Statuses) -> bool:
    """Every voter must clear the eviction afterwards. An arbitrator cannot, nor can a supervisor that reports no `bans`."""
    return len(peers) >= members - 1 and all("bans" in peer and peer["size"] <= members for peer in peers.values())


def may_evict(peers: Statuses) -> bool:
    """Under the supervisors of Muster 0.1 and 0.2, only MariaDB 10 can clear an eviction."""
    return all(peer.get("clears_bans") or peer.get("version", "").startswith("10.") for peer in in_primary(peers))


def donors(peers: Statuses) -> str:
    """Prefers replicas. The trailing comma allows any other donor."""
    return ",".join(name for name in sorted(peers) if peers[name].get("synced") and not peers[name].get("writer")) + ","


def data_size(at_least: int, peers: Statuses) -> int:
    """The largest known size. A member that has just started reports 0."""
    return max([at_least, *(peer.get("bytes", 0) for peer in peers.values())])
