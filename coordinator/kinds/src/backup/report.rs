//! Turns a backup container's answer into an observation that is small, and changes only when the report does.

use muster_model::backup::{BackupError, Report};
use muster_model::observed::MemberStatus;
use muster_state::model::backup::REPORT_FACT;
use muster_state::model::observed::Observed;

use crate::kind::parts;

/// The name of the probe that fetches the report.
pub const PROBE: &str = "report";
/// Most characters of a message, and of any other text.
const MESSAGE_MAX: usize = 1_000;
const TEXT_MAX: usize = 300;
const CHECKS_MAX: usize = 16;

/// A container is ready if it serves a report, also one of a failure.
pub fn interpret(status: &MemberStatus) -> Observed {
    let mut seen = parts::observed(status);
    let report = parts::answer_json(status, PROBE).and_then(|body| serde_json::from_value(body).ok());
    if let Some(json) = report.and_then(|report| serde_json::to_string(&bounded(report)).ok()) {
        seen.facts.insert(REPORT_FACT.to_owned(), json);
        (seen.ready, seen.caught_up) = (true, true);
    } else if seen.running {
        "waiting for its report".clone_into(&mut seen.detail);
    }
    seen
}

/// A process that misses a probe under load keeps its last report, so that its order does not appear to be lost.
pub fn carry_over(last: &Observed, mut new: Observed) -> Observed {
    if new.running && new.started_at == last.started_at && new.facts.is_empty() {
        new.facts.clone_from(&last.facts);
    }
    new
}

fn bounded(mut report: Report) -> Report {
    if let Some(order) = &mut report.order {
        order.percent = order.percent.map(|percent| percent.min(100));
        order.checks.truncate(CHECKS_MAX);
        order.warnings.truncate(CHECKS_MAX);
        order.warnings.iter_mut().for_each(|text| clip(text, MESSAGE_MAX));
        order.backup.iter_mut().for_each(|backup| backup.warnings.clear());
        let backup = order.backup.iter_mut();
        let names = backup
            .flat_map(|it| [&mut it.id, &mut it.lineage, &mut it.kind, &mut it.engine, &mut it.version]);
        order.checks.iter_mut().chain([&mut order.phase]).chain(names).for_each(|text| clip(text, TEXT_MAX));
        order.error.iter_mut().for_each(clip_error);
    }
    if let Some(archive) = &mut report.archive {
        clip(&mut archive.lineage, TEXT_MAX);
        archive.error.iter_mut().for_each(clip_error);
    }
    report
}

fn clip_error(error: &mut BackupError) {
    clip(&mut error.code, TEXT_MAX);
    clip(&mut error.message, MESSAGE_MAX);
    clip(&mut error.hint, MESSAGE_MAX);
}

/// Also replaces control characters: the text can come from the repository's server, and is printed on terminals.
fn clip(text: &mut String, most: usize) {
    *text = text.chars().take(most).map(|c| if c.is_control() { ' ' } else { c }).collect();
}

#[cfg(test)]
mod tests {
    use muster_model::time::Timestamp;
    use serde_json::{Value, json};

    use super::*;
    use crate::golden::running;

    fn seen(ok: bool, body: Value) -> Observed {
        interpret(&running("db-backup", 1, 1, &[(PROBE, ok, body)]))
    }

    #[test]
    fn a_report_is_normalized_and_bounded() {
        assert_eq!(seen(true, json!({})), seen(true, json!({ "order": null, "uptime": 7 })));
        let error = json!({ "message": format!("\u{1b}[2J{}", "x".repeat(9_000)) });
        let loud = seen(true, json!({ "order": { "error": error, "checks": vec!["ok"; 500] } }));
        let stored = &loud.facts[REPORT_FACT];
        assert!(loud.ready && stored.len() < 2_000 && !stored.contains("001b"), "{stored}");
        assert!(!seen(true, json!("no report")).ready);
    }

    #[test]
    fn a_report_outlasts_a_missed_probe_but_not_a_restart() {
        let (last, missed) = (seen(true, json!({ "order": { "number": 4 } })), seen(false, Value::Null));
        let kept = carry_over(&last, missed.clone());
        assert!(!kept.ready && kept.facts == last.facts);
        assert!(
            carry_over(&last, Observed { started_at: Some(Timestamp(9_000)), ..missed }).facts.is_empty()
        );
    }
}
