//! The reasons that a `postgres` service reports.

use muster_model::ids::Name;

// Health.
muster_model::reasons! {
    "postgres-initializing" fn initializing() => "initializing the database";
    "postgres-no-primary" fn no_primary() => "no primary";
    "postgres-several-primaries" fn several_primaries() => "more than one member reports that it is the primary";
    "postgres-writes-blocked" fn writes_blocked() =>
        "writes are blocked until a replica confirms them (`synchronous_strict`)";
    "postgres-no-streaming-replica" fn no_streaming_replica() =>
        "no replica is streaming: acknowledged writes are on one host only";
    "postgres-no-sync-standby" fn no_sync_standby() => "no synchronous standby";
    "postgres-replica-lagging" fn replica_lagging(service: &Name, slot: u32) =>
        "{service}/{slot} has high replication lag";
    "postgres-failover-paused" fn failover_paused() => "Patroni is paused: automatic failover is disabled";
    "postgres-child-degraded" fn child_degraded(child: &Name, ready: usize, members: usize) =>
        "{ready} of {members} members of {child} are ready";
    "postgres-replica-wal-near-limit" fn replica_wal_near_limit(service: &Name, slot: u32) =>
        "the WAL retained for {service}/{slot} is over 75% of `max_slot_wal_keep_size`; at the limit, the replica \
         must be re-cloned";
    "postgres-slot-wal-near-limit" fn slot_wal_near_limit(replication_slot: &str) =>
        "the WAL retained for replication slot {replication_slot} is over 75% of `max_slot_wal_keep_size`; at the \
         limit, its consumer must be resynchronized";
}

// What the primary confirms, and connections.
muster_model::reasons! {
    "postgres-replica-unconfirmed" fn replica_unconfirmed(service: &Name, slot: u32) =>
        "{service}/{slot} reports that it is streaming, but the primary does not list it";
    "postgres-replica-catching-up" fn replica_catching_up(service: &Name, slot: u32) =>
        "{service}/{slot} is still catching up with the primary";
    "postgres-replay-paused" fn replay_paused(service: &Name, slot: u32) =>
        "replay is paused on {service}/{slot}, which serves old data; run `SELECT pg_wal_replay_resume()` there, or \
         `muster service restart {service}/{slot}`";
    "postgres-connections-full" fn connections_full(service: &Name, slot: u32) =>
        "{service}/{slot} refuses new clients because all connections are in use; increase \
         `parameters.max_connections`, or use `pool`";
}

// Logical slots.
muster_model::reasons! {
    "postgres-slot-pending" fn slot_pending(replication_slot: &str) =>
        "replication slot {replication_slot} is not ready yet; its creation waits for open transactions";
    "postgres-slot-not-copied" fn slot_not_copied(replication_slot: &str, service: &Name, slot: u32) =>
        "{service}/{slot} has no copy of replication slot {replication_slot} yet; its promotion would lose the slot";
    "postgres-slot-invalidated" fn slot_invalidated(replication_slot: &str) =>
        "replication slot {replication_slot} fell too far behind and was invalidated; drop it, create it again and \
         resynchronize its consumer (docs/guides/logical-replication.md)";
    "postgres-slot-missing" fn slot_missing(replication_slot: &str) =>
        "replication slot {replication_slot} was dropped or lost; create it again and resynchronize its consumer, or \
         remove it from `slots` (docs/guides/logical-replication.md)";
    "postgres-slot-failed" fn slot_failed(replication_slot: &str, error: &str) =>
        "cannot set up replication slot {replication_slot}: {error}";
}

// Why a member cannot be started, stopped, replaced or promoted.
muster_model::reasons! {
    "postgres-awaiting-etcd" fn awaiting_etcd(etcd: &Name, ready: usize, members: u32) =>
        "{etcd} has no quorum: {ready} of {members} members are ready";
    "postgres-awaiting-bootstrap" fn awaiting_bootstrap(service: &Name, slot: u32) =>
        "{service}/{slot} must initialize the database first";
    "postgres-resume-required" fn resume_required(service: &Name, slot: u32) =>
        "Patroni is paused and would not restart PostgreSQL; run `muster exec {service}/{slot} -- patronictl -c \
         /muster/patroni.yml resume` first";
    "postgres-is-primary" fn is_primary(service: &Name) =>
        "it is the primary; run `muster service switchover {service}` first";
    "postgres-awaiting-sync-standby" fn awaiting_sync_standby() => "no synchronous standby yet";
    "postgres-no-clone-source" fn no_clone_source(service: &Name) =>
        "no other member of {service} is a primary that accepts writes";
    "postgres-already-primary" fn already_primary(service: &Name, slot: u32) =>
        "{service}/{slot} is already the primary";
    "postgres-not-a-candidate" fn not_a_candidate(service: &Name, slot: u32, role: &str) =>
        "{service}/{slot} is not a {role} that is streaming and caught up";
    "postgres-no-candidate" fn no_candidate(service: &Name, role: &str) =>
        "{service} has no {role} that is streaming and caught up";
    "postgres-single-not-scalable" fn single_not_scalable() =>
        "a service with `mode: single` cannot be scaled; set `mode: ha` in the spec and apply it (the data is kept)";
    "postgres-freeze-unsafe" fn freeze_unsafe() =>
        "Patroni is never frozen: a primary that resumes could accept writes after it has lost the leader lock";
}

