//! Reasons of replacements. `member` names a slot, such as `orders/2`.

use std::fmt::Display;

use muster_model::ids::{MemberId, Name, Slot};

muster_model::reasons! {
    "replace-keeping-old-member" fn keeping_old(member: &str, host: &Name) =>
        "keeping {member} on {host} running until its replacement is ready";
    "replace-stopping" fn stopping(member: &str, host: &Name) => "stopping {member} on {host} before it is fenced";
    "replace-fencing" fn fencing(member: &str, host: &Name) => "fencing {member} on {host}";
    "replace-aborted" fn aborted(member: &str, peer: &str) =>
        "{member} returns to service because {peer} has failed; retry when all servers are ready";
    "replace-removing" fn removing(member: &str, host: &Name) => "removing {member} from {host}";
    "replace-checking-guard" fn checking_guard(member: &str, guard: &str) =>
        "checking guard `{guard}` before removing {member}";
    "replace-awaits-agent" fn awaiting_agent(member: &str) => "waiting for the agent of {member}";
    "replace-guard-failed" fn guard_failed(member: &str, error: &str) [RemovalGuardFailed] =>
        "{member} cannot be removed: {error}";
    "replace-guard-interrupted" fn guard_interrupted(member: &str) => "the guard check for {member} was interrupted";
    "resumed-removal-allowed" fn resumed(service: &Name, slot: u32) => "resumed: {service}/{slot} can now be removed";
    "replace-awaits-placement" fn awaiting_placement(member: &str) => "waiting for {member} to be placed";
    "replace-awaits-host" fn awaiting_host(member: &str, error: impl Display) =>
        "waiting for a host for {member}: {error}";
    "replace-placement-blocked" fn placement_blocked(member: &str; cause) => "waiting to place {member}: {cause}";
    "replace-starting" fn starting(member: &str, host: &Name) => "starting {member} on {host}";
    "replace-awaits-catch-up" fn awaiting_catch_up(member: &str, host: &Name) =>
        "{member} is ready; waiting for all members to catch up before removing the old member from {host}";
    "replace-removing-old-member" fn removing_old(member: &str, host: &Name) =>
        "{member} is ready; removing the old member from {host}";
    "replace-done" fn done(member: &str, id: MemberId, host: &Name) => "{member} is now member {id} on {host}";

    "replace-slot-empty" fn slot_empty(service: &Name, slot: u32) => "`{service}` has no member in slot {slot}";
    "replace-member-gone" fn member_gone() => "the member no longer exists";
    "replace-on-hold" fn on_hold(hold: impl Display) => "replacements are suspended: {hold}";
    "replace-only-copy-lost" fn only_copy_lost(member: &Slot) =>
        "{member} had the only copy of its data: mount or restore its data directory; if that is impossible, \
         remove the service and apply the spec again";
    "replace-only-copy" fn only_copy(member: &Slot, host: &str) =>
        "{member} has the only copy of its data and cannot be replaced while host {host} is up";
    "replace-only-copy-stopped" fn only_copy_stopped(member: &Slot, host: &str) =>
        "{member} has the only copy of its data and cannot be replaced while host {host} is up; \
         start it again with `muster host uncordon {host}`";
    "replace-may-still-run" fn may_still_run(member: &Slot, host: &str) =>
        "{member} may still be running on unreachable host {host}; if the host is permanently lost, use --confirm-lost";
    "replace-not-bootstrapped" fn not_bootstrapped(service: &Name) => "{service} is not bootstrapped yet";
    /// `peer` names the slot and its host.
    "replace-peer-not-ready" fn peer_not_ready(peer: &str) => "{peer} is not ready";
    "replace-peer-not-ready-host-lost" fn peer_not_ready_host_lost(peer: &str, lost: &str) =>
        "{peer} is not ready; if host {lost} is permanently lost, use --confirm-lost";
    "replace-needs-confirm-lost" fn needs_confirm_lost(; cause) =>
        "use --confirm-lost if the member's data is permanently lost; otherwise the replacement must wait: {cause}";
}
