//! Reasons that all operations share: pauses, retries, automatic resumption, and waiting for a member.

use muster_model::ids::{MemberId, Name, OperationId};
use muster_model::reason::Reason;
use muster_model::spec::Span;

muster_model::reasons! {
    "operation-paused" fn paused(; cause) => "paused: {cause}";
    "operation-cancelled" fn cancelled() => "cancelled by an operator";
    "operation-service-gone" fn service_gone() => "the service no longer exists";
    "attempt-failed" fn attempt_failed(attempt: u32; cause) => "retrying after attempt {attempt}: {cause}";
    /// Drops the signals of `error`: after the last attempt, only an operator resumes the operation.
    "attempts-exhausted" fn attempts_exhausted(error: &Reason, attempts: u32) => "{error} ({attempts} attempts)";
    /// The exception to [`attempts_exhausted`]: the guard is checked again while the operation is paused.
    "removal-guard-attempts-exhausted" fn removal_attempts_exhausted(error: &Reason, attempts: u32)
        [RemovalGuardFailed] => "{error} ({attempts} attempts)";
    "redundancy-in-use" fn redundancy_in_use(operation: OperationId, kind: &str, service: &Name) =>
        "waiting for operation {operation} ({kind}), which has left {service} without redundancy";

    "resumed-spec-changed" fn resumed_spec_changed() => "resumed: the spec changed";
    "resumed-member-removed" fn resumed_member_removed(member: MemberId) => "resumed: member {member} was removed";
    "resumed-automatically" fn resumed() => "resumed automatically";
    "resumed-update-accepted" fn resumed_update_accepted() => "resumed: the update is no longer blocked";
    "resumed-stops-completed" fn resumed_stops_completed() => "resumed: no other member is waiting to be stopped";
    "resumed-hosts-up" fn resumed_hosts_up() => "resumed: all hosts are available again";
    "resumed-replacement-ready" fn resumed_replacement_ready() => "resumed: the new member is ready";
    "resumed-primary-changed" fn resumed_primary_changed(service: &Name, slot: u32) =>
        "resumed: {service}/{slot} is the primary";

    "awaited-member-removed" fn member_removed(member: MemberId) => "member {member} was removed";
    /// Here and below, `member` names the slot and its host.
    "member-settled" fn member_settled(member: &str) => "{member} is ready";
    "member-soaking" fn member_soaking(member: &str) => "{member} is ready; waiting for the soak time";
    "waiting-for-member" fn waiting_for_member(member: &str; cause) => "waiting for {member}: {cause}";
    "waiting-for-new-container" fn waiting_for_new_container(member: &str, error: &str) =>
        "waiting for {member}: {error}; the old container is still running";
    "container-not-reported" fn container_not_reported() => "its agent has not confirmed the new host plan";
    "container-stopping" fn container_stopping(timeout: Span) => "stopping the old container, for up to {timeout}";
    "container-not-stopped" fn container_not_stopped() => "Docker has not stopped the old container";
    "container-being-created" fn container_being_created() => "creating its container";
    "condition-with-detail" fn with_detail(condition: &Reason, detail: &str) => "{condition} ({detail})";

    "removal-waiting" fn removal_waiting(members: &str) => "waiting for members to be removed: {members}";
    "removal-done" fn removed() => "removed";
}
