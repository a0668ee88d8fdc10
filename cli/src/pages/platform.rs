//! `muster status`: the whole platform on one page.

use muster_model::observed::Encryption;
use muster_model::time::Timestamp;
use muster_model::view::labels::{liveness, scheduling, size};
use muster_model::view::{CoordinatorView, HostView, Liveness, PlatformView, Scheduling, ServiceView};

use super::{failures, health_word, operations, ready_members, section};
use crate::age::{age, utc};
use crate::output::{Paint, Table, Tone, clean};

#[must_use]
pub fn platform(view: &PlatformView, paint: Paint) -> String {
    let mut text = format!(
        "{}   {}   index {}\n",
        paint.tone(Tone::Strong, &format!("platform {}", view.platform)),
        utc(view.at),
        view.index
    );
    text.push_str(&coordinators(&view.coordinators, paint));
    text.push_str(&host_line(&view.hosts, is_last_known(view), paint));
    text.push('\n');
    if view.services.is_empty() {
        text.push_str("No services yet: `muster init --profile ha` prints a spec to start from.\n");
    } else {
        text.push_str(&services(view).render(paint));
    }
    super::problems::of_platform(&mut text, paint, view);
    let bad = view.services.iter().filter(|service| !service.health.reasons.is_empty());
    let reasons = bad.flat_map(|service| {
        let head = format!("{}: ", service.name);
        service.health.reasons.iter().map(move |reason| format!("{head}{}", clean(reason.text())))
    });
    section(&mut text, paint, "Reasons", reasons);
    section(&mut text, paint, "Failures", failures::first_of_each(view.services.iter()));
    if let Some(backups) = super::backups::table(view) {
        text.push_str(&format!("\n{}\n", paint.tone(Tone::Strong, "Backups")));
        text.push_str(&indent(&backups.render(paint)));
    }
    section(&mut text, paint, "Scheduled drills", super::scheduled_drills::lines(view, None, paint));
    if !view.operations.is_empty() {
        text.push_str(&format!("\n{}\n", paint.tone(Tone::Strong, "Operations")));
        text.push_str(&indent(&operations(&view.operations, view.at, paint)));
    }
    text.push_str(&super::updates(&view.updates, paint));
    text
}

/// The lines above a last known state; none above a current one.
#[must_use]
pub fn stale_heading(view: &PlatformView, paint: Paint) -> String {
    let Some(stale) = &view.stale else { return String::new() };
    let hosts = |reached: bool| {
        let hosts = view.hosts.iter().filter(|host| stale.reachable_hosts.contains(&host.name) == reached);
        let mut names: Vec<&str> = hosts.map(|host| host.name.as_str()).collect();
        names.sort_unstable();
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    };
    let title = format!(
        "{}: last known state of coordinator {}, {} old",
        stale.title(&view.coordinators).to_uppercase(),
        clean(&stale.coordinator),
        stale.age_ms
    );
    format!(
        "{}\nhosts in contact now: {}; not in contact: {}\n\n",
        paint.tone(Tone::Bad, &title),
        hosts(true),
        hosts(false)
    )
}

fn coordinators(all: &[CoordinatorView], paint: Paint) -> String {
    let describe = |one: &CoordinatorView| {
        let mut words = vec![one.endpoint.clone()];
        words.extend(one.leader.then(|| "(leader)".to_owned()));
        words.extend((!one.voter).then(|| "(non-voting)".to_owned()));
        let unreachable = one.reachable == Some(false);
        words.extend(unreachable.then(|| "(unreachable)".to_owned()));
        paint.tone(if unreachable { Tone::Bad } else { Tone::Plain }, &words.join(" "))
    };
    let list: Vec<String> = all.iter().map(describe).collect();
    format!("coordinators  {}\n", list.join(", "))
}

fn is_last_known(view: &PlatformView) -> bool {
    view.stale.is_some() || view.services.iter().any(ServiceView::is_last_known)
}

/// A summary of the hosts, and a line for each host that needs attention.
fn host_line(all: &[HostView], is_last_known: bool, paint: Paint) -> String {
    if all.is_empty() {
        return "hosts         none yet: add one with `muster host add USER@HOST` or `muster token host`\n"
            .to_owned();
    }
    let ready = all.iter().filter(|host| host.liveness == Liveness::Ready).count();
    let tone = if ready == all.len() { Tone::Plain } else { Tone::Bad };
    let ready = if is_last_known { "?".to_owned() } else { ready.to_string() };
    let encrypted = match all.iter().filter(|host| host.facts.encryption == Encryption::Encrypted).count() {
        0 => String::new(),
        count => format!(", {count} encrypted"),
    };
    let mut text = format!(
        "hosts         {}{encrypted}\n",
        paint.tone(tone, &format!("{ready} of {} ready", all.len()))
    );
    for host in all {
        let mut words = Vec::new();
        if host.liveness == Liveness::Down || host.liveness == Liveness::Suspect && !is_last_known {
            words.push(format!("{} since {}", liveness(host.liveness), utc(host.since)));
        }
        if host.scheduling != Scheduling::Open {
            words.push(scheduling(host.scheduling).to_owned());
        }
        if !words.is_empty() {
            text.push_str(&format!("  {}: {}\n", host.name, paint.tone(Tone::Warn, &words.join("; "))));
        }
    }
    text
}

