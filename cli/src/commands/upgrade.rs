//! `muster upgrade`: lists the agents and coordinators that still need a version, in upgrade order. Changes nothing.

use anyhow::Result;
use muster_model::view::{CoordinatorDetail, GroupView, HostView, Liveness, PlatformView};
use serde::Serialize;

use crate::app::App;
use crate::client::{CALL_RETRY, Client};
use crate::elf::version_numbers;
use crate::exit::{Exit, Failure};
use crate::output::{Paint, Table, Tone, clean};

const AGENT: &str = "muster-agent";
const COORDINATOR: &str = "muster-coordinator";

/// One binary on one host.
#[derive(Debug, Serialize)]
struct Step {
    /// The host's name, or the endpoint of a coordinator on a machine without an agent.
    host: String,
    program: &'static str,
    /// The running version.
    version: String,
}

pub async fn run(app: &App, to: &str, back: bool) -> Result<Exit> {
    let client = app.client()?;
    let group = client.group().await?;
    if let Some(why) = restart_blocker(&group) {
        let hint = "wait until `muster coordinator ls` shows all as reachable; for a lost coordinator see \
            docs/guides/coordinators.md";
        return Err(Failure::new(Exit::Refused, why).hint(hint).into());
    }
    let PlatformView { mut hosts, updates, .. } = client.status(CALL_RETRY).await?;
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

/// Why no coordinator may be restarted now, if so. All others must be reachable during a restart.
pub(super) fn restart_blocker(group: &GroupView) -> Option<String> {
    if !group.agreed {
        return Some("the coordinators have no quorum; do not restart any of them now".to_owned());
    }
    let away = group.coordinators.iter().find(|one| !one.reachable)?;
    Some(format!("coordinator {} is unreachable; do not restart another one now", place(away)))
}

fn place(one: &CoordinatorDetail) -> String {
    one.host.as_ref().map_or_else(|| clean(&one.endpoint), ToString::to_string)
}

/// The upgrade order. A newer agent understands an older coordinator, so agents must never be the older side. The leader is
/// the last coordinator, so that leadership moves only once.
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

    /// Three coordinators, of which the first is the leader.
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
    fn the_order_is_agents_then_followers_then_leader_and_skips_upgraded_ones() {
        let half = group([Some("1"), Some("2"), Some("1")]);
        assert_eq!(order("1", &half, false), ["a", "c3", "c1"]);
        assert_eq!(order("2", &half, false), ["c3", "c1"]);
        assert_eq!(order("3", &half, true), ["c3", "c1", "a"], "on the way back agents are the last");
        assert!(order("2", &group([Some("2"); 3]), false).is_empty());
    }

    #[test]
    fn no_coordinator_is_restarted_while_another_is_unreachable() {
        let mut all = group([Some("1"); 3]);
        assert_eq!(restart_blocker(&all), None);
        all.agreed = false;
        assert!(restart_blocker(&all).is_some_and(|why| why.contains("no quorum")));
        assert!(restart_blocker(&group([Some("1"), None, Some("1")])).is_some_and(|why| why.contains("c2")));
    }
}
