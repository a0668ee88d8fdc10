//! Reasons of the `redis` kind: health, safety checks, procedure steps and questions to an operator.
//!
//! A `member` is a slot such as `cache/2`. A `located` member also names its host: `cache/2 on db2`.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;

use crate::kind::ServiceFacts;

/// Names a slot in a message: `cache/2`.
pub fn slot_name(service: &ServiceFacts<'_>, slot: u32) -> String {
    format!("{}/{slot}", service.name)
}

/// Names several slots in a message: `cache/2, cache/3`.
pub fn slot_names(service: &ServiceFacts<'_>, slots: impl Iterator<Item = u32>) -> String {
    slots.map(|slot| slot_name(service, slot)).collect::<Vec<_>>().join(", ")
}

// Health.
muster_model::reasons! {
    "redis-creating" fn creating(service: &Name) => "{service} is being created";
    "redis-aof-rewrite-failed" fn aof_rewrite_failed(member: &str, host: &Name) =>
        "{member} on {host} cannot rewrite its append-only file, which grows until the disk is full; see `muster logs {member}`";
    "redis-out-of-memory" fn out_of_memory(member: &str, host: &Name) =>
        "{member} on {host} is out of memory and rejects writes; raise `resources.memory` or set an `eviction` policy \
         that removes keys";
    "redis-too-few-replicas" fn too_few_replicas(member: &str, host: &Name) =>
        "{member} on {host} rejects writes: fewer replicas are connected than `min_replicas` requires";
    "redis-script-running" fn script_running(located: &str) =>
        "{located} is running a long script and answers other commands with BUSY; wait, or end it with SCRIPT KILL or \
         FUNCTION KILL";
    "redis-connections-exhausted" fn connections_exhausted(located: &str, limit: u32) =>
        "{located} refuses new connections: all {limit} are in use; close unused ones, then raise `parameters.maxclients` or \
         set `parameters.timeout`";
    "redis-connections-low" fn connections_low(located: &str, limit: u32) =>
        "{located} uses at least 90% of its {limit} connections; raise `parameters.maxclients`, or close idle ones with \
         `parameters.timeout`";
    "redis-max-clients-not-applied" fn max_clients_not_applied(located: &str, limit: &str, wanted: u32) =>
        "{located} accepts only {limit} of {wanted} connections; if that persists, raise Docker's limit of open files on the \
         host, or lower `parameters.maxclients`";
    "redis-sending-full-sync" fn sending_full_sync(located: &str, progress: &str) =>
        "{located} is sending a full sync: {progress}";
    "redis-replica-unconfirmed" fn replica_unconfirmed(located: &str) =>
        "{located} reports a replication link, but its primary does not list it as in sync";
    "redis-cluster-failed" fn cluster_failed() => "most members report the cluster state as `fail`";
    "redis-shard-empty" fn shard_empty(shard: u32) => "shard {shard} has no hash slots yet";
    "redis-shard-no-primary" fn shard_no_primary(shard: u32) => "shard {shard} has no primary";
    "redis-shard-not-writable" fn shard_not_writable(shard: u32) => "shard {shard} is not accepting writes";
    "redis-shard-single-copy" fn shard_single_copy(shard: u32) => "shard {shard} is on one host only: no replica is in sync";
    "redis-quorum-on-one-host" fn quorum_on_one_host(host: &str, primaries: usize, shards: u32) =>
        "host {host} has {primaries} of {shards} primaries: losing it leaves no quorum for a failover";
    "redis-primaries-share-host" fn primaries_share_host(host: &str, primaries: usize) =>
        "host {host} has {primaries} primaries";
    "redis-not-writable" fn not_writable() => "no member is accepting writes";
    "redis-single-copy" fn single_copy() => "the data is on one host only: no replica is in sync";
    "redis-stale-primary" fn stale_primary(member: &str) => "{member} is a former primary that has not been demoted yet";
    "redis-proxies-not-ready" fn proxies_not_ready(proxy: &Name, ready: usize, wanted: usize) =>
        "{ready} of {wanted} members of {proxy} are ready";
}

