//! Reasons of updates, rollbacks, restarts and stops.

use std::fmt::Display;

use muster_model::ids::{MemberId, Name, Revision, Slot};
use muster_model::reason::Reason;
use muster_model::time::Millis;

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
    "deploy-crash-loop" fn crash_loop(member: &Slot, detail: &str) => "the new {member} keeps failing: {detail}";
    "update-server-errors" fn server_errors() =>
        "the gateways get mostly server errors from the new members, and did not from the old ones; see `muster logs` of the app";
    "update-warming-up" fn warming_up(span: Millis) =>
        "the new member responds with server errors; waiting up to {span} for it to recover";
    "deploy-member-unstable" fn unstable(member: &Slot, span: Millis) =>
        "the new {member} has exited; waiting until it has run for {span}";
    "deploy-awaits-migration" fn awaiting_migration(job: &Name) => "waiting for the migration {job}";
    "update-rolling-back" fn rolling_back(error: &Reason) => "{error}; rolling back";

    "update-starting-beside" fn starting_beside(member: &str) => "starting a new {member} beside the old one";
    /// `member` names the slot and its host.
    "update-awaits-successor" fn awaiting_successor(member: &str, detail: &str) =>
        "waiting for {member}: {detail}; the old member is still running";
    "update-successor-obsolete" fn successor_obsolete(member: MemberId) =>
        "discarding new member {member}: the spec changed, or a host or member was lost";
    "update-awaits-room" fn awaiting_room(member: &Slot) => "waiting for the old {member} to be removed";
    "update-stops-first" fn no_room_beside(member: &Slot, error: impl Display) =>
        "stopping {member} first, because there is no room for an extra member: {error}";
    "update-no-room-for-blue-green" fn no_room_for_all(error: impl Display) =>
        "a blue-green update needs room for a second set of members: {error}";

    "update-checking-accounts" fn checking_accounts() => "checking the users and databases of its dependencies";
    "update-accounts-failed" fn accounts_failed(member: impl Display, error: &str) =>
        "cannot create the users and databases on {member}: {error}";
    "update-prerequisites-changed" fn prerequisites_changed() => "the spec changed; checking the prerequisites again";
    "update-prerequisites-met" fn prerequisites_met(revision: Revision) => "revision {revision} can start";
    "update-awaits-earlier-run" fn awaiting_earlier_run(job: &Name) => "waiting for an earlier run of job {job} to end";
    "update-starting-job" fn starting_job(job: &Name, detail: &str) => "starting job {job}: {detail}";
    "update-running-job" fn running_job(job: &Name) => "running job {job}";
    "update-job-failed" fn job_failed(job: &Name; result) => "job {job} {result}";
    "update-of-stopped-service" fn service_is_stopped() => "the service is stopped; it starts at the latest revision";

    "stop-cancelling-jobs" fn cancelling_jobs() => "cancelling its running jobs";
    "stop-stopping" fn stopping(member: &Slot) => "waiting for {member} to stop";
    "stop-done" fn stopped() => "all members are stopped; their data is kept";
    "stop-done-host-down" fn stopped_except(member: &Slot, host: &str) =>
        "stopped; {member} may run until its host {host} is reachable again";
    "start-done" fn started() => "its members are starting";
    "stop-needs-upgrade" fn stop_needs_upgrade() =>
        "this needs Muster 0.2.0 or later on every coordinator and on at least one host; see `muster upgrade`";
    "stop-unsupported" fn stop_unsupported(service: &Name, kind: &Name) =>
        "only apps and gateways can be stopped; `{service}` is of kind `{kind}`, whose failover and recovery would treat a \
         full stop as an outage; stop the apps that use it instead";
    "operation-not-for-jobs" fn not_for_jobs(job: &Name, owner: &Name) =>
        "`{job}` is a job of `{owner}`; run it with `muster service run {job}`, or change `{owner}`";

    "restart-restarting" fn restarting(service: &Name, slot: u32) => "restarting {service}/{slot}";
    "restart-done" fn restart_done() => "all requested members were restarted";
    "restart-blocked-by-update" fn restart_blocked(service: &Name, slot: u32, root: &Name) =>
        "cannot restart {service}/{slot}: an update is unfinished, and too few members would remain available; \
         finish it with `muster service update {root}`";
}
