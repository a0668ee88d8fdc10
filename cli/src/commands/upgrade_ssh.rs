//! `muster upgrade --ssh`: replaces the binaries and units host by host, and waits for a healthy platform after each step.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use muster_model::ids::Name;
use muster_model::view::{GroupView, HealthWord, Liveness, PlatformView};
use serde::Serialize;

use super::upgrade;
use crate::app::App;
use crate::args::UpgradeArgs;
use crate::ask::Risk;
use crate::client::{CALL_RETRY, Client};
use crate::elf::version_numbers;
use crate::exit::{self, Exit, Failure};
use crate::output::{Table, Tone, clean};
use crate::pages;
use crate::provision::board::Board;
use crate::provision::checks::{self, UNCHANGED, require_none};
use crate::provision::join::retry;
use crate::provision::machines::{Machine, connect};
use crate::provision::payload::{Binary, Payload};
use crate::provision::{self, AGENT, all, install};

/// How long the platform must stay healthy before the next step.
const SOAK: Duration = Duration::from_secs(2);

/// One binary on one machine.
#[derive(Serialize)]
struct Step<'a> {
    host: &'a Name,
    program: &'static str,
    /// What it ran before.
    version: String,
    #[serde(skip)]
    machine: &'a Machine,
    #[serde(skip)]
    binary: &'a Binary,
}

pub async fn run(app: &App, args: &UpgradeArgs) -> Result<Exit> {
    provision::resumable(Box::pin(upgrade(app, args))).await
}

async fn upgrade(app: &App, args: &UpgradeArgs) -> Result<Exit> {
    let console = &app.console;
    let payload = Payload::read()?;
    let version = payload.version()?;
    let client = app.client()?;
    let (view, group) = (client.status(CALL_RETRY).await?, client.group().await?);
    let ssh = (args.hosts.as_slice(), args.connection.ssh_config.as_deref());
    let machines = connect(app, &client, ssh, &view.hosts, &group.coordinators).await?;
    let unfit = machines
        .iter()
        .filter_map(|machine| checks::compatibility(machine.name.as_str(), &machine.facts, &payload, false));
    require_none(unfit.collect(), &[], UNCHANGED)?;
    let mut steps = steps(&machines, &payload, &view, &group, &version, args.back);
    check_start(&steps, &view, &group, &version, args.back)?;
    if !steps.is_empty() {
        let mut table = Table::new(&["STEP", "HOST", "BINARY", "VERSION"]);
        for (number, step) in (1..).zip(&steps) {
            table.row(Tone::Plain, [&format!("{number}"), step.host.as_str(), step.program, &step.version]);
        }
        console.note(format!("\n{}\n", table.render(console.err_paint)));
        app.confirm(Risk::Disruptive, &format!("Install {version}? No container is restarted."))?;
    }

    let board = Board::new(console);
    all(join_all(machines.iter().map(|machine| stage(machine, &steps, &payload, args.back, &board))).await)?;
    let mut done = Vec::new();
    while !steps.is_empty() {
        // Leadership may have moved since the order was printed.
        let leader = client.group().await?.coordinators.into_iter().find(|one| one.leader);
        let leads =
            |step: &Step<'_>| step.node().is_some() && step.node() == leader.as_ref().map(|one| one.id);
        let next = steps.iter().position(|step| step.program == steps[0].program && !leads(step));
        let step = steps.remove(next.unwrap_or(0));
        execute(&client, &step, &view, &version, Duration::from_millis(args.timeout.0.0), &board).await?;
        done.push(step);
    }
    drop(board);
    if console.is_json() {
        console.json(&done)?;
    } else {
        let updates = pages::updates(&client.status(CALL_RETRY).await?.updates, console.paint);
        console.say(format!("Every agent and every coordinator runs {version}.\n{updates}"))?;
    }
    Ok(Exit::Ok)
}

