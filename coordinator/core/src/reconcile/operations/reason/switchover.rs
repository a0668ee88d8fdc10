//! Reasons of switchovers.

use muster_model::ids::Name;

muster_model::reasons! {
    "switchover-started" fn started(service: &Name, slot: u32) => "switchover to {service}/{slot}";
    "switchover-to-best-candidate" fn started_to_best() => "switchover to the best candidate";
    "switchover-awaits-agent" fn awaiting_agent() => "waiting for the agent to perform the switchover";
    "switchover-awaits-primary" fn awaiting_primary() => "waiting for the new primary to be reported";
    "switchover-refused" fn refused(error: &str) => "switchover refused: {error}";
    "switchover-failed" fn failed(error: &str) => "switchover failed: {error}";
    "switchover-interrupted" fn interrupted() => "switchover interrupted; its result is unknown";
    "switchover-done" fn done(service: &Name, slot: u32) => "{service}/{slot} is the primary";
}