// Why a member cannot be stopped, removed, replaced or promoted, or the service cannot be scaled.
muster_model::reasons! {
    "redis-switchover-required" fn switchover_required(member: &str, service: &Name) =>
        "{member} is a primary; run `muster service switchover {service}` first";
    "redis-switchover-to-required" fn switchover_to_required(member: &str, service: &Name, to: u32) =>
        "{member} is a primary; run `muster service switchover {service} --to {to}` first";
    "redis-hash-slots-not-moved" fn hash_slots_not_moved(service: &Name, count: u32) =>
        "{count} hash slots of {service} are not on the remaining members yet";
    "redis-member-has-hash-slots" fn member_has_hash_slots(member: &str) => "{member} still has hash slots";
    "redis-shard-has-hash-slots" fn shard_has_hash_slots(shard: u32) => "shard {shard} still has hash slots";
    "redis-is-primary" fn is_primary(member: &str) => "{member} is the primary";
    "redis-no-primary" fn no_primary(service: &Name) => "{service} has no primary";
    "redis-only-copy" fn only_copy() => "the member holds the only copy of the data";
    "redis-unknown-member" fn unknown_member(id: MemberId) => "member {id} is unknown";
    "redis-no-other-shard-primary" fn no_other_shard_primary(shard: u32) =>
        "no other member of shard {shard} is accepting writes";
    "redis-no-other-primary" fn no_other_primary(service: &Name) =>
        "no other member of {service} is a ready primary; see `muster op ls` for the pending failover";
    /// `of` is a primary or a service.
    "redis-no-synced-replica" fn no_synced_replica(of: &str) => "{of} has no replica that is in sync";
    "redis-switchover-needs-target" fn switchover_needs_target(service: &Name, choices: &str) =>
        "each shard of {service} has its own primary; specify the replica to promote: {choices}";
    "redis-member-not-reporting" fn member_not_reporting(member: &str) => "{member} has not reported its cluster state";
    "redis-member-not-placed" fn member_not_placed(member: &str) => "{member} is not placed on a host";
    "redis-already-primary" fn already_primary(member: &str) => "{member} is already the primary";
    "redis-already-shard-primary" fn already_shard_primary(member: &str) => "{member} is already the primary of its shard";
    "redis-not-in-sync" fn not_in_sync(member: &str) => "{member} is not in sync with its primary";
    "redis-term-not-written" fn term_not_written(member: &str) => "the current term has not been written to {member} yet";
    "redis-stale-link" fn stale_link(member: &str) =>
        "waiting for the primary to close an earlier connection of {member}";
    "redis-replica-required" fn replica_required() =>
        "a replicated service needs at least two members: a primary and a replica";
    "redis-not-scalable-by-count" fn not_scalable_by_count() =>
        "this mode cannot be scaled by a member count; in the spec, change `shards` or `replicas` of a cluster, or \
         `mode: single` to `mode: replicated`";
}

// Steps of any procedure.
muster_model::reasons! {
    "redis-converged" fn converged() => "all members are in the desired state";
    "redis-awaiting-effect" fn awaiting_effect(step: &Reason) => "{step}: waiting for the members to report the change";
    "redis-retrying" fn retrying(step: &Reason, error: &str) => "{step}: {error}; retrying";
    "redis-attempts-exhausted" fn attempts_exhausted(step: &Reason, error: &str, attempts: usize) =>
        "{step}: {error} ({attempts} attempts)";
    "redis-no-effect" fn no_effect() => "the command succeeded, but no change was reported";
    "redis-interrupted" fn interrupted() => "interrupted with an unknown result";
}