// Separating the etcd leader from the primary.
muster_model::reasons! {
    "postgres-moving-etcd-leader" fn moving_etcd_leader(host: &Name) => "transferring etcd leadership to {host}";
    "postgres-etcd-leader-apart" fn etcd_leader_apart() =>
        "the primary and the etcd leader are already on different hosts";
    "postgres-etcd-leader-moved" fn etcd_leader_moved() => "etcd leadership transferred";
    "postgres-etcd-leader-move-failed" fn etcd_leader_move_failed(error: &str) =>
        "etcd leadership transfer failed: {error}";
    "postgres-etcd-leader-move-interrupted" fn etcd_leader_move_interrupted() =>
        "etcd leadership transfer was interrupted; the outcome is unknown";
}

// Lowering parameters.
muster_model::reasons! {
    "postgres-restarting" fn restarting(member: &str) => "restarting {member}";
    "postgres-restart-refused" fn restart_refused(member: &str, error: &str) =>
        "restart of {member} was refused: {error}";
    "postgres-restart-failed" fn restart_failed(member: &str, error: &str) => "restart of {member} failed: {error}";
    "postgres-restart-interrupted" fn restart_interrupted(member: &str) =>
        "restart of {member} was interrupted; the outcome is unknown";
    "postgres-parameters-lowered" fn parameters_lowered() => "the lower value is in effect on all members";
}

// Re-cloning a replica.
muster_model::reasons! {
    "postgres-recloning" fn recloning(member: &str) => "discarding the data of {member} to re-clone it from the primary";
    "postgres-reclone-started" fn reclone_started(member: &str) => "started re-cloning {member} from the primary";
    "postgres-reclone-failed" fn reclone_failed(member: &str, error: &str) => "cannot re-clone {member}: {error}";
    "postgres-reclone-interrupted" fn reclone_interrupted(member: &str) =>
        "the request to re-clone {member} was interrupted; the outcome is unknown";
    "postgres-reclone-member-removed" fn reclone_member_removed() => "the replica was removed";
    "postgres-restarting-replica" fn restarting_replica(member: &str) => "restarting {member}";
    "postgres-replica-restart-failed" fn replica_restart_failed(member: &str, error: &str) => "cannot restart {member}: {error}";
    "postgres-replica-killed" fn replica_killed() => "killed the replica's container; its agent restarts it";
    "postgres-replica-restart-skipped" fn replica_restart_skipped() =>
        "the replica was not restarted, because the members' reports have changed";
}

// Forced failover.
muster_model::reasons! {
    "postgres-reading-wal-position" fn reading_wal_position(service: &Name, slot: u32) =>
        "reading the WAL position of {service}/{slot}";
    "postgres-wal-position-unknown" fn wal_position_unknown(service: &Name, slot: u32) =>
        "{service}/{slot} did not report its WAL position";
    /// A question to the operator. `lost` names the lost members and what became of each.
    "postgres-confirm-failover" fn confirm_failover(lost: &str) =>
        "{lost}; there is no primary, and no remaining replica is known to have every acknowledged write";
    "postgres-promoting" fn promoting(service: &Name, slot: u32) => "promoting {service}/{slot}";
    "postgres-awaiting-promotion" fn awaiting_promotion() => "waiting for the promoted replica to become the primary";
    "postgres-promotion-failed" fn promotion_failed(member: &str, error: &str) => "cannot promote {member}: {error}";
    "postgres-has-primary" fn has_primary(service: &Name, slot: u32) => "{service}/{slot} is the primary";
    "postgres-member-returned" fn member_returned() => "a member that may have every acknowledged write is back";
    "postgres-no-replica-left" fn no_replica_left() => "no replica is left to promote";
}
