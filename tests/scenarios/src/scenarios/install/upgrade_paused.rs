//! An update that 0.1 paused is carried through an upgrade, and resumed with mixed versions and afterwards.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::reason::UNTYPED;
use muster_model::view::{OperationState, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::upgrade::{AGENT, COORDINATOR, WATCHED, all_answer, install};
use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::platform::Platform;
use crate::releases;
use crate::scenarios::all_engines::platform::{healthy, wait_whole};
use crate::scenarios::control_plane::recovery::all_starts;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "upgrade-paused",
    what: "an update that 0.1 paused survives the upgrade, and resumes with mixed versions and afterwards; nothing restarts",
    images: crate::image_sets::ENGINES,
    runs: 3,
    effect: Effect::Spends,
    act: upgrade_paused,
    ..Scenario::DEFAULT
}];

const SOON: Duration = Duration::from_secs(120);
/// A new leader lets no deadline expire in its first minute.
const LEADER_GRACE: Duration = Duration::from_secs(60);
/// Exit code of a command whose operation is paused.
const PAUSED: i32 = 4;

/// An app whose members become ready after `delay_s`. Above its deadline, an update pauses once per member.
fn with_app(platform: &Platform, delay_s: u32) -> Result<String> {
    let app = format!(
        "  slow:
    kind: app
    image: muster/busybox:1.35
    command: [sh, -c, \"sleep {delay_s}; exec httpd -f -p 8080 -h /etc\"]
    networks: [proxy]
    replicas: 3
    ports: [{{ port: 8080, audience: network }}]
    probe: {{ http: {{ port: 8080, path: /hosts }}, every: 1s, timeout: 1s }}
    update: {{ deadline: 10s, soak: 1s }}
    stop: {{ timeout: 1s }}
"
    );
    Ok(super::upgrade::with_client(platform)? + &app)
}

/// Waits until the update is paused and its member has become ready after all.
fn paused(platform: &Platform) -> Result<OperationView> {
    wait("a paused update on a healthy platform", SOON, || {
        let mut operations = healthy(platform)?.operations.into_iter();
        let update =
            operations.find(|operation| operation.service.as_str() == "slow").context("no update")?;
        ensure!(update.state == OperationState::NeedsOperator, "{}", update.step);
        Ok(update)
    })
}

/// A coordinator of 0.1 sends no code at all.
fn is_typed(update: &OperationView) -> bool {
    !["", UNTYPED].contains(&update.code.as_str())
}

fn resume(cli: &Cli, update: &OperationView) -> Result<()> {
    cli.run(&["op", "continue", &update.id.to_string()]).map(drop)
}

/// Installs this version, and checks that it restarts no container and leaves the pause as it is.
fn upgrade(platform: &Platform, units: &[(&Host, &str)]) -> Result<()> {
    let hosts = platform.hosts()?;
    let (update, before) = (paused(platform)?, all_starts(&hosts)?);
    for (host, unit) in units {
        install(host, &platform.testbed.config().bin_dir, unit)?;
        host.unit_restart(unit)?;
        wait("all coordinators", SOON, || all_answer(platform))?;
    }
    sleep(WATCHED);
    let (still, after) = (paused(platform)?, all_starts(&hosts)?);
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    ensure!((still.id, &still.step) == (update.id, &update.step), "{update:?} became {still:?}");
    Ok(())
}

fn upgrade_paused(platform: &Platform) -> Result<Value> {
    let old_cli = Cli::new(
        &releases::binaries("0.1.0")?.join("muster"),
        &platform.testbed.config().dir.join("operator.context.json"),
    );
    let apply = |delay_s| {
        let path = platform.write_spec("slow.yaml", &with_app(platform, delay_s)?)?;
        old_cli.output(&["--yes", "apply", &path.to_string_lossy()])
    };
    let created = apply(0)?;
    ensure!(created.status.success(), "{created:?}");
    let updated = apply(20)?;
    ensure!(updated.status.code() == Some(PAUSED), "{updated:?}");
    let first = paused(platform)?;

    let (hosts, last) = (platform.hosts()?, platform.leading_coordinator()?);
    let others = hosts.iter().filter(|host| host.name() != last.name());
    let agents = hosts.iter().map(|host| (host, AGENT));
    let units: Vec<_> = agents.chain(others.map(|host| (host, COORDINATOR))).collect();
    step("upgrade all but one coordinator", || upgrade(platform, &units))?;
    wait("a leader of this version", SOON, || {
        if platform.leading_coordinator()?.name() == last.name() {
            last.unit_restart(COORDINATOR)?;
        }
        wait("all coordinators", SOON, || all_answer(platform))?;
        ensure!(platform.leading_coordinator()?.name() != last.name(), "the old coordinator leads");
        Ok(())
    })?;
    sleep(LEADER_GRACE);
    resume(&old_cli, &first)?;
    let mixed = paused(platform)?;
    ensure!(mixed.step != first.step && !is_typed(&mixed), "with mixed versions: {mixed:?}");
    wait("the old coordinator has applied the new leader's entries", SOON, || all_answer(platform))?;

    step("upgrade the last coordinator", || upgrade(platform, &[(&last, COORDINATOR)]))?;
    sleep(LEADER_GRACE);
    resume(&platform.cli, &mixed)?;
    let typed = paused(platform)?;
    ensure!(is_typed(&typed), "after the upgrade: {typed:?}");
    resume(&old_cli, &typed)?;
    wait_whole(platform)?;
    let ended: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
    let done = |update: &OperationView| update.id == first.id && update.state == OperationState::Done;
    ensure!(ended.iter().any(done), "the update did not complete: {ended:?}");
    Ok(json!({ "pauses": [first.step, mixed.step, typed.step], "code": typed.code }))
}