// Steps of a cluster's procedures.
muster_model::reasons! {
    "redis-awaiting-agreement" fn awaiting_agreement() => "waiting for the members to agree on the cluster state";
    "redis-assigning-hash-slots" fn assigning_hash_slots() => "assigning hash slots";
    "redis-awaiting-discovery" fn awaiting_discovery(member: &str) => "waiting for {member} to discover the other members";
    "redis-joining-cluster" fn joining_cluster(members: &str) => "adding {members} to the cluster";
    "redis-attaching-shard-replicas" fn attaching_shard_replicas(members: &str) => "configuring replication on {members}";
    "redis-recording-node-id" fn recording_node_id(member: &str) => "recording the node ID of {member}";
    "redis-forgetting-nodes" fn forgetting_nodes() => "removing former members from the cluster";
    "redis-draining-shard" fn draining_shard(shard: u32) => "moving hash slots off shard {shard}";
    "redis-filling-shard" fn filling_shard(shard: u32) => "moving hash slots to shard {shard}";
    "redis-filling-shard-further" fn filling_shard_further(shard: u32, owned: u32) =>
        "moving hash slots to shard {shard}, which has {owned} so far";
    "redis-shards-filled" fn shards_filled() => "every shard has its hash slots";
    "redis-spreading-primaries" fn spreading_primaries(from: &str, to: &str) =>
        "switching over from {from} to {to} to spread the primaries across hosts";
    "redis-resuming-migration" fn resuming_migration(hash_slot: u32, from: &str, to: &str) =>
        "restoring the migration state of hash slot {hash_slot} from {from} to {to}";
    "redis-repairing-migration" fn repairing_migration(member: &str) =>
        "repairing an interrupted hash slot migration on {member}";
    "redis-reading-shard-offsets" fn reading_shard_offsets(shard: u32) =>
        "reading the replication offsets of the replicas of shard {shard}";
    "redis-taking-over-shard" fn taking_over_shard(member: &str) =>
        "promoting {member} to primary of its shard without an election";
}

// Steps of a replicated service's procedures.
muster_model::reasons! {
    "redis-choosing-first-primary" fn choosing_first_primary(member: &str) => "choosing {member} as the first primary";
    "redis-awaiting-first-term" fn awaiting_first_term(member: &str) => "waiting for the first term to be written to {member}";
    "redis-awaiting-term" fn awaiting_term(member: &str) => "waiting for {member} to report the term of its data";
    "redis-adopting-term" fn adopting_term(term: u64) => "adopting term {term} from the members' data";
    "redis-confirming-sole-primary" fn confirming_sole_primary(member: &str) =>
        "{member} is acting as primary: checking that no other member is before recording it";
    "redis-recording-primary" fn recording_primary(member: &str) => "recording {member} as the new primary";
    "redis-demoting" fn demoting(member: &str) => "demoting former primary {member}";
    "redis-primary-must-restart" fn primary_must_restart(member: &str) =>
        "{member} must run again: no other member can become the primary";
    "redis-failing-over" fn failing_over(service: &Name) => "failing over {service} to another member";
    "redis-switchover-target-unresponsive" fn switchover_target_unresponsive(from: &str, to: &str) =>
        "{from} replicates from {to}, which is not responding";
    "redis-awaiting-switchover" fn awaiting_switchover(from: &str, to: &str) =>
        "waiting for the switchover from {from} to {to} to finish";
    "redis-promoting" fn promoting(member: &str) => "promoting {member} to primary";
    "redis-awaiting-load" fn awaiting_load(member: &str) => "waiting for {member} to load its data";
    "redis-data-outdated" fn data_outdated(member: &str) => "{member} has no data from the latest term";
    "redis-attaching-replicas" fn attaching_replicas(members: &str, primary: &str) =>
        "configuring {members} to replicate from {primary}";
    "redis-writing-term" fn writing_term(term: u64) => "writing term {term} to the primary";
    "redis-term-written" fn term_written(term: u64) => "term {term} has been written to the primary";
    "redis-term-key-deleted" fn term_key_deleted(member: &str, key: &str) =>
        "starting a new term for primary {member}: the key `{key}` was deleted";
    "redis-starting-former-primary" fn starting_former_primary(member: &str) => "starting {member} again as a replica";
    "redis-no-candidate" fn no_candidate(service: &Name) => "no other member of {service} can become the primary now";
    "redis-awaiting-primary" fn awaiting_primary(member: &str) => "waiting for {member} to recover before failing over";
    "redis-awaiting-fence" fn awaiting_fence(located: &str) => "waiting for the other hosts to fence {located}";
    "redis-detaching" fn detaching(member: &str) => "preventing former primary {member} from resuming its role";
    "redis-reading-offsets" fn reading_offsets() => "reading the replication offsets of the replicas";
    "redis-retrying-offsets" fn retrying_offsets() => "waiting to read the replication offsets again";
    "redis-offsets-unavailable" fn offsets_unavailable(service: &Name) =>
        "the replicas of {service} do not report their replication offsets";
}

