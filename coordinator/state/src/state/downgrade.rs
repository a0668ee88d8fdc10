//! Rewrites a command for a group that may still contain coordinators of 0.1, which read reasons as plain text.

use std::borrow::Cow;

use muster_model::compat;
use muster_model::ids::OperationId;

use super::command::{Advance, Command, CommandKind};
use super::format::REASONS_FORMAT;
use super::{NeedsOperator, Step};

/// The command as it is proposed while the state has this format.
#[must_use]
pub fn for_format(command: &Command, format: u32) -> Cow<'_, Command> {
    let mut command = Cow::Borrowed(command);
    if format >= REASONS_FORMAT || !matches!(command.what, CommandKind::Advance(_) | CommandKind::Observe(_))
    {
        return command;
    }
    match &mut command.to_mut().what {
        CommandKind::Advance(next) => advance(next),
        CommandKind::Observe(observation) => {
            for seen in observation.members.iter_mut().filter_map(|(_, seen)| seen.as_mut()) {
                *seen = seen.untyped();
            }
        }
        _ => {}
    }
    command
}

fn advance(next: &mut Advance) {
    let failure = next.drill.as_mut().and_then(|drill| drill.failure.as_mut());
    if let (Some(failure), Some(report)) =
        (&failure, next.result.as_mut().and_then(|it| it.get_mut("failure")))
    {
        *report = compat::reason::text(failure).into();
    }
    for reason in [Some(&mut next.status), next.note.as_mut(), failure].into_iter().flatten() {
        *reason = compat::reason::untyped(reason);
    }
    if let Some(paused) = &mut next.needs_operator {
        pause(next.operation, paused);
    }
    let mut step = next.step.as_mut();
    while let Some(Step::Procedure { then, paused, .. }) = step {
        if let Some(paused) = paused {
            pause(next.operation, paused);
        }
        step = Some(then);
    }
}

fn pause(id: OperationId, paused: &mut NeedsOperator) {
    *paused = NeedsOperator {
        reason: compat::reason::untyped(&paused.reason),
        remedy: compat::reason::hint(id, &paused.remedy, paused.signal(id)),
        signal: None,
    };
}
