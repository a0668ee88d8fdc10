//! Why a member is not started, stopped or replaced yet.

use std::fmt::Display;

use muster_model::ids::{Name, Slot};
use muster_model::spec::Span;
use muster_model::view::HealthWord;

muster_model::reasons! {
    "start-awaits-standby-stop" fn awaiting_standby_stop(host: &str) =>
        "waiting for its standby on host {host} to stop; if that host is permanently lost, run `muster host remove {host}`";
    "drain-leaving-entry" fn leaving_entry(member: &Slot) => "waiting until the entry point no longer leads to {member}";
    "start-host-down" fn host_down(host: &str) => "host {host} is down";
    "start-awaits-secrets" fn awaiting_secrets() => "waiting for its secrets to be generated";
    "start-member-retiring" fn retiring() => "the member is being retired";
    "start-awaits-configuration" fn awaiting_configuration() => "waiting for its configuration to be generated";
    "start-awaits-service" fn starts_first(service: impl Display) => "waiting for {service} to start";
    "service-stopped" fn service_stopped(service: &Name) =>
        "it is stopped; start it with `muster service start {service}`";

    "awaiting-dependency" fn awaiting_dependency(service: &Name; cause) => "waiting for {service}: {cause}";
    "dependency-missing" fn dependency_missing() => "it does not exist";
    "dependency-not-running" fn dependency_not_running() => "it is not running yet";
    "dependency-unavailable" fn dependency_unavailable(service: &Name, health: HealthWord, reasons: &str) =>
        "{service} is {health} ({reasons})";
    "dependency-updating" fn dependency_updating() => "it is being updated";
    "dependency-without-accounts" fn dependency_without_accounts() => "its users have not been created yet";
    "verifying-dependencies" fn verifying_dependencies() => "checking its dependencies";
    "awaiting-settings-check" fn awaiting_settings_check() => "its settings have not passed the server's check";
    "awaiting-job" fn awaiting_job(job: &Name) => "waiting for job {job} to succeed";

    "drain-leaving-gateways" fn leaving_gateways(member: &Slot) => "removing {member} from the gateways";
    "drain-awaits-gateway" fn awaiting_gateway(member: &Slot, gateway: &Slot, host: &str) =>
        "waiting for {gateway} on {host} to stop sending requests to {member}";
    "drain-finishing-requests" fn finishing_requests(member: &Slot, period: Span) =>
        "giving the requests in flight on {member} {period} to finish";
    "drain-complete" fn drained(member: &Slot) => "{member} has been drained";

    "auto-replace-host-up" fn host_up() => "its host is up";
    "auto-replace-per-host" fn bound_to_host() => "the service runs one member per host, so it is never replaced on another one";
    "auto-replace-host-in-maintenance" fn host_in_maintenance() [HostUnavailable] => "its host is in maintenance";
    "auto-replace-host-not-rejoined" fn host_not_rejoined() =>
        "its host has not rejoined since the control plane was recovered, so the member may still be running";
    "auto-replace-stop-unconfirmed" fn stop_unconfirmed() =>
        "it must never run on two hosts, and its stop is not confirmed";
    "auto-replace-delay" fn host_may_return() => "waiting for its host to return until `replace_after` has passed";
    "auto-replace-failover-first" fn failover_first(owner: &Name) => "waiting for the failover of {owner}";
    "auto-replace-host-reachable" fn agent_may_return() => "its host responds to ping; waiting for the agent to reconnect";
    "auto-replace-not-bootstrapped" fn not_bootstrapped() => "the service is not bootstrapped yet";
    "auto-replace-target-unstable" fn target_unstable(target: &Name) => "target host {target} was down recently";
}
