//! Certificate renewal under writes, and the revocation of a host's key.

use std::slice::from_ref;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::ca::{said, sessions};
use crate::clock::{now_ms, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::control_plane::membership::all_vote;
use crate::scenarios::control_plane::recovery::{UNIT, WHOLE, all_starts, end, three, writer};
use crate::scenarios::hosts::partial_faults::{called_down, databases, wait_well};
use crate::scenarios::install::uninstall::{join, scale};
use crate::scenarios::network::dead_host::went_down;
use crate::suite::Scenario;
use crate::writer::{judge_losses, trust};

/// These need their own platform, because the renewals count against each key's rate limit.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "certificates-renew",
        what: "agents and coordinators repeatedly renew certificates that last 90 s, without ending a session or restarting a container",
        runs: 3,
        act: renew,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "host-revoke",
        what: "`host revoke` disconnects an agent within 2 s and keeps its key out while its containers run, and the wiped host can rejoin",
        runs: 3,
        act: revoke,
        ..Scenario::DEFAULT
    },
];

const AGENT: &str = "muster-agent";
const SOON: Duration = Duration::from_secs(30);

/// The coordinators' environment file, and the variable for the certificate lifetime.
pub(crate) const ENVIRONMENT: &str = "/etc/muster/coordinator.env";
const LIFE: &str = "MUSTER_CERTIFICATE_LIFE_S";
/// The certificates' lifetime in this test. Each is renewed after a third of it.
const SPAN: Duration = Duration::from_secs(90);
/// Enough renewals for the first certificates to expire.
const RENEWALS: usize = 4;
const RENEWED: Duration = Duration::from_secs(240);

/// The deadline from the response to `host revoke` until the agent's session ends.
const CUT_OFF: Duration = Duration::from_secs(2);
/// Long enough for the agent to reconnect, if it could.
const WATCHED: Duration = Duration::from_secs(10);
/// The longest write gap while only an agent is disconnected. Any failover would take longer.
const STEADY_MS: u64 = 2_000;

fn renew(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let (hosts, coordinators) = (platform.hosts()?, three(platform)?);
    let (before, begin) = (all_starts(&hosts)?, now_ms());
    let writer = writer(platform, &hosts[0])?;
    let short = format!("echo {LIFE}={} >> {ENVIRONMENT}", SPAN.as_secs());
    let shown = restarted(platform, &coordinators, &short)
        .and_then(|()| renewed_by_all(platform, &hosts, &coordinators));
    let usual = format!("touch {ENVIRONMENT}; sed -i /{LIFE}/d {ENVIRONMENT}");
    let restored = restarted(platform, &coordinators, &usual);
    let mut samples = shown?;
    restored?;
    // Agents reconnected with short-lived certificates, and a session ends when its certificate expires.
    sleep(SPAN + WATCHED);
    wait_well(platform)?;
    let down = called_down(platform, begin)?;
    ensure!(down.is_empty(), "called down: {down:?}");
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    trust(platform)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 500)?;
    let unanswered = summary["unknown"].as_u64().context("no number of rows without an answer")?;
    // The last row may be unanswered when the writer stops.
    ensure!(unanswered <= 1, "a connection of the writer ended: {summary}");
    for key in ["acked", "acked_lost_count", "max_gap_ms"] {
        samples[key] = summary[key].clone();
    }
    Ok(samples)
}

/// Runs a script that reconfigures each coordinator, and restarts them one by one.
pub(crate) fn restarted(platform: &Platform, coordinators: &[Host], change: &str) -> Result<()> {
    coordinators.iter().try_for_each(|host| exec(host, &["sh", "-ec", change]).map(drop))?;
    for host in coordinators {
        host.unit_restart(UNIT)?;
        all_vote(platform, coordinators.len())?;
    }
    Ok(())
}

/// Waits for `RENEWALS` renewals by every agent and coordinator, and checks that no agent reconnected.
fn renewed_by_all(platform: &Platform, hosts: &[Host], coordinators: &[Host]) -> Result<Value> {
    // Existing certificates last 30 days. A CA rotation replaces them all with short-lived ones.
    platform.cli.run(&["--yes", "ca", "rotate"])?;
    let (dialled, before) = (sessions(hosts)?, renewals(hosts, coordinators)?);
    let after = wait("renewed certificates", RENEWED, || {
        let now = renewals(hosts, coordinators)?;
        let late = now.iter().zip(&before).any(|(now, before)| *now < before + RENEWALS);
        ensure!(!late, "renewals of agents, then of coordinators: {before:?} became {now:?}");
        Ok(now)
    })?;
    let now = sessions(hosts)?;
    ensure!(now == dialled, "agents dialled again: {dialled:?} sessions became {now:?}");
    let times: Vec<usize> = after.iter().zip(&before).map(|(after, before)| after - before).collect();
    Ok(json!({ "renewals": times, "sessions": now }))
}

