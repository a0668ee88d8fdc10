//! The list of problems and advice, on the pages of the platform and of a service.

use muster_model::view::{Handling, PlatformView, ProblemView};

use super::section;
use crate::age::age;
use crate::output::{Paint, Tone, clean};

/// The sections of the platform's page.
pub fn of_platform(text: &mut String, paint: Paint, view: &PlatformView) {
    sections(text, paint, view, |_| true);
    // A coordinator before 0.5.0 has some entries only as text.
    let notices = view.notices.iter().filter(|_| view.advice.is_none());
    section(text, paint, "Notices", notices.map(|notice| paint.tone(Tone::Warn, &clean(notice))));
}

/// The same about these services, whose page starts with their health.
pub fn of_services(text: &mut String, paint: Paint, view: &PlatformView, names: &[&str]) {
    sections(text, paint, view, |entry| !entry.is_health() && names.contains(&entry.about.as_str()));
}

fn sections(text: &mut String, paint: Paint, view: &PlatformView, is_shown: impl Fn(&ProblemView) -> bool) {
    for (head, entries) in
        [("Problems", &view.problems[..]), ("Advice", view.advice.as_deref().unwrap_or_default())]
    {
        let shown = Vec::from_iter(entries.iter().filter(|entry| is_shown(entry)));
        // The health of a service takes one line below its cause, because a lost host affects many.
        let is_below = |effect: &ProblemView, cause: &ProblemView| {
            effect.is_health() && effect.cause.as_ref() == Some(&cause.id)
        };
        let own = shown.iter().filter(|entry| !shown.iter().any(|cause| is_below(entry, cause)));
        let lines = own.flat_map(|entry| {
            let effects = shown.iter().filter(|effect| is_below(effect, entry));
            lines(view, entry, effects.map(|effect| paint.tone(tone(effect), &clean(&effect.summary))), paint)
        });
        section(text, paint, head, lines);
    }
}

fn lines(
    view: &PlatformView,
    entry: &ProblemView,
    effects: impl Iterator<Item = String>,
    paint: Paint,
) -> Vec<String> {
    let handling = match entry.handling {
        Handling::Planned => Some("planned".to_owned()),
        Handling::Repairing => Some("Muster is handling it".to_owned()),
        Handling::NeedsOperator => None,
    };
    let notes =
        entry.since.map(|since| format!("started {} ago", age(view.at, since))).into_iter().chain(handling);
    let notes = notes.reduce(|all, note| format!("{all}; {note}")).map(|notes| format!(" ({notes})"));
    let head = paint.tone(tone(entry), &clean(&entry.summary)) + &notes.unwrap_or_default();
    // The section `Reasons` has the details of a service's health.
    let details = entry.details.iter().filter(|_| !entry.is_health()).map(|line| clean(line));
    let below = details.chain(effects).chain([format!("next: {}", clean(&entry.command))]);
    [head].into_iter().chain(below.map(|line| format!("  {line}"))).collect()
}

const fn tone(entry: &ProblemView) -> Tone {
    match entry.handling {
        Handling::Planned => Tone::Plain,
        _ if entry.urgent => Tone::Bad,
        _ => Tone::Warn,
    }
}
