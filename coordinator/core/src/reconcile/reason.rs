//! Reasons that several reconcilers share.

use std::fmt::Display;

muster_model::reasons! {
    "gateway-named-by-dns" fn named_by_dns(gateway: impl Display, slot: u32) =>
        "DNS names its host; set `entry` in the spec, or run `muster service replace {gateway}/{slot}` and change the records";
    "unsupported-service-kind" fn unknown_kind() => "this version of Muster does not support the service's kind";
    "service-being-removed" fn service_being_removed() => "the service is being removed";
    "no-other-eligible-host" fn no_other_host() => "no other host is eligible";
    /// `error` is the scheduler's list of rejected hosts.
    "member-unplaceable" fn unplaceable(member: impl Display, error: impl Display) =>
        "{error}";
    "stop-guard-failed" fn stop_guard_failed(member: impl Display, guard: &str) [StopGuardFailed] =>
        "{member} cannot be stopped: guard `{guard}` failed";
}
