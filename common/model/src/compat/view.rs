//! The phrases of 0.1 in the views that a coordinator sends to the CLI.

use serde_json::Value;

use super::{Phrase, reason};
use crate::reason::Signal;
use crate::view::{ExplainView, OperationView};

/// The section of a host's explanation that the CLI of 0.1 reads during a drain, and its mark for a member that cannot move.
const MEMBERS: &str = "Members";
const STAYS: Phrase = Phrase::Anywhere(" stays: ");
/// The section that it shows while a host enters maintenance.
const MAINTENANCE: &str = "Maintenance";

/// Fills in the signals of an operation that a coordinator of 0.1 sent, or that it stored. Other views are unchanged.
pub fn read_operation(view: &mut OperationView) {
    if !view.code.is_empty() && view.code != crate::reason::UNTYPED {
        return;
    }
    let failure = view.result.as_ref().and_then(|report| report["failure"].as_str());
    let found = |signal: &Signal| {
        reason::has(&view.step, *signal) || failure.is_some_and(|text| reason::has(text, *signal))
    };
    let in_hint = view.remedy.as_ref().and_then(|hint| reason::hint_signal(view.id, hint));
    view.signals = Signal::ALL.into_iter().filter(found).chain(in_hint).collect();
    if let Some(host) = reason::fault_host(&view.step).filter(|_| view.has(Signal::AwaitsFault)) {
        view.data.insert("host".to_owned(), host.to_owned());
    }
}

/// Adds the phrases that the CLI of 0.1 looks for in an operation.
pub fn write_operation(view: &mut OperationView) {
    if view.code == crate::reason::UNTYPED {
        return;
    }
    view.step = match view.data.get("host").filter(|_| view.has(Signal::AwaitsFault)) {
        Some(host) => reason::fault_request(host, &view.step),
        None => view.step.clone(),
    };
    let confirmation = view.has(Signal::NeedsConfirmation).then_some(Signal::NeedsConfirmation);
    view.remedy = view.remedy.as_ref().map(|hint| reason::hint(view.id, hint, confirmation));
    if view.has(Signal::DrillRefused) {
        let failure = view.result.as_mut().and_then(|report| report.get_mut("failure"));
        let text = match failure {
            Some(Value::String(failure)) => failure,
            _ => &mut view.step,
        };
        *text = reason::with_signals(text, &[Signal::DrillRefused]);
    }
}

/// Fills in the members of a host's explanation that a coordinator of 0.1 sent.
pub fn read_explanation(view: &mut ExplainView) {
    if let Some(section) = view.sections.iter().find(|section| section.title == MAINTENANCE) {
        view.maintenance.clone_from(&section.lines);
    }
    let Some(section) = view.sections.iter().find(|section| section.title == MEMBERS) else { return };
    if view.members.is_empty() {
        let member = |line: &String| crate::view::HostMember { text: line.clone(), stays: STAYS.is_in(line) };
        view.members = section.lines.iter().map(member).collect();
    }
}

/// Adds the phrases that the CLI of 0.1 looks for in a host's explanation.
pub fn write_explanation(view: &mut ExplainView) {
    for section in view.sections.iter_mut().filter(|it| !it.lines.is_empty() && it.lines == view.maintenance)
    {
        MAINTENANCE.clone_into(&mut section.title);
    }
    let lines: Vec<String> = view.members.iter().map(|member| member.text.clone()).collect();
    let Some(section) = view.sections.iter_mut().find(|section| !lines.is_empty() && section.lines == lines)
    else {
        return;
    };
    MEMBERS.clone_into(&mut section.title);
    for (line, _) in section.lines.iter_mut().zip(&view.members).filter(|(_, member)| member.stays) {
        *line = STAYS.added_to(std::mem::take(line));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn operation(fields: &Value) -> OperationView {
        let mut view = json!({ "id": 5, "kind": "drill", "service": "pg", "state": "running", "step": "any wording",
            "remedy": null, "started": 0, "ended": null, "log": [], "result": null });
        view.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(view).unwrap()
    }

    /// What is left of a view for a reader that knows only its texts.
    fn as_0_1_reads(mut view: OperationView) -> OperationView {
        write_operation(&mut view);
        let mut view = OperationView { code: String::new(), data: [].into(), signals: Vec::new(), ..view };
        read_operation(&mut view);
        view
    }

    #[test]
    fn a_confirmation_a_fault_request_and_a_refusal_reach_0_1() {
        for fields in [
            json!({ "code": "a", "signals": ["needs-confirmation"], "remedy": "check the host" }),
            json!({ "code": "a", "signals": ["awaits-fault"], "data": { "host": "h-2" } }),
            json!({ "code": "a", "signals": ["drill-refused"] }),
            json!({ "code": "a", "signals": ["drill-refused"], "result": { "failure": "unsafe" } }),
            json!({ "code": "a", "remedy": "check the host" }),
        ] {
            let (sent, read) = (operation(&fields), as_0_1_reads(operation(&fields)));
            assert_eq!((read.signals, read.data), (sent.signals, sent.data), "{fields}");
        }
    }

    #[test]
    fn a_member_that_cannot_be_drained_reaches_0_1() {
        let mut view: ExplainView = serde_json::from_value(json!({ "about": "h1", "events": [],
            "sections": [{ "title": "Any title", "lines": ["pg/1 is pinned", "web/1 can move"] }],
            "members": [{ "text": "pg/1 is pinned", "stays": true }, { "text": "web/1 can move", "stays": false }] }))
        .unwrap();
        write_explanation(&mut view);
        view.members.clear();
        read_explanation(&mut view);
        assert_eq!(view.members.iter().map(|member| member.stays).collect::<Vec<_>>(), [true, false]);
    }
}
