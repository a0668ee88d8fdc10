//! Why a member is not started, or not replaced automatically.

use std::fmt::Display;

use muster_model::ids::Name;

muster_model::reasons! {
    "start-host-down" fn host_down(host: &str) => "host {host} is down";
    "start-awaits-secrets" fn awaiting_secrets() => "waiting for its secrets to be generated";
    "start-member-retiring" fn retiring() => "the member is being retired";
    "start-awaits-configuration" fn awaiting_configuration() => "waiting for its configuration to be generated";
    "start-awaits-service" fn starts_first(service: impl Display) => "waiting for {service} to start";

    "auto-replace-host-up" fn host_up() => "its host is up";
    "auto-replace-host-in-maintenance" fn host_in_maintenance() [HostUnavailable] => "its host is in maintenance";
    "auto-replace-host-not-rejoined" fn host_not_rejoined() =>
        "its host has not rejoined since the control plane was recovered, so the member may still be running";
    "auto-replace-stop-unconfirmed" fn stop_unconfirmed() =>
        "it must never run on two hosts, and its stop is not confirmed";
    "auto-replace-delay" fn host_may_return() => "waiting for its host to return until `replace_after` has passed";
    "auto-replace-not-bootstrapped" fn not_bootstrapped() => "the service is not bootstrapped yet";
    "auto-replace-target-unstable" fn target_unstable(target: &Name) => "target host {target} was down recently";
}