// Why a lost host is not fenced, or its fence does not lead to a promotion.
muster_model::reasons! {
    "redis-awaited-after-outage" fn awaited_after_outage(member: &str) =>
        "{member} has the latest writes, and its host may still return from the outage";
    "redis-fence-needs-defaults" fn fence_needs_defaults() =>
        "only with `defaults: 2` does a primary report which replicas are in sync";
    "redis-last-report-outdated" fn last_report_outdated(located: &str) =>
        "the last report of {located} is too old to show which replicas are in sync";
    "redis-clients-beside-primary" fn clients_beside_primary(located: &str) =>
        "{located} may accept writes from clients on its own host without limit; `min_replicas: 1` prevents that";
    "redis-replica-not-responding" fn replica_not_responding(located: &str) => "replica {located} is not responding";
    "redis-too-few-voters" fn too_few_voters(voters: usize, all: usize) =>
        "{voters} of {all} primaries are left, too few for an election";
    "redis-already-elected" fn already_elected() => "the cluster has already elected a new primary";
    "redis-election-not-forced" fn election_not_forced(shard: u32) =>
        "shard {shard} is already holding an election, or its replica has restarted or lost its link too long ago";
    "redis-forced-election-failed" fn forced_election_failed(shard: u32) =>
        "the forced election of shard {shard} produced no primary";
}

// Questions to an operator. A confirmation applies to one code with exactly this data.
muster_model::reasons! {
    "redis-possible-primary-unresponsive" fn possible_primary_unresponsive(located: &str) =>
        "{located} is not responding: it may still accept writes, so no other member is promoted";
    "redis-replica-unresponsive" fn replica_unresponsive(located: &str) =>
        "{located} is not responding: it may have writes that no other replica has, so no other member is promoted";
    "redis-last-primary-unknown" fn last_primary_unknown(id: MemberId, service: &Name) =>
        "member {id} was the last primary of {service} and is not in the platform state: it may still accept writes, \
         so no other member is promoted";
    "redis-only-old-data-left" fn only_old_data_left(located: &str, service: &Name, term: u64, latest: u64) =>
        "{service} has no primary, and {located} has the newest remaining data: it is from term {term}, and the latest \
         term is {latest}; promoting it loses all later writes";
    "redis-data-age-unknown" fn data_age_unknown(located: &str, service: &Name, key: &str) =>
        "{service} has no primary, and {located} has no key `{key}`, which records the age of its data: the key was \
         deleted, or the data is lost";
    "redis-shard-members-lost" fn shard_members_lost(shard: u32, service: &Name, lost: &str; cause) =>
        "shard {shard} of {service} is not accepting writes: it has lost {lost}, and no replica was elected; {cause}";
    "redis-shard-primary-lost" fn shard_primary_lost(shard: u32, service: &Name; cause) =>
        "shard {shard} of {service} is not accepting writes: it has lost its primary, and no replica was elected; {cause}";
    "redis-takeover-by-only-replica" fn takeover_by_only_replica(located: &str) =>
        "{located} has data of unknown age: promoting it loses all writes that it had not received";
    "redis-takeover-by-best-replica" fn takeover_by_best_replica(located: &str) =>
        "{located}, the most advanced replica, has data of unknown age: promoting it loses all writes that it had not \
         received";
}
