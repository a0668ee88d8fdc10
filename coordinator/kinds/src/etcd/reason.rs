//! The reasons that an `etcd` service reports.

use muster_model::ids::Name;

// Why a member cannot be placed, started, removed or replaced.
muster_model::reasons! {
    "etcd-not-added" fn not_added(service: &Name) => "it has not been added to the member list of {service} yet";
    "etcd-cannot-shrink" fn cannot_shrink(service: &Name) => "{service} cannot be scaled down";
    "etcd-no-quorum-for-change" fn no_quorum_for_change(service: &Name, synced: usize, quorum: usize) =>
        "a membership change of {service} needs a quorum of {quorum}; other members in sync: {synced}";
    "etcd-no-leader-to-join" fn no_leader_to_join(service: &Name) => "{service} has no leader to add a new member";
    "etcd-single-member" fn single_member(service: &Name) =>
        "{service} has no other member; set `mode: ha` on the database to add some";
    "etcd-others-not-placed" fn others_not_placed(service: &Name) =>
        "{service} has no other member; the others are not placed yet";
    "etcd-database-host-down" fn database_host_down(host: &Name) [HostUnavailable] =>
        "the database that uses it is on {host}: host is down";
}

// Adding a member.
muster_model::reasons! {
    "etcd-listing-members" fn listing_members(service: &Name) => "reading the member list of {service}";
    "etcd-removing-member" fn removing_member(member: &str) => "removing {member} from the member list";
    "etcd-adding-learner" fn adding_learner(member: &str) => "adding {member} as a learner";
    "etcd-promoting-learner" fn promoting_learner(member: &str) => "promoting {member} to a voting member";
    "etcd-joined" fn joined(member: &str) => "{member} is a voting member";
    "etcd-new-member-removed" fn new_member_removed() => "the new member was removed";
    "etcd-join-postponed" fn join_postponed(host: &Name) => "{host} is down; the join is retried when it is back";
    "etcd-no-leader" fn no_leader(service: &Name) => "no other member of {service} has a leader";
    "etcd-no-address" fn no_address(service: &Name, slot: u32) => "{service}/{slot} has no address";
    "etcd-join-failed" fn join_failed(service: &Name, step: &str, error: &str) => "{service}: {step} failed: {error}";
}

// Recovering from the loss of the quorum, or of the only member.
muster_model::reasons! {
    /// A question to the operator. `lost` names the lost members and what became of each.
    "etcd-confirm-recovery" fn confirm_recovery(lost: &str, service: &Name) =>
        "{lost}; {service} has no quorum, so no primary can be elected";
    "etcd-has-quorum" fn has_quorum(service: &Name) => "{service} has a quorum";
    "etcd-forcing-new-cluster" fn forcing_new_cluster(service: &Name, slot: u32) =>
        "re-creating the cluster with {service}/{slot} as its only member";
    "etcd-recovery-failed" fn recovery_failed(member: &str, error: &str) =>
        "cannot re-create the cluster from {member}: {error}";
    "etcd-database-restarted" fn database_restarted() => "the database was restarted to use the new etcd member";
}

// Defragmentation.
muster_model::reasons! {
    "etcd-members-not-placed" fn members_not_placed(service: &Name, placed: usize, members: u32) =>
        "only {placed} of {members} members of {service} are placed";
    "etcd-reading-sizes" fn reading_sizes(service: &Name) => "reading the database size of each member of {service}";
    "etcd-compacting" fn compacting(service: &Name) => "compacting the key history of {service}";
    "etcd-awaiting-compaction" fn awaiting_compaction() => "waiting for compaction to finish";
    "etcd-moving-leader" fn moving_leader(service: &Name, from: u32, to: u32) =>
        "transferring leadership from {service}/{from} to {service}/{to}";
    "etcd-defragmenting" fn defragmenting(service: &Name, slot: u32) => "defragmenting {service}/{slot}";
    "etcd-disarming-alarm" fn disarming_alarm(service: &Name) => "disarming the NOSPACE alarm of {service}";
    "etcd-awaiting-alarm-cleared" fn awaiting_alarm_cleared() =>
        "waiting for the members to report that the NOSPACE alarm is cleared";
    "etcd-defragmented" fn defragmented() => "no member needs further defragmentation";
    "etcd-quota-exhausted" fn quota_exhausted(service: &Name, used_mib: u64, quota_mib: u64) =>
        "the keys in {service} use {used_mib} MiB of its {quota_mib} MiB quota, and writes are rejected";
    "etcd-defragment-failed" fn defragment_failed(service: &Name, step: &str, error: &str) =>
        "cannot defragment {service}: {step} failed: {error}";
    "etcd-defragment-unfinished" fn defragment_unfinished(service: &Name, steps: usize) =>
        "cannot defragment {service}: not finished after {steps} steps";
}
