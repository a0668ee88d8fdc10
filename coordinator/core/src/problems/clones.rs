//! Scheduled refreshes that have failed, or cannot start.

use muster_model::ids::Name;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{ProblemType, ProblemView};

use crate::facts::clones::{last_refresh, schedule};
use crate::kind::clone::CloneSettings;
use crate::reconcile::scheduled_refresh;
use crate::state::{Outcome, Service, State};

const DELAY_MAX: Millis = Millis::seconds(3_600);

pub fn all(state: &State, now: Timestamp) -> Vec<ProblemView> {
    state.services.iter().filter_map(|(name, row)| of(state, name, row, now)).collect()
}

fn of(state: &State, name: &Name, row: &Service, now: Timestamp) -> Option<ProblemView> {
    let (_, next) = schedule(state, row).filter(|_| !row.stopped)?;
    let original = &CloneSettings::of(&row.spec)?.original;
    let (what, since, why) = match last_refresh(state, name).map(|(_, it)| (it.outcome, &it.status)) {
        Some((None, _)) => return None,
        Some((Some((at, Outcome::Failed)), status)) => ("failed", at, status.clone()),
        _ => (
            "is overdue",
            next.filter(|next| now.since(*next) > DELAY_MAX)?,
            scheduled_refresh(state, name, original, now).err()?,
        ),
    };
    let (summary, command) =
        (format!("the refresh of {name} {what}"), format!("muster restore {original} --into {name}"));
    Some(ProblemView {
        since: Some(since),
        details: vec![why.to_string()],
        ..ProblemView::new(ProblemType::JobFailed, "refresh", name.as_str(), summary, command)
    })
}
