//! Reasons of updates, rollbacks and restarts.

use std::fmt::Display;

use muster_model::ids::Name;
use muster_model::reason::Reason;

muster_model::reasons! {
    "update-awaits-configuration" fn awaiting_configuration() =>
        "waiting for the members' configuration to be generated";
    "update-recreating" fn recreating(service: &Name, slot: u32) => "re-creating {service}/{slot}";
    "update-done" fn done() => "all members are at the latest revision";
    "update-version-refused" fn version_refused(error: impl Display) => "the update cannot continue: {error}";
    /// Drops the signals of `error`: only the kind's acceptance resumes the update.
    "update-rejected" fn rejected(error: &Reason) [UpdateRejected] =>
        "{error}; the update resumes automatically once this is fixed";
    "update-deferred" fn deferred(first: &Name; cause) => "deferred until {first} is updated: {cause}";
    "update-rolling-back" fn rolling_back(error: &Reason) => "{error}; rolling back";

    "restart-restarting" fn restarting(service: &Name, slot: u32) => "restarting {service}/{slot}";
    "restart-done" fn restart_done() => "all requested members were restarted";
    "restart-blocked-by-update" fn restart_blocked(service: &Name, slot: u32, root: &Name) =>
        "cannot restart {service}/{slot}: an update is unfinished, and too few members would remain available; \
         finish it with `muster service update {root}`";
}
