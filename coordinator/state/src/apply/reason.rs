//! The events that applying a command records.

use std::net::{IpAddr, Ipv4Addr};

use muster_model::ids::{MemberId, Name, OperationId, Revision};
use muster_model::spec::Span;

/// The code of [`service_created`].
pub const SERVICE_CREATED: &str = "service-created";
/// The code of [`host_went_down`].
pub const HOST_DOWN: &str = "host-went-down";
/// The code of [`docker_stopped_responding`].
pub const DOCKER_STOPPED: &str = "docker-stopped-responding";
/// The code of [`member_changed`].
pub const MEMBER_CHANGED: &str = "member-changed";
/// The code of [`member_ready`].
pub const MEMBER_READY: &str = "member-became-ready";

muster_model::reasons! {
    "disk-restored" fn disk_restored(age: muster_model::time::Millis) => "has returned with its disk as it was {age} ago";
    "member-accepts-restore" fn member_accepts_restore() => "starts on the older data of the restored disk";
    "host-given-up" fn host_given_up(name: &muster_model::ids::Name) => "was given up, and is named {name} until it is removed";
    "time-corrected" fn time_corrected(ahead: muster_model::time::Millis) => "its time was {ahead} ahead of the coordinators' clocks, and was set back";
    "mass-failure-hold-released" fn mass_failure_hold_released() => "an operator released the hold on automatic repairs";
    "coordinator-removed" fn coordinator_removed(name: &Name, node: u64) =>
        "coordinator {name} ({node}) was removed";
    "secret-stored" fn secret_stored() => "secret stored";
    "secret-changed" fn secret_changed(version: u64) => "secret rotated to version {version}";
    "certificate-revocation-recorded" fn certificate_revocation_recorded(serial: &str, why: &str) =>
        "certificate {serial} revoked: {why}";
    "host-rejoined" fn host_rejoined(address: IpAddr) => "rejoined with address {address}";
    "host-joined" fn host_joined(address: IpAddr, mesh_address: Ipv4Addr) =>
        "joined with address {address}, mesh address {mesh_address}";
    "inventory-complete" fn inventory_complete() => "inventory complete; normal management resumes";
    "inventory-has-unknown-members" fn inventory_has_unknown_members(members: &str) =>
        "found members that are not in the spec: {members}";
    "host-impaired" fn host_impaired(cause: &str) => "taken out of service: {cause}";
    "host-returned-to-service" fn host_returned_to_service() => "returned to service";
    "host-went-down" fn host_went_down() => "down: no heartbeat from its agent";
    "agent-started" fn agent_started() => "up: agent started";
    "heartbeat-resumed" fn heartbeat_resumed() => "up: heartbeat resumed";
    "docker-responding" fn docker_responding() => "Docker is responding";
    "docker-stopped-responding" fn docker_stopped_responding() => "Docker is not responding";
    "host-condition" fn host_condition(condition: &str, detail: &str) => "{condition}: {detail}";
    "host-entered-maintenance" fn host_entered_maintenance() => "stopping all members for maintenance";
    "host-shutdown-ended" fn host_shutdown_ended() => "the maintenance for its shutdown has ended";
    "host-removed" fn host_removed() => "removed from the platform";
    "ca-rotation-started" fn ca_rotation_started() =>
        "CA rotation started; the old CA stays trusted until all certificates are reissued";
    "ca-certificate-reissued" fn ca_certificate_reissued() => "has a certificate from the new CA";
    "ca-rotation-skips-host" fn ca_rotation_skips_host() => "skipped by the CA rotation; the host must join again";
    "ca-rotated" fn ca_rotated() [CaRotated] => "CA rotation complete; the old CA is no longer trusted";
    "operation-superseded" fn operation_superseded(kind: &str) => "superseded by a {kind} operation";
    "operation-starting" fn operation_starting() => "starting";
    "operation-started" fn operation_started(operation: OperationId, kind: &str, actor: &str) =>
        "operation {operation} ({kind}) started by {actor}";
    "image-pinned" fn image_pinned(revision: Revision, image: &str, content: &str) =>
        "revision {revision} runs {image} at {content}";
    "image-repinned" fn image_repinned(image: &str, content: &str) =>
        "no host has the pinned content of {image}; pinned to {content} instead";
    "service-adopted" fn service_adopted() => "adopted from the members found on its hosts";
    "member-start-requested" fn member_start_requested() => "start requested";
    "member-stop-requested" fn member_stop_requested() => "stop requested";
    "member-restart-requested" fn member_restart_requested() => "restart requested";
    "member-outgoing" fn member_outgoing(member: &MemberId) =>
        "replacing member {member}; it keeps running until its replacement is ready";
    "member-fenced-off" fn member_fenced_off(member: &MemberId) => "member {member} is fenced off from its peers";
    "member-unfenced" fn member_unfenced(member: &MemberId) =>
        "member {member} is no longer fenced off from its peers";
    "service-bootstrapped" fn service_bootstrapped() => "cluster bootstrapped; it will not be initialized again";
    "service-deleted" fn service_deleted() => "removed";
    "member-placed" fn member_placed(member: MemberId, host: &str) => "member {member} placed on {host}";
    "member-recreation-requested" fn member_recreation_requested(revision: Revision) =>
        "re-creating at revision {revision}";
    "member-retired" fn member_retired(member: MemberId, why: &str) => "member {member} is retired: {why}";
    "spec-rolled-back" fn spec_rolled_back(revision: Revision) =>
        "rolled back to an earlier spec, as revision {revision}";
    "member-removed" fn member_removed(member: MemberId, host: &str) => "member {member} removed from {host}";
    "platform-created" fn platform_created(platform: &Name) => "platform {platform} created";
    "deploy-started" fn deploy_started(image: &str) => "deploying {image}";
    "spec-applied" fn spec_applied(services: usize) => "spec applied: {services} services";
    "scheduling-changed" fn scheduling_changed(scheduling: &str) => "scheduling is now {scheduling}";
    "service-created" fn service_created(kind: &Name) => "service of kind {kind} created";
    /// `changes` lists what was observed, such as `running, role replica`.
    "member-changed" fn member_changed(changes: &str) => "{changes}";
    "member-became-primary" fn member_became_primary(changes: &str) [BecamePrimary] => "{changes}";
    "member-became-ready" fn member_ready(; cause) => "{cause}";
    "operation-progress" fn operation_progress(operation: OperationId; note) => "operation {operation}: {note}";
    "operation-steered" fn operation_steered(operation: OperationId, actor: &str, verb: &str) =>
        "operation {operation}: {actor} sent `{verb}`";
    "operation-ended" fn operation_ended(operation: OperationId, kind: &str, outcome: &str; status) =>
        "operation {operation} ({kind}) {outcome}: {status}";
    "member-draining" fn member_draining(member: MemberId) => "member {member} is leaving the gateways";
    "member-withdrawn" fn member_withdrawn(member: MemberId) => "no gateway sends new requests to member {member}";
    "member-drain-ended" fn member_drain_ended(member: MemberId) => "member {member} is no longer being drained";
    "member-took-over" fn member_took_over(member: MemberId) => "member {member} takes over the slot";
    "job-run-requested" fn job_requested(run: u64, trigger: &str) => "run {run} requested by {trigger}";
    "job-run-skipped" fn job_skipped(run: u64) => "scheduled run skipped: run {run} has not ended";
    "job-run-ended" fn job_ended(run: u64; result) => "run {run} {result}";
    "job-succeeded" fn job_succeeded() => "succeeded";
    "job-exited" fn job_exited(exit_code: i64) => "exited with code {exit_code}";
    "job-exited-with-hint" fn job_exited_with_hint(exit_code: i64, hint: &str) => "exited with code {exit_code} ({hint})";
    "job-timed-out" fn job_timed_out(timeout: Span) => "exceeded its timeout of {timeout}";
    "job-not-started" fn job_not_started(cause: &str) => "did not start in time ({cause})";
    "job-host-lost" fn job_host_lost(host: &str) => "was lost with host {host}";
    "job-result-unknown" fn job_vanished() => "ended without an exit code";
    "job-cancelled" fn job_cancelled() => "was cancelled";
}