/// What is left to do. Digests tell two builds of one version apart.
fn steps<'a>(
    machines: &'a [Machine],
    payload: &'a Payload,
    view: &PlatformView,
    group: &GroupView,
    version: &str,
    back: bool,
) -> Vec<Step<'a>> {
    let step = |machine: &'a Machine, binary: &'a Binary, running: &str| {
        let facts = &machine.facts;
        let is_current = running == version
            && facts.binaries.get(binary.name) == Some(&binary.digest)
            && !facts.pending_restarts.contains(binary.name);
        let (host, program, version) = (&machine.name, binary.name, clean(running));
        (!is_current).then_some(Step { host, program, version, machine, binary })
    };
    // The checks have refused a machine without binaries.
    let binaries = |machine: &Machine| payload.for_host(machine.name.as_str(), &machine.facts).ok();
    // A failed step is repeated before any other service is restarted.
    let mut hosts: Vec<&Machine> = machines.iter().collect();
    hosts.sort_by_key(|machine| !machine.facts.pending_restarts.contains(AGENT));
    let agents = hosts.into_iter().filter_map(|machine| {
        let id = &machine.facts.agent.as_ref()?.host;
        step(
            machine,
            binaries(machine)?.agent,
            &view.hosts.iter().find(|host| host.id == *id)?.facts.agent_version,
        )
    });
    let mut members: Vec<_> = group.coordinators.iter().collect();
    members.sort_by_key(|one| (one.reachable, one.leader));
    let coordinators = members.into_iter().filter_map(|one| {
        let is_it =
            |machine: &&Machine| machine.facts.coordinator.as_ref().is_some_and(|own| own.node == one.id);
        let machine = machines.iter().find(is_it)?;
        step(machine, binaries(machine)?.coordinator, one.version.as_deref().unwrap_or_default())
    });
    if back { coordinators.chain(agents).collect() } else { agents.chain(coordinators).collect() }
}

impl Step<'_> {
    /// The coordinator's number, if this step restarts one.
    fn node(&self) -> Option<u64> {
        self.machine.facts.coordinator.as_ref().filter(|_| self.program != AGENT).map(|own| own.node)
    }
}

