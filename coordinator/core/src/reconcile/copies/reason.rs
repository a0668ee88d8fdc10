//! Reasons of moves and of failovers to a standby.

use std::fmt::Display;

use muster_model::ids::{Name, Slot};
use muster_model::plan::{CopyProblem, CopyProgress};

muster_model::reasons! {
    "volume-no-host" fn no_host() => "no other open host that `place` allows can take its volumes";
    "volume-host-unfit" fn does_not_fit(error: impl Display) => "its volumes cannot move: {error}";
    "volume-awaits-reuse" fn awaiting_old_volumes(host: &Name) =>
        "its old volumes on host {host} become the standby once it is ready";
    "volume-copying" fn copying(member: &Slot, host: &str) => "copying the volumes of {member} to {host} while it runs";
    "volume-copy-progress" fn progress(member: &Slot, host: &str, sent: &CopyProgress) =>
        "copying the volumes of {member} to {host} while it runs: {sent}";
    "volume-copy-failing" fn failing(member: &Slot, host: &str, problem: &CopyProblem) =>
        "cannot copy the volumes of {member} to {host}: {problem}";
    "volume-awaits-image" fn awaiting_image(member: &Slot, host: &str) => "waiting for the image of {member} on {host}";
    "volume-in-use" fn in_use(service: &Name) => "waiting for a job, backup or operation of {service} to end";
    "volume-last-pass" fn last_pass(member: &Slot, host: &str) => "stopping {member} and copying its last changes to {host}";
    "volume-source-unavailable" fn source_unavailable(member: &Slot, host: &str) =>
        "the volumes of {member} on host {host} are unavailable";
    "volume-needs-confirm-lost" fn needs_confirmation(member: &Slot, host: &str, age: impl Display) =>
        "the volumes of {member} on host {host} are unavailable; to start from the standby copy, which is {age} old, \
         make sure that the member is not running there, and use --confirm-lost";
    "volume-fencing" fn fencing(member: &Slot, host: &str) => "fencing {member}, then starting from its standby on {host}";
}
