//! `muster upgrade`: who does not run a version yet, in the order in which they get it. Changes nothing.

use anyhow::Result;
use muster_model::view::{CoordinatorDetail, GroupView, HostView, Liveness, PlatformView};
use serde::Serialize;

use crate::app::App;
use crate::client::{Client, PATIENCE};
use crate::elf::version_numbers;
use crate::exit::{Exit, Failure};
use crate::output::{Paint, Table, Tone, clean};

const AGENT: &str = "muster-agent";
const COORDINATOR: &str = "muster-coordinator";

/// One program on one host.
#[derive(Debug, Serialize)]
struct Step {
    /// Its name; the endpoint of a coordinator on a machine without agent.
    host: String,
    program: &'static str,
    /// What it runs now.
    version: String,
}

pub async fn run(app: &App, to: &str, back: bool) -> Result<Exit> {
    let client = app.client()?;
    let group = client.group().await?;
    if let Some(why) = unsafe_now(&group) {
        let hint = "wait until `muster coordinator ls` shows all as reachable; for a lost coordinator see \
            docs/guides/coordinators.md";
        return Err(Failure::new(Exit::Refused, why).hint(hint).into());
    }
    let PlatformView { mut hosts, updates, .. } = client.status(PATIENCE).await?;
    hosts.sort_by(|one, other| one.name.cmp(&other.name));
    let steps = steps(&hosts, &group, to, back);
    if app.console.is_json() {
        app.console.json(&steps)?;
    } else {
        app.console.say(page(&steps, to, app.console.paint))?;
        if steps.is_empty() && !updates.is_empty() {
            app.console.say(crate::pages::updates(&updates, app.console.paint))?;
        }
    }
    for host in hosts.iter().filter(|host| host.liveness == Liveness::Down) {
        app.console.note(format!("{} is down; its last reported version is shown", host.name));
    }
    Ok(if steps.is_empty() { Exit::Ok } else { Exit::Changes })
}

/// An older coordinator would report that nothing is pending, because it does not know this version's fixes.
pub(super) async fn require_done(client: &Client) -> Result<()> {
    let (own, group) = (env!("CARGO_PKG_VERSION"), client.group().await?);
    let mut versions = group.coordinators.iter().filter_map(|one| one.version.as_deref());
    let Some(older) = versions.find(|version| version_numbers(version) < version_numbers(own)) else {
        return Ok(());
    };
    let message = format!("a coordinator runs Muster {}, and this command needs {own}", clean(older));
    Err(Failure::new(Exit::Refused, message)
        .code("upgrade-required")
        .hint("run `muster upgrade --ssh` first")
        .into())
}

/// Each coordinator is away for a moment: all others must be there meanwhile.
pub(super) fn unsafe_now(group: &GroupView) -> Option<String> {
    if !group.agreed {
        return Some("the coordinators have no quorum; do not restart any of them now".to_owned());
    }
    let away = group.coordinators.iter().find(|one| !one.reachable)?;
    Some(format!("coordinator {} is unreachable; do not restart another one now", place(away)))
}

fn place(one: &CoordinatorDetail) -> String {
    one.host.as_ref().map_or_else(|| clean(&one.endpoint), ToString::to_string)
}

/// A newer agent reads what an older coordinator writes, so agents are never the older ones. The leader is the last coordinator: the
/// lead then moves only once.
fn steps(hosts: &[HostView], group: &GroupView, to: &str, back: bool) -> Vec<Step> {
    let agents = hosts.iter().map(|host| Step {
        host: host.name.to_string(),
        program: AGENT,
        version: clean(&host.facts.agent_version),
    });
    let mut coordinators: Vec<&CoordinatorDetail> = group.coordinators.iter().collect();
    coordinators.sort_by_key(|one| one.leader);
    let coordinators = coordinators.into_iter().map(|one| Step {
        host: place(one),
        program: COORDINATOR,
        version: clean(one.version.as_deref().unwrap_or_default()),
    });
    let mut all: Vec<Step> =
        if back { coordinators.chain(agents).collect() } else { agents.chain(coordinators).collect() };
    all.retain(|step| step.version != to);
    all
}

fn page(steps: &[Step], to: &str, paint: Paint) -> String {
    let Some(Step { host, program, .. }) = steps.first() else {
        return format!("Every agent and every coordinator runs {to}.");
    };
    let mut table = Table::new(&["STEP", "HOST", "BINARY", "VERSION"]);
    for (number, step) in (1..).zip(steps) {
        table.row(
            Tone::Plain,
            [format!("{number}"), step.host.clone(), step.program.into(), step.version.clone()],
        );
    }
    format!(
        "{}\nNext, on {host}, with {program} {to} in the current directory (no container is stopped):\n  \
         install -m 755 {program} /usr/local/lib/muster/{program}.new\n  \
         mv /usr/local/lib/muster/{program}.new /usr/local/lib/muster/{program}\n  \
         systemctl restart {program}\nThen run this command again. `muster upgrade --ssh` carries out all steps.",
        table.render(paint)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    /// The first one leads.
    fn group(versions: [Option<&str>; 3]) -> GroupView {
        let one = |(id, version): (u64, Option<&str>)| CoordinatorDetail {
            id,
            name: None,
            endpoint: format!("c{id}"),
            host: None,
            leader: id == 1,
            voter: true,
            reachable: version.is_some(),
            matched: None,
            lag: None,
            version: version.map(str::to_owned),
        };
        GroupView { agreed: true, last_log: 9, coordinators: (1..).zip(versions).map(one).collect() }
    }

    fn order(agent: &str, group: &GroupView, back: bool) -> Vec<String> {
        let mut host = sample::platform().hosts.remove(0);
        (host.name, host.facts.agent_version) = (sample::name("a"), agent.to_owned());
        steps(&[host], group, "2", back).into_iter().map(|step| step.host).collect()
    }

    #[test]
    fn agents_come_first_the_leader_last_and_who_has_it_not_at_all() {
        let half = group([Some("1"), Some("2"), Some("1")]);
        assert_eq!(order("1", &half, false), ["a", "c3", "c1"]);
        assert_eq!(order("2", &half, false), ["c3", "c1"]);
        assert_eq!(order("3", &half, true), ["c3", "c1", "a"], "on the way back agents are the last");
        assert!(order("2", &group([Some("2"); 3]), false).is_empty());
    }

    #[test]
    fn no_coordinator_is_restarted_while_another_one_is_away() {
        let mut all = group([Some("1"); 3]);
        assert_eq!(unsafe_now(&all), None);
        all.agreed = false;
        assert!(unsafe_now(&all).is_some_and(|why| why.contains("no quorum")));
        assert!(unsafe_now(&group([Some("1"), None, Some("1")])).is_some_and(|why| why.contains("c2")));
    }
}