fn services(view: &PlatformView) -> Table {
    let headers = ["NAME", "KIND", "HEALTH", "MEMBERS", "PRIMARY", "REVISION", "VERSION", "DISK"];
    let is_shown = |header: &&str| match *header {
        "VERSION" => view.services.iter().any(|service| service.version.is_some()),
        "DISK" => {
            view.services.iter().flat_map(|service| &service.members).any(|member| member.disk.is_some())
        }
        _ => true,
    };
    let mut table = Table::new(&Vec::from_iter(headers.into_iter().filter(is_shown)));
    for service in &view.services {
        let indent = if service.owner.is_some() { "  " } else { "" };
        let (health, tone) = health_word(service);
        table.row(
            tone,
            [
                format!("{indent}{}", service.name),
                service.kind.to_string(),
                health,
                ready_members(service),
                leader(service),
                service.revision.to_string(),
                service.version.clone().unwrap_or_default(),
                super::disk::largest(service),
            ]
            .into_iter()
            .zip(headers)
            .filter_map(|(cell, header)| is_shown(&header).then_some(cell)),
        );
    }
    table
}

fn leader(service: &ServiceView) -> String {
    let having = |role: &'static str| service.members.iter().filter(move |m| m.role.as_deref() == Some(role));
    // Redis reports the role `master`. A Redis Cluster has several, so none of them is the service's primary.
    let only_master = having("master").next().filter(|_| having("master").count() == 1);
    let found = having("leader").next().or(only_master);
    found.map(|member| format!("{} on {}", member.slot, member.host)).unwrap_or_default()
}

/// `muster host ls`.
#[must_use]
pub fn hosts(all: &[HostView], now: Timestamp, paint: Paint) -> String {
    let mut table = Table::new(&[
        "NAME",
        "ADDRESS",
        "ZONE",
        "LIVENESS",
        "SINCE",
        "SCHEDULING",
        "MEMBERS",
        "CPU",
        "MEMORY",
        "DISK FREE",
        "ENCRYPTED",
        "ID",
    ]);
    for host in all {
        let tone = match host.liveness {
            Liveness::Ready if host.conditions.is_empty() => Tone::Plain,
            Liveness::Ready | Liveness::Suspect => Tone::Warn,
            Liveness::Down => Tone::Bad,
        };
        let facts = &host.facts;
        table.row(
            tone,
            [
                host.name.to_string(),
                host.address.clone(),
                host.zone.clone(),
                liveness(host.liveness).to_owned(),
                age(now, host.since),
                scheduling(host.scheduling).to_owned(),
                host.members.to_string(),
                format!("{}", facts.cpu_millis as f64 / 1000.0),
                size(facts.memory_bytes),
                format!("{}%", facts.disk_free_percent),
                facts.encryption.to_string(),
                host.id.to_string(),
            ],
        );
    }
    table.render(paint)
}

fn indent(text: &str) -> String {
    text.lines().map(|line| format!("  {line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::sample;
    use super::*;

    #[test]
    fn the_page_shows_health_reasons_operations_and_problems() {
        let expected = "\
platform shop   2026-11-24 06:28:41   index 812
coordinators  10.0.0.1:7400 (leader), 10.0.0.2:7400, 10.0.0.3:7400 (unreachable)
hosts         2 of 3 ready
  h3: down since 2026-11-24 06:28:29

NAME             KIND       HEALTH     MEMBERS   PRIMARY           REVISION
pg-main          postgres   degraded   2/3       pg-main/1 on h1   4
  pg-main-etcd   etcd       degraded   2/3       -                 1
web              app        healthy    2/2       -                 7

Problems
  host h3 is down (started 12s ago)
    its agent sends no heartbeats
    pg-main is degraded
    next: muster explain h3

Advice
  the update of web was stopped
    next: muster service update web

Reasons
  pg-main: pg-main/3 on h3: host is down
  pg-main-etcd: 2 of 3 members are healthy

Operations
  ID   KIND     SERVICE   STATE    STARTED   STEP
  9    update   pg-main   paused   2m ago    pg-main/2 is not ready after 5m
  operation 9: muster op continue 9, or muster op cancel 9
";
        assert_eq!(platform(&sample::platform(), Paint::new(false)), expected);
    }

    #[test]
    fn the_notices_of_an_earlier_coordinator_are_shown() {
        let view = PlatformView { advice: None, notices: vec!["only text".to_owned()], ..sample::platform() };
        assert!(platform(&view, Paint::new(false)).contains("\nNotices\n  only text\n"));
    }

    #[test]
    fn an_empty_platform_shows_how_to_add_hosts_and_services() {
        let mut view = sample::platform();
        view.hosts.clear();
        view.services.clear();
        let text = platform(&view, Paint::new(false));
        assert!(text.contains("\nhosts         none yet: add one with `muster host add"), "{text}");
        assert!(text.contains("\nNo services yet: `muster init"), "{text}");
    }

    #[test]
    fn only_a_single_redis_master_is_shown_as_primary() {
        let mut view = sample::platform();
        let web = &mut view.services[2];
        web.members[1].role = Some("master".to_owned());
        assert_eq!(leader(web), "web/2 on h2");
        web.members[0].role = Some("master".to_owned());
        assert_eq!(leader(web), "");
    }

    #[test]
    fn a_service_that_was_never_available_is_creating() {
        let mut view = sample::platform();
        (view.services[0].creating, view.services[0].health.word) =
            (true, muster_model::view::HealthWord::Down);
        let text = platform(&view, Paint::new(false));
        assert!(text.contains("postgres   creating"), "{text}");
        let text = crate::pages::service(&view, &view.services[0], Paint::new(false));
        assert!(text.starts_with("service pg-main   postgres   creating"), "{text}");
    }
}
