//! Tables of operations, with hints for the paused ones.

use muster_model::time::Timestamp;
pub use muster_model::view::operation_name;
use muster_model::view::{OperationState, OperationView};

use super::operation_word;
use crate::age::age;
use crate::output::{Paint, Table, Tone, clean};

/// Such as `update 9 of pg-main`.
#[must_use]
pub fn operation_title(view: &OperationView) -> String {
    format!("{} {} of {}", operation_name(&view.kind), view.id, view.service)
}

/// A table of operations, followed by a hint for each one that needs an operator.
#[must_use]
pub fn operations(all: &[OperationView], now: Timestamp, paint: Paint) -> String {
    let mut table = Table::new(&["ID", "KIND", "SERVICE", "STATE", "STARTED", "STEP"]);
    for one in all {
        let tone = match one.state {
            OperationState::Running | OperationState::Done => Tone::Plain,
            OperationState::Cancelled | OperationState::RolledBack => Tone::Warn,
            OperationState::NeedsOperator | OperationState::Failed => Tone::Bad,
        };
        table.row(
            tone,
            [
                one.id.to_string(),
                operation_name(&one.kind).to_owned(),
                one.service.to_string(),
                operation_word(one.state).to_owned(),
                format!("{} ago", age(now, one.started)),
                one.step.clone(),
            ],
        );
    }
    let waiting = all.iter().filter_map(|one| Some((one.id, one.remedy.as_ref()?)));
    let remedies = waiting.map(|(id, remedy)| format!("operation {id}: {}\n", clean(remedy)));
    table.render(paint) + &remedies.collect::<String>()
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn released_kinds_are_shown_under_standard_names() {
        let one = OperationView { kind: "etcd-begin-anew".to_owned(), ..sample::operation() };
        assert_eq!(operation_title(&one), "etcd-quorum-recovery 9 of pg-main");
        assert!(!operations(&[one], sample::NOW, Paint::new(false)).contains("anew"));
    }

    #[test]
    fn a_paused_operation_shows_how_to_resume_it() {
        let goes_on = OperationView { state: OperationState::Running, remedy: None, ..sample::operation() };
        let text = operations(&[sample::operation(), goes_on], sample::NOW, Paint::new(false));
        let below: Vec<&str> = text.lines().skip(3).collect();
        assert_eq!(below, ["operation 9: muster op continue 9, or muster op cancel 9"], "{text}");
    }
}
