//! How the audit log records a refused command.
//!
//! Like those of `summary`, these texts are hashed into the audit chain, so every version must produce the ones of
//! Muster 0.1: do not reword them. A refusal that 0.1 did not have is recorded by its code.

use muster_model::reason::Reason;

use super::Refusal;
use crate::state::command::Rejected;

/// The text for each code of `refusals`, with the names of its data in braces.
const TEXTS: &[(&str, &str)] = &[
    ("secret-version-conflict", "secret `{secret}` has version {present}, not {expected}"),
    ("secret-limit-exceeded", "secret `{secret}` is too long, or there are too many secrets"),
    ("certificate-name-limit", "certificate `{certificate}` has more than {limit} names"),
    ("secret-without-next-value", "`{secret}` has no next value"),
    ("join-token-limit", "there are {limit} join tokens already: let them expire"),
    ("host-limit", "a platform has at most {limit} hosts"),
    ("inventory-already-complete", "the inventory of host {host} was taken already"),
    ("mesh-subnet-full", "the mesh's subnet {subnet} has no address left"),
    ("agent-restarted-since-report", "host {host} is in another boot"),
    ("host-not-entering-maintenance", "host {host} is not being prepared for maintenance"),
    ("host-not-empty", "host {host} still has {members}"),
    ("address-blocks-in-use", "host {host} has members in network {network}"),
    ("host-plan-out-of-order", "plan {counter} of host {host} does not follow {last}"),
    ("ca-rotation-already-running", "a rotation of the CA is under way already: `muster ca show`"),
    ("ca-changed-concurrently", "the CA was changed meanwhile: `muster ca show`"),
    ("ca-too-large", "a part of the new CA is longer than {limit} bytes"),
    ("ca-never-rotated", "the CA was never changed"),
    ("ca-rotation-mismatch", "this is not the rotation that is under way"),
    ("ca-progress-already-recorded", "this is known already"),
    ("ca-rotation-not-running", "no rotation of the CA is under way"),
    ("ca-host-already-rotated", "host {host} has a certificate of the new CA already"),
    ("ca-rotation-incomplete", "the rotation of the CA waits for somebody"),
    ("no-member-to-restart", "`{service}` has no such member"),
    ("no-member-to-replace", "`{service}` has no member in slot {slot}"),
    ("rollback-of-child-service", "`{service}` belongs to `{owner}`: roll that back"),
    ("removal-of-child-service", "`{service}` belongs to `{owner}`: remove that"),
    ("operation-already-advanced", "operation {operation} has moved on"),
    ("operation-already-ended", "operation {operation} has ended"),
    ("operation-not-paused", "operation {operation} does not wait for an operator"),
    ("removal-not-cancellable", "a removal cannot be cancelled: its members are going already"),
    ("operation-not-awaiting-fault", "operation {operation} does not wait for a fault"),
    ("operation-question-changed", "the question changed: `muster op ls`"),
    ("image-pin-changed", "the pin of {image} has changed"),
    ("member-id-in-use", "member {member} is another one here"),
    ("member-id-invalid", "no member ever had the number {member}"),
    ("member-not-rendered", "{slot} is not rendered"),
    ("record-limit-exceeded", "`{key}` is too long, or one record too many"),
    ("service-limit", "a platform has at most {limit} services"),
    ("service-not-empty", "service `{service}` still has members"),
    ("address-block-in-use", "block {block} of {network} is taken"),
    ("member-id-out-of-order", "the next member is {next}, not {member}"),
    ("member-limit", "a platform has at most {limit} members"),
    ("placement-host-down", "host {host} is down"),
    ("slot-in-use", "{slot} is taken"),
    ("address-outside-host-blocks", "{address} is in no block of host {host}"),
    ("address-in-use", "{address} is taken"),
    ("member-needs-rolling-update", "{slot} runs: a new container needs its turn"),
    ("member-without-pending-revision", "{slot} has nothing new"),
    ("no-such-earlier-revision", "`{service}` has no such earlier revision"),
    ("spec-for-other-platform", "the spec is for platform {written}, this is {platform}"),
    (
        "service-missing-from-spec",
        "service `{service}` is not in the spec; absence never deletes: `muster service remove {service} --keep-data|--destroy-data` first",
    ),
    ("service-name-unavailable", "service `{service}` is being removed, or belongs to another service"),
];

/// What follows the command's summary.
pub fn ending(refusal: &Refusal) -> String {
    let why = match refusal {
        Refusal::Rejected(rejected) => of_rejected(rejected),
        Refusal::Unfit(reason) => of_reason(reason),
    };
    format!(": refused, {why}")
}

fn of_rejected(rejected: &Rejected) -> String {
    match rejected {
        Rejected::Stale { about, seen, now } => {
            format!("decided on entry {seen}, but {about} changed at {now}")
        }
        Rejected::NotInitialised => {
            "the platform is not initialised: run `muster-coordinator init`".to_owned()
        }
        Rejected::Unknown { what, name } => format!("there is no {what} `{name}`"),
        Rejected::Exists { what, name } => format!("{what} `{name}` exists already"),
        Rejected::Held { service, operation, kind } => {
            format!("operation {operation} ({kind}) holds `{service}`: `muster op watch {operation}`")
        }
        Rejected::Token { why } => format!("this join token {why}: make a new one with `muster token`"),
        Rejected::Unfit { code, .. } => code.clone(),
    }
}

fn of_reason(reason: &Reason) -> String {
    let Some((_, template)) = TEXTS.iter().find(|(code, _)| *code == reason.code()) else {
        return reason.code().to_owned();
    };
    let data = reason.data();
    let parts = template.split(['{', '}']).enumerate();
    parts.map(|(at, part)| data.get(part).filter(|_| at % 2 == 1).map_or(part, String::as_str)).collect()
}

#[cfg(test)]
mod tests {
    use muster_model::ids::OperationId;

    use super::*;
    use crate::apply::{refusals, unfit, unknown};

    #[test]
    fn a_refusal_is_audited_in_the_words_of_0_1() {
        for (refusal, text) in [
            (
                unfit(&refusals::operation_not_paused(OperationId(4))),
                "operation 4 does not wait for an operator",
            ),
            (
                unfit(&refusals::secret_version_conflict("{present}", 2, 1)),
                "secret `{present}` has version 2, not 1",
            ),
            (unknown("host", "h9"), "there is no host `h9`"),
        ] {
            assert_eq!(ending(&refusal), format!(": refused, {text}"));
        }
    }
}
