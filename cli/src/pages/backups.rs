//! The backups on the status pages.

use std::collections::BTreeSet;

use muster_model::backup::BackupInfo;
use muster_model::time::Timestamp;
use muster_model::view::labels::size;
use muster_model::view::{Activity, BackupView, PlatformView, Verification, Window};

use crate::age::{age, utc};
use crate::output::{Paint, Table, Tone, clean};

/// The phase of a backup or a verification, with its percentage.
#[must_use]
pub fn activity(doing: &Activity) -> String {
    let phase = clean(&doing.phase);
    doing.percent.map_or_else(|| phase.clone(), |percent| format!("{phase} ({percent}%)"))
}

/// One line for each distinct warning of a backup and a verification.
#[must_use]
pub fn warnings(backup: Option<&BackupInfo>, verification: Option<&Verification>) -> BTreeSet<String> {
    let all = backup.map(|it| &it.warnings).into_iter().chain(verification.map(|it| &it.warnings));
    all.flatten().map(|text| format!("warning: {}", clean(text))).collect()
}

fn window(window: Window) -> String {
    let what = if window.continuous { "any time" } else { "backups" };
    format!("{what} from {} to {}", utc(window.from), utc(window.to))
}

/// One row for the platform's snapshots and for each service; absent without backups.
#[must_use]
pub fn table(view: &PlatformView) -> Option<Table> {
    let platform = view.backup.as_ref()?;
    let ago = |at: Option<Timestamp>| {
        at.map_or_else(|| "never".to_owned(), |at| format!("{} ago", age(view.at, at)))
    };
    let mut table = Table::new(&["NAME", "LAST", "VERIFIED", "RESTORABLE (UTC)", "NEXT"]);
    let has_failed = platform.failure.is_some() || !platform.problems.is_empty();
    let next = if platform.failure.is_some() { "retrying" } else { "after each change" };
    let cells =
        ["(spec and secrets)".to_owned(), ago(platform.saved), String::new(), String::new(), next.to_owned()];
    table.row(if has_failed { Tone::Warn } else { Tone::Plain }, cells);
    for service in &view.services {
        let Some(backups) = &service.backup else { continue };
        let verified =
            backups.last_verified.as_ref().map(|it| format!("{}, in {}", ago(Some(it.at)), it.duration_ms));
        let gaps = if backups.gaps.is_empty() { "" } else { ", with gaps" };
        let next = backups
            .running
            .as_ref()
            .map(activity)
            .or_else(|| Some(format!("in {}", age(backups.next?, view.at))));
        table.row(
            if backups.problems.is_empty() { Tone::Plain } else { Tone::Warn },
            [
                service.name.to_string(),
                ago(backups.last.as_ref().map(|last| last.finished)),
                verified.unwrap_or_else(|| ago(None)),
                backups.window.map(|it| format!("{}{gaps}", window(it))).unwrap_or_default(),
                next.unwrap_or_default(),
            ],
        );
    }
    Some(table)
}

/// Everything about one service's backups.
#[must_use]
pub fn lines(view: &BackupView, now: Timestamp, paint: Paint) -> Vec<String> {
    let last = view.last.as_ref().map_or_else(
        || "none yet".to_owned(),
        |last| format!("{} ({}, {}), {} ago", last.id, last.kind, size(last.bytes), age(now, last.finished)),
    );
    let verified = view.last_verified.as_ref().map_or_else(
        || "none yet".to_owned(),
        |it| format!("{}, {} ago; restored and checked in {}", it.backup, age(now, it.at), it.duration_ms),
    );
    let upcoming = |at: Timestamp| format!("{} UTC, in {}", utc(at), age(at, now));
    let mut rows = vec![("last backup", last), ("last verified", verified)];
    rows.extend(view.window.map(|it| ("restorable", format!("{} UTC", window(it)))));
    rows.extend(view.gaps.iter().map(|gap| {
        let to = gap.to.map_or_else(|| "the next backup".to_owned(), |to| format!("{} UTC", utc(to)));
        ("except", format!("from {} to {to}", utc(gap.from)))
    }));
    rows.extend(
        view.retained.iter().map(|id| ("earlier data", format!("lineage {id}, which does not expire"))),
    );
    rows.extend(view.running.as_ref().map(|doing| ("backing up", activity(doing))));
    rows.extend(view.verifying.as_ref().map(|doing| ("verifying", activity(doing))));
    rows.extend(view.next.map(|at| ("next backup", upcoming(at))));
    rows.extend(view.next_verification.map(|at| ("next verify", upcoming(at))));
    let problems = view.problems.iter().map(|problem| clean(&problem.text));
    let problems = problems
        .chain(warnings(view.last.as_ref(), view.last_verified.as_ref()))
        .map(|text| paint.tone(Tone::Warn, &text));
    rows.into_iter().map(|(name, value)| format!("{name:<14} {}", clean(&value))).chain(problems).collect()
}

#[cfg(test)]
mod tests {
    use muster_model::view::Gap;

    use super::*;

    #[test]
    fn a_window_is_shown_with_its_gaps() {
        let view = BackupView {
            window: Some(Window { from: Timestamp(0), to: Timestamp(60_000), continuous: true }),
            gaps: vec![Gap { from: Timestamp(30_000), to: None }],
            ..BackupView::default()
        };
        let expected = [
            "restorable     any time from 1970-01-01 00:00:00 to 1970-01-01 00:01:00 UTC",
            "except         from 1970-01-01 00:00:30 to the next backup",
        ];
        assert_eq!(lines(&view, Timestamp(90_000), Paint::new(false))[2..], expected);
    }
}
