//! What can be restored, what failovers have cost, and when certificates expire.

use std::collections::BTreeMap;

use maud::{Markup, Render, html};
use muster_model::view::{
    BackupView, CaView, CertificateView, DrillScheduleView, OperationView, ServiceView, labels,
};

use super::parts::{dot, empty, list, loaded, or_dash, prose, service_link, table, utc};
use super::{Page, charts, operations, problems};
use crate::DrillResult;

pub async fn render(page: &Page<'_>) -> Markup {
    let (runs, ca) = tokio::join!(
        page.feeds.operations.get((), page.is_current),
        page.feeds.certificates.get((), page.is_current)
    );
    let own: Vec<_> =
        page.view.problems.iter().filter(|it| problems::location(page.view, it) == "#/recovery").collect();
    let running: Vec<_> = page.view.operations.iter().filter(|one| one.kind == "drill").collect();
    let schedule = |one: &DrillScheduleView| {
        [
            one.name.as_str().render(),
            service_link(&one.service),
            html! { code { (one.schedule) } },
            or_dash(one.next.map(|at| page.relative(at))),
        ]
    };
    html! {
        h1 { "Recovery" }
        (problems::cards(page, &own))
        section #backups { h2 { "Backups" } (backups(page)) }
        section #drills {
            header { h2 { "Drills" } span {} (start_drill(page)) }
            @if !running.is_empty() { (operations::table(page, running.into_iter())) }
            (loaded(&runs, |runs| drills(page, runs)))
            @if !page.view.drills.is_empty() { (table(["Scheduled drill", "Service", "Schedule", "Next"], page.view.drills.iter().map(schedule))) }
        }
        section #certificates { h2 { "Certificates" } (loaded(&ca, |ca| certificates(page, ca))) }
    }
}

fn backups(page: &Page<'_>) -> Markup {
    let Some(platform) = &page.view.backup else {
        return empty(
            "Nothing is backed up. Add `backup:` with a repository to the spec; see docs/guides/backups.md.",
        );
    };
    let all: Vec<_> =
        page.view.services.iter().filter_map(|one| Some((one, one.backup.as_deref()?))).collect();
    let start = all
        .iter()
        .filter_map(|(_, backup)| backup.window)
        .map(|window| window.from)
        .min()
        .unwrap_or(page.now);
    let row = |(service, backup): &(&ServiceView, &BackupView)| {
        let window = backup.window.map(|window| html! {
            (charts::window(start..page.now, window, &backup.gaps))
            small {
                (if window.continuous { "any instant from " } else { "backups from " }) (utc(window.from)) " UTC to " (page.relative(window.to))
                @if !backup.gaps.is_empty() { ", except the gaps in red" }
            }
        });
        let last = backup.last.as_ref().map(|last| html! { (page.relative(last.finished)) small { (last.kind) ", " (labels::size(last.bytes)) } });
        let test = backup.verifications.last().or(backup.last_verified.as_ref()).map(|test| html! {
            @if let Some(error) = &test.error { (dot("bad", "failed")) small { (prose(&error.message)) } } @else { (dot("good", "passed")) }
            small { (page.relative(test.at)) ", took " (test.duration_ms) }
        });
        let next = backup
            .running
            .as_ref()
            .map(|it| dot("busy", &it.phase))
            .or_else(|| backup.next.map(|at| page.relative(at)));
        [
            service_link(&service.name),
            window.unwrap_or_else(|| dot("warn", "nothing yet")),
            or_dash(last),
            test.unwrap_or_else(|| dot("idle", "none yet")),
            or_dash(next),
        ]
    };
    let others: Vec<_> = page
        .view
        .services
        .iter()
        .filter(|one| one.owner.is_none() && one.backup.is_none())
        .map(|one| &one.name)
        .collect();
    html! {
        (table(["Service", "Restorable window", "Last backup", "Last restore test", "Next backup"], all.iter().map(row)))
        small { "Spec and secrets saved: " (or_dash(platform.saved.map(|at| page.relative(at)))) ". Services without backups: " (list(&others)) "." }
    }
}

fn start_drill(page: &Page<'_>) -> Markup {
    let mut services: Vec<_> =
        page.view.services.iter().filter(|one| one.owner.is_none() && one.job.is_none()).collect();
    services.sort_by_key(|one| !one.members.iter().any(|member| member.primary));
    html! {
        form #drill .actions {
            input type="hidden" name="verb" value="drill";
            select name="drill" aria-label="Drill" { @for (name, summary) in &page.session.drills { option title=(summary) { (name) } } }
            select name="service" aria-label="Service" required { @for one in services { option id={ "option/" (one.name) } { (one.name) } } }
            button disabled[page.obstacle().is_some()] title=[page.obstacle()] { "Run drill" }
        }
    }
}

fn drills(page: &Page<'_>, operations: &[(OperationView, Option<DrillResult>)]) -> Markup {
    let mut series: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (operation, result) in
        operations.iter().filter_map(|(operation, result)| Some((operation, result.as_ref()?)))
    {
        series.entry((&operation.service, &result.drill)).or_default().push((operation, result));
    }
    if series.is_empty() {
        return empty(
            "No drills yet. A drill injects a real fault, and measures what the failover costs clients.",
        );
    }
    let rows = series.values().filter_map(|runs| {
        let (operation, last) = runs.last()?;
        Some([
            html! { a href={ "#/operations/" (operation.id) } { (last.drill) } small { "on " (operation.service) } },
            html! { (operations::verdict(last)) small { (page.relative(operation.started)) } },
            html! { b { (or_dash(last.rto.map(|rto| rto.to_string()))) } small { (last.losses) } },
            charts::trend(runs),
        ])
    });
    table(["Drill", "Last result", "RTO", "RTO of recent runs"], rows)
}

fn certificates(page: &Page<'_>, ca: &CaView) -> Markup {
    let mut all: Vec<_> = ca.certificates.iter().collect();
    all.sort_by_key(|one| (one.what != "route", one.expires));
    let row = |one: &CertificateView| {
        let renewal = match one.renews {
            Some(at) if at < page.now => dot("warn", html! { "due " (page.relative(at)) }),
            Some(at) => html! { "automatic, " (page.relative(at)) },
            None => "manual".render(),
        };
        [one.name.render(), one.what.render(), page.relative(one.expires), renewal]
    };
    table(["Holder", "Type", "Expires", "Renewal"], all.into_iter().map(row))
}
