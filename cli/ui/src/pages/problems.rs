//! The cards that say what is broken, since when, why, and who acts.

use maud::{Markup, html};
use muster_model::view::{Handling, ProblemType, ProblemView};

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
                h2 { a href=(location(problem)) { (problem.summary) } }
                span.muted { @if let Some(since) = problem.since { "started " (page.relative(since)) } }
                (handling(problem))
            }
            (bullets(&problem.details))
            (folded(&effects, |effect| html! {
                .effect {
                    a class={ "dot " (tone(effect)) } href=(location(effect)) { (effect.summary) }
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
pub fn location(problem: &ProblemView) -> String {
    use ProblemType as Type;
    match problem.code {
        Type::HostDown | Type::HostImpaired | Type::DiskFull | Type::CoordinatorDown | Type::QuorumLost => {
            "#/hosts".to_owned()
        }
        Type::Backup | Type::Drill | Type::Certificate => "#/recovery".to_owned(),
        Type::OperationPaused => format!("#/operations/{}", problem.about),
        Type::Other => "#/timeline".to_owned(),
        _ => format!("#/services/{}", problem.about),
    }
}
