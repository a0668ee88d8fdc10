//! Why a command does not fit the state. The audit log has its own, fixed texts for these: see `audited_refusals`.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, MemberId, Name, OperationId, Slot};

muster_model::reasons! {
    "host-not-lost" fn host_not_lost(host: &muster_model::ids::Name) => "host {host} is running";
    "secret-version-conflict" fn secret_version_conflict(secret: &str, present: u64, expected: u64) =>
        "secret `{secret}` is at version {present}, not {expected}";
    "secret-limit-exceeded" fn secret_limit_exceeded(secret: &str) =>
        "secret `{secret}` is too long, or there are too many secrets";
    "certificate-name-limit" fn certificate_name_limit(certificate: &str, limit: usize) =>
        "certificate `{certificate}` has more than {limit} names";
    "secret-without-next-value" fn secret_without_next_value(secret: &str) =>
        "secret `{secret}` has no pending value";
    "join-token-limit" fn join_token_limit(limit: usize) =>
        "the limit of {limit} join tokens is reached; wait for some to expire";
    "host-limit" fn host_limit(limit: usize) => "a platform can have at most {limit} hosts";
    "inventory-already-complete" fn inventory_already_complete(host: &Name) =>
        "the inventory of host {host} is already complete";
    "mesh-subnet-full" fn mesh_subnet_full(subnet: Ipv4Net) => "mesh subnet {subnet} has no free address";
    "agent-restarted-since-report" fn agent_restarted_since_report(host: &Name) =>
        "the agent of host {host} has restarted since this report";
    "host-not-entering-maintenance" fn host_not_entering_maintenance(host: &Name) =>
        "host {host} is not entering maintenance";
    "host-not-empty" fn host_not_empty(host: &str, members: &str) => "host {host} still has members: {members}";
    "address-blocks-in-use" fn address_blocks_in_use(host: &HostId, network: &Name) =>
        "host {host} still has members in network {network}";
    "host-plan-out-of-order" fn host_plan_out_of_order(counter: u64, host: &HostId, last: u64) =>
        "plan {counter} of host {host} does not follow plan {last}";
    "ca-rotation-already-running" fn ca_rotation_already_running() =>
        "a CA rotation is already in progress; see `muster ca show`";
    "ca-changed-concurrently" fn ca_changed_concurrently() =>
        "the CA has changed in the meantime; see `muster ca show`";
    "ca-too-large" fn ca_too_large(limit: usize) =>
        "a certificate or key of the new CA is longer than {limit} bytes";
    "ca-never-rotated" fn ca_never_rotated() => "the CA has never been rotated";
    "ca-rotation-mismatch" fn ca_rotation_mismatch() => "this CA rotation is not the one in progress";
    "ca-progress-already-recorded" fn ca_progress_already_recorded() => "the new certificate is already recorded";
    "ca-rotation-not-running" fn ca_rotation_not_running() => "no CA rotation is in progress";
    "ca-host-already-rotated" fn ca_host_already_rotated(host: &str) =>
        "host {host} already has a certificate from the new CA";
    "ca-rotation-incomplete" fn ca_rotation_incomplete() =>
        "the CA rotation is still waiting for certificates to be reissued";
    "no-member-to-restart" fn no_member_to_restart(service: &Name) =>
        "service `{service}` has no such member; see `muster ps {service}`";
    "no-member-to-replace" fn no_member_to_replace(service: &Name, slot: &u32) =>
        "service `{service}` has no member in slot {slot}";
    "rollback-of-child-service" fn rollback_of_child_service(service: &Name, owner: &Name) =>
        "`{service}` is part of `{owner}`; roll back `{owner}` instead";
    "removal-of-child-service" fn removal_of_child_service(service: &Name, owner: &Name) =>
        "`{service}` is part of `{owner}`; remove `{owner}` instead";
    "removal-of-backup-service" fn removal_of_backup_service(service: &Name) =>
        "`{service}` is part of the platform's backups; to stop them, remove `backup:` from the spec";
    "operation-already-advanced" fn operation_already_advanced(operation: OperationId) =>
        "operation {operation} has already advanced";
    "operation-already-ended" fn operation_already_ended(operation: OperationId) =>
        "operation {operation} has ended";
    "operation-not-paused" fn operation_not_paused(operation: OperationId) =>
        "operation {operation} is not paused";
    "removal-not-cancellable" fn removal_not_cancellable() =>
        "a removal cannot be cancelled: its members are already being removed";
    "operation-not-awaiting-fault" fn operation_not_awaiting_fault(operation: OperationId) =>
        "operation {operation} is not waiting for a fault";
    "operation-question-changed" fn operation_question_changed() => "the question changed; see `muster op ls`";
    "image-pin-changed" fn image_pin_changed(image: &str) => "the pin of {image} has changed";
    "member-id-in-use" fn member_id_in_use(member: MemberId) => "member number {member} is already in use";
    "member-id-invalid" fn member_id_invalid(member: MemberId) => "{member} is not a valid member number";
    "member-not-rendered" fn member_not_rendered(slot: &Slot) => "{slot} is not rendered yet";
    "record-limit-exceeded" fn record_limit_exceeded(key: &str) =>
        "record `{key}` is too long, or the service has too many records";
    "service-limit" fn service_limit(limit: usize) => "a platform can have at most {limit} services";
    "service-not-empty" fn service_not_empty(service: &Name) => "service `{service}` still has members";
    "address-block-in-use" fn address_block_in_use(block: Ipv4Net, network: &Name) =>
        "address block {block} of network {network} is in use";
    "member-id-out-of-order" fn member_id_out_of_order(next: MemberId, member: MemberId) =>
        "the next member number is {next}, not {member}";
    "member-limit" fn member_limit(limit: usize) => "a platform can have at most {limit} members";
    "placement-host-down" fn placement_host_down(host: &Name) => "host {host} is down";
    "slot-in-use" fn slot_in_use(slot: &Slot) => "{slot} already has a member";
    "address-outside-host-blocks" fn address_outside_host_blocks(address: Ipv4Addr, host: &str) =>
        "{address} is not in an address block of host {host}";
    "address-in-use" fn address_in_use(address: Ipv4Addr) => "address {address} is in use";
    "member-needs-rolling-update" fn member_needs_rolling_update(slot: &Slot) =>
        "{slot} is running; only a rolling update can re-create its container";
    "member-without-pending-revision" fn member_without_pending_revision(slot: &Slot) =>
        "{slot} has no pending revision";
    "no-such-earlier-revision" fn no_such_earlier_revision(service: &Name) =>
        "service `{service}` has no such earlier revision";
    "spec-for-other-platform" fn spec_for_other_platform(written: &Name, platform: &Name) =>
        "the spec is for platform {written}, but this platform is {platform}";
    "service-missing-from-spec" fn service_missing_from_spec(service: &Name) =>
        "service `{service}` is missing from the spec; to delete it, run `muster service remove {service} --keep-data|--destroy-data`";
    "service-name-unavailable" fn service_name_unavailable(service: &Name) =>
        "service `{service}` is being removed, or is part of another service";
    "job-already-running" fn job_already_running(job: &Name) => "job `{job}` is already running";
    "job-not-running" fn job_not_running(job: &Name) => "job `{job}` is not running";
}