/// The number of renewals so far, for each agent and then each coordinator.
fn renewals(hosts: &[Host], coordinators: &[Host]) -> Result<Vec<usize>> {
    let agents = hosts.iter().map(|host| said(host, AGENT, "certificate renewed"));
    agents
        .chain(coordinators.iter().map(|host| said(host, UNIT, "renewed this coordinator's certificate")))
        .collect()
}

/// Revokes an additional host, so that the platform's own hosts must stay unchanged.
fn revoke(platform: &Platform) -> Result<Value> {
    wait_well(platform)?;
    let members = platform.service(platform.settings.service.as_str())?.members.len();
    ensure!(
        platform.settings.hosts == members,
        "one more member must have no place but the guest: set MUSTER_SHOW_HOSTS={members}"
    );
    let before = databases(platform)?;
    let booted = platform.testbed.up(members + 1)?;
    let guest = booted.last().context("no host")?;
    let shown = taken_back(platform, guest, members);
    guest.kill()?;
    let forgotten = forget(platform, guest, members);
    // Other scenarios assume that every emulated host belongs to the platform.
    platform.testbed.remove(guest)?;
    let samples = shown?;
    forgotten?;
    wait_well(platform)?;
    let after = databases(platform)?;
    ensure!(after == before, "databases of other hosts were started again: {before:?} became {after:?}");
    Ok(samples)
}

/// The host gets a member, is revoked and wiped, and rejoins under the same name.
fn taken_back(platform: &Platform, guest: &Host, members: usize) -> Result<Value> {
    let service = platform.settings.service.as_str();
    let serve = || join(platform, guest).and_then(|()| scale(platform, guest, service, members + 1, 1));
    serve()?;
    let samples = cut_off(platform, guest)?;
    wipe(guest)?;
    forget(platform, guest, members)?;
    serve()?;
    Ok(samples)
}

/// Revokes the host. Its agent must stay disconnected, and its containers must keep running.
fn cut_off(platform: &Platform, guest: &Host) -> Result<Value> {
    let running = databases(platform)?;
    let writer = writer(platform, platform.hosts()?.first().context("no host")?)?;
    let ended = || said(guest, AGENT, "session ended");
    let (before, dialled, begin) = (ended()?, sessions(from_ref(guest))?, now_ms());
    platform.cli.run(&["--yes", "host", "revoke", guest.name(), "--why", "taken over"])?;
    let answered = Instant::now();
    wait("the end of the agent's session", SOON, || {
        ensure!(ended()? > before, "it goes on");
        Ok(())
    })?;
    let cut = answered.elapsed();
    ensure!(cut <= CUT_OFF, "the agent was cut off only after {cut:?}");
    let down = wait("the host down", SOON, || went_down(platform, guest.name(), begin))?;
    host_stays_out(platform, guest)?;
    let now = sessions(from_ref(guest))?;
    ensure!(now == dialled, "it had another session: {dialled:?} became {now:?}");
    let after = databases(platform)?;
    ensure!(after == running, "databases were started again: {running:?} became {after:?}");
    let (acked, gap) = end(writer)?;
    ensure!(gap <= STEADY_MS, "nothing was written for {gap} ms");
    Ok(json!({
        "cut_off_after_ms": u64::try_from(cut.as_millis())?, "down_after_ms": down - begin, "acked": acked,
        "max_gap_ms": gap,
    }))
}

/// Checks that the revoked key cannot rejoin with a new token, and restarts the agent.
fn host_stays_out(platform: &Platform, guest: &Host) -> Result<()> {
    guest.unit_stop(AGENT)?;
    let joined = platform.adopt(guest);
    guest.unit_start(AGENT)?;
    let refused = joined.err().context("it joined again with the key that was taken back")?;
    let text = format!("{refused:#}");
    ensure!(text.contains("was revoked"), "refused, but without a reason: {text}");
    sleep(WATCHED);
    Ok(())
}

/// Wipes a compromised host, as in docs/guides/access.md.
fn wipe(guest: &Host) -> Result<()> {
    for unit in [AGENT, "muster-mesh"] {
        guest.unit_stop(unit)?;
    }
    // Retry: `uninstall` checks the host's membership, and a dropped connection is inconclusive.
    let words = ["muster-agent", "uninstall", "--yes", "--volumes"];
    wait("nothing of ours on the host", SOON, || exec(guest, &words)).map(drop)
}

/// Scales the service in and removes the host, which is down and so confirms no stop.
fn forget(platform: &Platform, guest: &Host, members: usize) -> Result<()> {
    let (service, members) = (platform.settings.service.as_str(), members.to_string());
    let scale = ["--yes", "service", "scale", service, &members, "--detach"];
    // Retry, because a concurrent change makes the command stale.
    wait("the member given up", SOON, || platform.cli.run(&scale))?;
    let remove = ["--yes", "host", "remove", guest.name()];
    wait("the host removed", WHOLE, || platform.cli.run(&remove)).map(drop)
}
