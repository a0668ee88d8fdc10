//! The checks and findings of a `Hello` on the wire: typed fields, and the feature strings of 0.1 beside them.

pub use muster_model::compat::features::{Checks, Findings};
use muster_proto::identity as pb;

/// Adds checks to a request, in both forms.
pub fn write_checks(request: &mut pb::HelloRequest, checks: &Checks) {
    request.features.splice(..0, checks.write());
    let Checks { key_digest, reachability, clock_ms } = checks.clone();
    request.checks = Some(pb::Checks { key_digest, reachability, clock_ms });
}

/// The checks in a request of any version.
#[must_use]
pub fn read_checks(request: &pb::HelloRequest) -> Checks {
    match request.checks.clone() {
        Some(pb::Checks { key_digest, reachability, clock_ms }) => {
            Checks { key_digest, reachability, clock_ms }
        }
        None => Checks::read(&request.features),
    }
}

/// Adds findings to the reply to these checks, in both forms.
pub fn write_findings(reply: &mut pb::HelloReply, checks: &Checks, findings: Findings) {
    reply.features.extend(findings.write(checks));
    let Findings { key_unknown, caller_unreachable, clock_agrees, disk_full } = findings;
    reply.findings = Some(pb::Findings { key_unknown, caller_unreachable, clock_agrees, disk_full });
}

/// The findings in a reply of any version to these checks.
#[must_use]
pub fn read_findings(reply: &pb::HelloReply, checks: &Checks) -> Findings {
    match reply.findings {
        Some(pb::Findings { key_unknown, caller_unreachable, clock_agrees, disk_full }) => {
            Findings { key_unknown, caller_unreachable, clock_agrees, disk_full }
        }
        None => Findings::read(checks, &reply.features),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checks() -> Checks {
        Checks { key_digest: Some("ab".into()), reachability: true, clock_ms: Some(17) }
    }

    #[test]
    fn a_request_carries_its_checks_in_both_forms_and_either_is_read() {
        let mut request = pb::HelloRequest { features: vec!["state-format-3".into()], ..Default::default() };
        write_checks(&mut request, &checks());
        assert_eq!(request.features, ["unknown-key:ab", "unreached", "clock:17", "state-format-3"]);
        assert_eq!(read_checks(&pb::HelloRequest { checks: None, ..request.clone() }), checks());
        assert_eq!(read_checks(&pb::HelloRequest { features: vec!["clock:1".into()], ..request }), checks());
    }

    #[test]
    fn a_reply_carries_its_findings_in_both_forms_and_either_is_read() {
        let none = Findings::default();
        for (findings, feature) in [
            (Findings { key_unknown: true, ..none }, "unknown-key:ab"),
            (Findings { caller_unreachable: true, ..none }, "unreached"),
            (Findings { clock_agrees: true, ..none }, "clock:17"),
            (Findings { disk_full: true, ..none }, "no-room"),
        ] {
            let mut reply = pb::HelloReply::default();
            write_findings(&mut reply, &checks(), findings);
            assert_eq!(reply.features, [feature]);
            assert_eq!(
                read_findings(&pb::HelloReply { findings: None, ..reply.clone() }, &checks()),
                findings
            );
            assert_eq!(read_findings(&pb::HelloReply { features: Vec::new(), ..reply }, &checks()), findings);
        }
    }
}
