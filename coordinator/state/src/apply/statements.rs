//! Applies changes to the cancellation of abandoned statements.

use muster_model::ids::Name;
use muster_model::time::Timestamp;

use super::operation::give_task;
use super::{Refusal, event, unknown};
use crate::state::command::LogMeta;
use crate::state::format::FORMAT_5;
use crate::state::{CleanupChange, State, StatementCleanup};

/// Starts a cleanup for an app or the owner of a job, or starts it again.
pub fn request(state: &mut State, service: &Name, since: Timestamp) {
    let app = state.root(service).clone();
    if state.format >= FORMAT_5 {
        let since = remove(state, &app).map_or(since, |earlier| earlier.since.min(since));
        state.statements.insert(app, StatementCleanup { since, ..StatementCleanup::default() });
    }
}

pub fn change(state: &mut State, app: &Name, change: &CleanupChange, meta: LogMeta) -> Result<(), Refusal> {
    let mut row = remove(state, app).ok_or_else(|| unknown("cleanup of", app))?;
    match change {
        CleanupChange::Start(drafts) => {
            row.tasks = drafts.iter().map(|draft| give_task(state, None, draft)).collect::<Result<_, _>>()?;
            row.started = meta.at;
        }
        CleanupChange::Record(remaining) => {
            // The warning ends with the statement, which has then probably taken effect. The event remains.
            let known = row.remaining.replace(remaining.clone()).unwrap_or_default();
            for reason in remaining.iter().filter(|reason| !known.contains(reason)) {
                event(state, meta, app.as_str(), reason);
            }
            row.started = meta.at;
        }
        CleanupChange::Finish => return Ok(()),
    }
    state.statements.insert(app.clone(), row);
    Ok(())
}

/// Removes the row, and withdraws its tasks.
pub fn remove(state: &mut State, app: &Name) -> Option<StatementCleanup> {
    let mut row = state.statements.remove(app)?;
    for task in std::mem::take(&mut row.tasks) {
        state.tasks.remove(&task);
    }
    Some(row)
}
