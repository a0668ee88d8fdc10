//! The one list of what is wrong, since when and why. The status, the console, `muster doctor`, the notifications and the metrics
//! derive from it. Each file has the checks of one subject, and docs/reference/problems.md has a line for each check.

mod backups;
mod certificates;
mod check;
mod coordinators;
mod disks;
mod gateways;
mod hosts;
mod jobs;
mod operations;
mod outgrown;
mod receivers;
mod repairs;
mod restored_disks;
mod services;
mod updates;
mod volumes;

pub use check::{Check, Entry, Level};
pub use coordinators::quorum_lost;

use muster_model::view::{Handling, PlatformView, ProblemView};

use self::check::{Found, Platform};
use crate::describe::certificates::Outside;
use crate::state::State;

/// The checks, in the order in which they run. One that looks up another's entries comes after it.
pub fn checks() -> impl Iterator<Item = &'static Check> {
    let subjects = [
        coordinators::CHECKS,
        hosts::CHECKS,
        disks::CHECKS,
        restored_disks::CHECKS,
        repairs::CHECKS,
        services::CHECKS,
        outgrown::CHECKS,
        backups::CHECKS,
        jobs::CHECKS,
        operations::CHECKS,
        gateways::CHECKS,
        volumes::CHECKS,
        certificates::CHECKS,
        receivers::CHECKS,
        updates::CHECKS,
    ];
    subjects.into_iter().flatten()
}

/// The list for `view`, which was built from `state`. The most serious entries come first.
#[must_use]
pub fn entries(state: &State, view: &PlatformView, outside: &Outside) -> Vec<Entry> {
    let (platform, mut found) = (Platform { state, view, outside, now: view.at }, Found::default());
    checks().for_each(|check| found.run(check, &platform));
    let mut entries = found.entries;
    // For a crash loop or a full disk, only its notification records a start.
    for Entry { view, .. } in &mut entries {
        view.since = view.since.or_else(|| state.notifications.open.get(&view.id)?.problem.since);
    }
    entries.sort_by_key(|it| {
        (it.level == Level::Advice, it.view.handling == Handling::Planned, !it.view.urgent)
    });
    entries
}

/// Adds the list to `view`, which was built from `state`.
#[must_use]
pub fn complete(state: &State, view: PlatformView, outside: &Outside) -> PlatformView {
    let entries = entries(state, &view, outside);
    let of = |level| Vec::from_iter(entries.iter().filter(|it| it.level == level).map(|it| it.view.clone()));
    PlatformView {
        notices: entries.iter().map(|entry| &entry.view).map(ProblemView::line).collect(),
        problems: of(Level::Problem),
        advice: Some(of(Level::Advice)),
        ..view
    }
}
