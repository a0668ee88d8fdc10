//! The cards that say what is broken, since when, why, and who acts.

use maud::{Markup, html};
use muster_model::view::{Handling, PlatformView, ProblemType, ProblemView};

use super::Page;
use super::parts::{bullets, prose};

const SHOWN_MAX: usize = 8;

/// The problems that no other one explains, the most serious first.
pub fn roots(all: &[ProblemView]) -> Vec<&ProblemView> {
    let mut roots: Vec<_> =
        all.iter().filter(|it| all.iter().all(|other| it.cause.as_ref() != Some(&other.id))).collect();
    roots.sort_by_key(|it| (it.handling == Handling::Planned, !it.urgent));
    roots
}

pub fn cards(page: &Page<'_>, problems: &[&ProblemView]) -> Markup {
    html! { #problems { (folded(problems, |problem| card(page, problem))) } }
}

/// The entries that are not sent to receivers.
pub fn advice(page: &Page<'_>) -> Markup {
    let view = page.view;
    html! {
        @match view.advice.as_deref() {
            Some([]) => {}
            Some(all) => section #advice { h2 { "Advice" } (folded(&Vec::from_iter(all), |entry| card(page, entry))) },
            // A coordinator before 0.5.0 has some entries only as text.
            None => @if !view.notices.is_empty() { section #notices { h2 { "Notices" } (bullets(&view.notices)) } },
        }
    }
}

fn folded(problems: &[&ProblemView], one: impl Fn(&ProblemView) -> Markup) -> Markup {
    let (first, rest) = problems.split_at(problems.len().min(SHOWN_MAX));
    html! {
        @for problem in first { (one(problem)) }
        @if !rest.is_empty() { details { summary { (rest.len()) " more" } @for problem in rest { (one(problem)) } } }
    }
}

fn card(page: &Page<'_>, problem: &ProblemView) -> Markup {
    let mut effects: Vec<_> = problem.effects(&page.view.problems).collect();
    effects.sort_by_key(|effect| !effect.urgent);
    html! {
        article id={ "problem/" (problem.id) } class={ "problem " (tone(problem)) } {
            header {
                h2 { a href=(location(page.view, problem)) { (problem.summary) } }
                span.muted { @if let Some(since) = problem.since { "started " (page.relative(since)) } }
                (handling(problem))
            }
            (bullets(&problem.details))
            (folded(&effects, |effect| html! {
                .effect {
                    a class={ "dot " (tone(effect)) } href=(location(page.view, effect)) { (effect.summary) }
                    span.muted { @if let Some(why) = effect.details.first() { (prose(why)) } }
                    @if effect.urgent || effect.handling != problem.handling { (handling(effect)) }
                }
            }))
            p { span.muted { "Next: " } code { (problem.command) } }
        }
    }
}

const fn tone(problem: &ProblemView) -> &'static str {
    match problem.handling {
        Handling::Planned => "idle",
        _ if problem.urgent => "bad",
        _ => "warn",
    }
}

fn handling(problem: &ProblemView) -> Markup {
    match problem.handling {
        Handling::Planned => html! { span.tag.idle { "Planned" } },
        Handling::Repairing if problem.code == ProblemType::Failover => {
            html! { span.tag.good { "Done by Muster" } }
        }
        Handling::Repairing => html! { span.tag.busy { "Muster is repairing this" } },
        Handling::NeedsOperator => html! { span.tag.warn { "Waiting for you" } },
    }
}

/// The page that has more on a problem.
pub fn location(view: &PlatformView, problem: &ProblemView) -> String {
    use ProblemType as Type;
    match problem.code {
        Type::HostDown | Type::HostImpaired | Type::CoordinatorDown | Type::QuorumLost => {
            "#/hosts".to_owned()
        }
        Type::DiskFull if problem.id.starts_with("disk/") => "#/hosts".to_owned(),
        Type::Backup | Type::Drill => "#/recovery".to_owned(),
        Type::OperationPaused => format!("#/operations/{}", problem.about),
        _ if view.services.iter().any(|it| it.name.as_str() == problem.about) => {
            format!("#/services/{}", problem.about)
        }
        Type::Certificate => "#/recovery".to_owned(),
        _ if view.hosts.iter().any(|it| it.name.as_str() == problem.about) => "#/hosts".to_owned(),
        _ => "#/timeline".to_owned(),
    }
}