/// Refuses an accidental downgrade, and a start while something is down that no earlier step of ours took down.
fn check_start(
    steps: &[Step<'_>],
    view: &PlatformView,
    group: &GroupView,
    version: &str,
    back: bool,
) -> Result<()> {
    let refuse = |message: String, hint: &str| Err(Failure::new(Exit::Refused, message).hint(hint).into());
    if let Some(step) =
        steps.iter().find(|step| !back && version_numbers(&step.version) > version_numbers(version))
    {
        let message =
            format!("{} on {} runs {}, which is newer than {version}", step.program, step.host, step.version);
        return refuse(message, "install the newer `muster` here, or pass --downgrade");
    }
    if let Some(step) = steps.iter().find(|step| {
        back && !step.version.is_empty() && version_numbers(&step.version) < version_numbers(version)
    }) {
        let message =
            format!("{} on {} runs {}, which is older than {version}", step.program, step.host, step.version);
        return refuse(
            message,
            "omit --downgrade, or set MUSTER_BIN_DIR to the binaries of the older version",
        );
    }
    let retried = steps.first().filter(|step| step.machine.facts.pending_restarts.contains(step.program));
    let mut others = group.clone();
    others.coordinators.retain(|one| Some(one.id) != retried.and_then(Step::node));
    if let Some(reason) = upgrade::restart_blocker(&others).filter(|_| !steps.is_empty()) {
        return refuse(
            reason,
            "`muster coordinator ls` shows them; for a lost one see docs/guides/coordinators.md",
        );
    }
    let is_retried = |name: &Name| retried.is_some_and(|step| step.program == AGENT && step.host == name);
    match view.hosts.iter().find(|host| host.liveness == Liveness::Down && !is_retried(&host.name)) {
        Some(host) if !steps.is_empty() => refuse(
            format!("host {} is down", host.name),
            "bring it back, or remove it: docs/troubleshooting/lost-host.md",
        ),
        _ => Ok(()),
    }
}

/// Copies everything to a machine before the first restart, so that a failed upload interrupts nothing.
async fn stage(
    machine: &Machine,
    steps: &[Step<'_>],
    payload: &Payload,
    back: bool,
    board: &Board,
) -> Result<()> {
    let Machine { name, remote, facts } = machine;
    let binaries = payload.for_host(name.as_str(), facts).map_err(Failure::from)?;
    for binary in binaries.needed(facts.binaries.contains_key(provision::payload::GOTATUN)) {
        let restarts =
            steps.iter().any(|step| std::ptr::eq(step.machine, machine) && step.program == binary.name);
        let is_stale = facts.binaries.get(binary.name).is_some_and(|digest| *digest != binary.digest);
        let fits = checks::glibc(name.as_str(), facts, binary).is_none();
        if restarts || (is_stale && fits) {
            board.working(name, &format!("copying {}", binary.name));
            install::stage(remote, binary).await?;
            if !restarts {
                install::activate(remote, binary).await?;
            }
        }
    }
    // The units are those of this `muster`, not of an older version's binaries.
    if !back {
        install::units(remote).await?;
    }
    board.done(name, "files are in place");
    Ok(())
}

async fn execute(
    client: &Client,
    step: &Step<'_>,
    start: &PlatformView,
    version: &str,
    timeout: Duration,
    board: &Board,
) -> Result<()> {
    let Step { host, program, machine, binary, .. } = step;
    let run_of =
        |view: &PlatformView| view.hosts.iter().find(|one| one.name == **host).map(|one| one.run.clone());
    let earlier_run = run_of(&client.status(CALL_RETRY).await?);
    board.working(host, &format!("restarting {program}"));
    install::replace_and_restart(&machine.remote, binary).await?;
    board.working(host, &format!("restarted {program}; waiting for a healthy platform"));
    let check = async || {
        let (view, group) = (client.status(CALL_RETRY).await?, client.group().await?);
        let running = match step.node() {
            Some(node) => {
                group.coordinators.iter().find(|one| one.id == node).and_then(|one| one.version.clone())
            }
            None => (view.hosts.iter().find(|one| one.name == **host))
                .filter(|_| run_of(&view) != earlier_run)
                .map(|one| one.facts.agent_version.clone()),
        };
        ensure!(running.as_deref() == Some(version), "it has not reported version {version}");
        healthy(start, &view, &group)
    };
    let steady = async || {
        check().await?;
        tokio::time::sleep(SOAK).await;
        check().await
    };
    retry(timeout, steady).await.map_err(|error| {
        let message = format!("stopped after restarting {program} on {host}: {}", exit::describe(&error));
        Failure::new(Exit::Paused, message).hint(format!(
            "read `journalctl -u {program}` on {host}; the same command continues. The earlier binary is \
             /usr/local/lib/muster/{program}.previous"
        ))
    })?;
    install::confirm_restart(&machine.remote, binary).await?;
    board.done(host, &format!("{program} runs {version}"));
    Ok(())
}

/// Whether all hosts and coordinators respond, and every service that was healthy at the `start` is healthy now.
fn healthy(start: &PlatformView, now: &PlatformView, group: &GroupView) -> Result<()> {
    upgrade::restart_blocker(group).map_or(Ok(()), |reason| Err(anyhow::Error::msg(reason)))?;
    for one in &group.coordinators {
        ensure!(one.lag == Some(0), "coordinator {} has not caught up", clean(&one.endpoint));
    }
    for host in &now.hosts {
        ensure!(host.liveness == Liveness::Ready, "host {} is not ready", host.name);
    }
    for was in start.services.iter().filter(|service| service.health.word == HealthWord::Healthy) {
        let is = now.services.iter().find(|service| service.name == was.name);
        let health = &is.with_context(|| format!("service {} is gone", was.name))?.health;
        let reasons = clean(&muster_model::reason::join(&health.reasons));
        ensure!(health.word == HealthWord::Healthy, "service {} is {}: {reasons}", was.name, health.word);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::sample;

    #[test]
    fn a_service_that_was_healthy_must_be_healthy_again() {
        let group = GroupView { agreed: true, last_log: 1, coordinators: Vec::new() };
        let with = |word| {
            let mut view = sample::platform();
            view.hosts.iter_mut().for_each(|host| host.liveness = Liveness::Ready);
            view.services.iter_mut().for_each(|service| service.health.word = word);
            view
        };
        let (good, bad) = (with(HealthWord::Healthy), with(HealthWord::Degraded));
        assert!(healthy(&good, &good, &group).is_ok());
        assert!(healthy(&bad, &bad, &group).is_ok());
        assert!(healthy(&good, &bad, &group).unwrap_err().to_string().contains("is degraded"));
        let mut silent = good.clone();
        silent.hosts[0].liveness = Liveness::Suspect;
        assert!(healthy(&good, &silent, &group).is_err());
        assert!(healthy(&good, &good, &GroupView { agreed: false, ..group }).is_err());
    }
}
