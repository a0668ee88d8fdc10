//! An agent's memory use under sustained container churn.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_bench::rounds::median;
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::platform::Platform;
use crate::scenarios::apps::images::resident;
use crate::specs;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[AGENT, super::priorities::PRIORITIES];

const AGENT: Scenario = Scenario {
    name: "agent-memory",
    what: "an agent with 30 members re-creates over 1,000 containers while its memory is measured",
    medians: &[("growth_mb", 1.0), ("largest_mb", 15.0)],
    effect: Effect::Changes,
    act: agents,
    ..Scenario::DEFAULT
};

/// The app's replicas, all of which each round re-creates.
const MEMBERS: usize = 30;
/// The minimum number of containers to create after the warm-up.
const OPERATIONS: usize = 1_000;
/// The warm-up rounds, in which buffers and caches may still grow.
const WARM: usize = 4;
const SOON: Duration = Duration::from_secs(180);
const MB: f64 = 1e6;

fn app(platform: &Platform, round: usize) -> String {
    let (settings, name) = (&platform.settings, &platform.settings.app);
    let app = format!(
        "  {name}:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, \"trap 'exit 0' TERM; : round {round}.; sleep 1000000 & wait\"]
    networks: [proxy]
    replicas: {MEMBERS}
    resources: {{ memory: 64MiB }}
    update: {{ soak: 0s }}
    stop: {{ timeout: 1s }}
"
    );
    specs::platform(settings, &[app])
}

/// The number of running containers from this round.
fn made(host: &Host, round: usize) -> Result<usize> {
    let mark = format!("round {round}.");
    let text = host.docker(&["ps", "--no-trunc", "--format", "{{.Command}}"], SOON)?;
    Ok(text.lines().filter(|line| line.contains(&mark)).count())
}

/// Cordons all hosts but one, so that one agent has all members.
fn agents(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let (full, others) = hosts.split_last().context("no host")?;
    let all =
        |verb| others.iter().try_for_each(|host| platform.cli.run(&["host", verb, host.name()]).map(drop));
    all("cordon")?;
    let shown = rounds(platform, full);
    all("uncordon")?;
    shown
}

fn rounds(platform: &Platform, host: &Host) -> Result<Value> {
    let (began, mut samples) = (Instant::now(), Vec::new());
    let rounds = OPERATIONS.div_ceil(MEMBERS) + WARM;
    for round in 0..rounds {
        platform.apply(&app(platform, round))?;
        platform.wait_healthy(platform.settings.app.as_str(), SOON)?;
        let made = made(host, round)?;
        ensure!(made == MEMBERS, "{made} of {MEMBERS} members on {} are of round {round}", host.name());
        #[expect(clippy::cast_precision_loss, reason = "bytes of a small program")]
        samples.push(resident(host, "muster-agent")? as f64 / MB);
    }
    let warm = samples.get(WARM..).unwrap_or_default();
    let (first, second) = warm.split_at(warm.len() / 2);
    Ok(json!({
        "operations": rounds * MEMBERS, "took_s": began.elapsed().as_secs_f64(),
        "growth_mb": median(second.iter().copied()) - median(first.iter().copied()),
        "largest_mb": samples.iter().copied().fold(0.0, f64::max), "agent_mb": samples,
    }))
}
