//! Reasons that several kinds and the reconcilers share.

use std::fmt::Display;

use muster_model::ids::Name;

muster_model::reasons! {
    /// `member` names the slot and its host, as [`super::parts::title`] does.
    "member-not-ready" fn member_not_ready(member: &str; cause) => "{member}: {cause}";
    "host-down" fn host_down() [HostUnavailable] => "host is down";
    "host-in-maintenance" fn host_in_maintenance() [HostUnavailable] => "host is in maintenance";
    "not-started" fn not_started() => "not started yet";
    "container-not-created" fn container_not_created(service: &Name, error: &str) => "container not created: {error}";
    "new-container-not-created" fn new_container_not_created(service: &Name, error: &str) =>
        "the old container is still running because the new one cannot be created: {error}";
    "writes-fail-on-disk" fn writes_fail_on_disk(member: &str, error: &str) => "writes fail on {member}: {error}";
    "writes-fail" fn writes_fail(member: &str) => "writes fail: the write check does not succeed on {member}";
    "no-status" fn no_status() => "no status reported yet";
    /// A member's own description of its condition.
    "member-condition" fn member_condition(detail: &str) => "{detail}";
    "not-running" fn not_running() => "not running";
    "not-ready" fn not_ready() => "not ready";
    "not-caught-up" fn not_caught_up() => "has not caught up";
    "slots-unfilled" fn slots_unfilled(filled: usize, wanted: u32) => "only {filled} of {wanted} members are placed";
    "single-member" fn single_member() => "the service has only one member, so there is no replica to switch to";
    "no-primary-role" fn no_primary_role(kind: impl Display) => "a service of kind `{kind}` has no primary to switch";
    "not-scalable" fn not_scalable(kind: impl Display) => "a service of kind `{kind}` cannot be scaled";
    "rotation-unsupported" fn rotation_unsupported(kind: impl Display) =>
        "password rotation is not supported for a service of kind `{kind}`";
    "bootstrap-awaits-placement" fn bootstrap_awaits_placement(service: &Name, placed: usize, wanted: u32) =>
        "waiting for all members of {service} to be placed ({placed} of {wanted})";
    "secret-gone" fn secret_gone(secret: &str) => "secret {secret} no longer exists";
    "generating-passwords" fn generating_passwords() => "generating new passwords";
    "rotation-awaits-member" fn rotation_awaits_member(; cause) => "waiting for {cause}";
    "rotation-task" fn rotation_task(service: &Name, slot: u32) => "applying and verifying the new passwords on {service}/{slot}";
    "rotation-task-failed" fn rotation_task_failed(service: &Name, slot: u32, error: &str) =>
        "cannot apply or verify the new passwords on {service}/{slot}: {error}";
    "secrets-rotated" fn secrets_rotated(secrets: &str) => "rotated {secrets}";
}
