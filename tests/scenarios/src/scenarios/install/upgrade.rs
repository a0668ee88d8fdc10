//! Upgrades and downgrades of Muster's binaries, host by host, under writes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::Name;
use muster_model::view::{GroupView, HostView, PlanView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::provision::{checkout, collect_binaries, seeded_testbed, succeeded};
use crate::cli::Cli;
use crate::clock::{step, wait};
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::host_loss::SERVICES;
use crate::scenarios::all_engines::members::version;
use crate::scenarios::all_engines::platform::{end, spec, wait_whole, writers};
use crate::scenarios::control_plane::leader_loss_per_step::{beside, update};
use crate::scenarios::control_plane::recovery::all_starts;
use crate::scenarios::postgres::update::{samples, writer};
use crate::suite::{Effect, Scenario, Tier};
use crate::writer::judge_losses;
use crate::{releases, specs};

pub const POSTGRES: &[Scenario] = &[Scenario {
    name: "upgrade",
    what: "a platform of the previous release is upgraded manually, host by host, under writes to PostgreSQL, and no container restarts",
    tier: Tier::Commit,
    runs: 3,
    effect: Effect::Spends,
    act: upgrade,
    ..Scenario::DEFAULT
}];

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "all-engines-upgrade",
        what: "a platform of the previous release is upgraded manually, host by host, under writes to every engine, and no container restarts",
        images: IMAGES,
        runs: 3,
        effect: Effect::Spends,
        act: upgrade,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "downgrade",
        what: "a platform is downgraded to an earlier build with the same state format, without a container restart or a lost write",
        images: IMAGES,
        runs: 3,
        effect: Effect::Spends,
        act: downgrade,
        ..Scenario::DEFAULT
    },
];

/// On hosts with sshd.
pub const OVER_SSH: &[Scenario] = &[Scenario {
    name: "upgrade-ssh",
    what: "`muster upgrade --ssh` upgrades a platform of 0.1.0 under writes, and no container restarts until the services take `defaults: 2`",
    images: image_sets::ENGINES,
    runs: 3,
    effect: Effect::Spends,
    act: upgrade_over_ssh,
    ..Scenario::DEFAULT
}];

/// Runs on a PostgreSQL platform that this version created.
pub const MIDWAY: Scenario = Scenario {
    name: "upgrade-midway",
    what: "a rolling update of PostgreSQL completes without loss while the coordinators are downgraded and upgraded again",
    images: image_sets::ENGINES,
    runs: 5,
    act: midway,
    ..Scenario::DEFAULT
};

/// With the S3 image of the previous release, which creates the services.
const IMAGES: &[&str] = &["mariadb-11", "minio-2026-02-12-p1", "redis-8"];
const CLIENT: &str = "client";
const SOON: Duration = Duration::from_secs(60);
/// Long enough for new binaries to restart a container, if they were going to.
pub const WATCHED: Duration = Duration::from_secs(15);
/// Exit code of `muster upgrade`.
const STEPS_LEFT: i32 = 2;
const REFUSED: i32 = 3;
const PROGRAMS: &str = "/usr/local/lib/muster";
pub const COORDINATOR: &str = "muster-coordinator";
pub const AGENT: &str = "muster-agent";

/// Replaces a binary by renaming, so that a running process keeps the old file.
pub fn install(host: &Host, from: &Path, program: &str) -> Result<()> {
    let source = from.join(program);
    let file = File::open(&source).with_context(|| format!("reading {}", source.display()))?;
    let put = "cat > \"$0.new\" && chmod 755 \"$0.new\" && mv \"$0.new\" \"$0\"";
    let mut command = host.command(&["sh", "-c", put, &format!("{PROGRAMS}/{program}")])?;
    ensure!(command.stdin(file).status()?.success(), "{program} could not be installed on {}", host.name());
    Ok(())
}

/// A platform without services that runs the earlier binaries.
pub fn boot_earlier(platform: &Platform, version: &str) -> Result<()> {
    let earlier = releases::binaries(version)?;
    platform.testbed.down(false, false)?;
    for host in platform.boot()? {
        for program in [COORDINATOR, AGENT] {
            install(&host, &earlier, program)?;
        }
    }
    platform.up()
}

/// Upgrades all agents, then all coordinators, to this version.
pub fn exchange_all(platform: &Platform) -> Result<()> {
    let newer = platform.testbed.config().bin_dir.clone();
    exchange_agents(platform, &newer)?;
    exchange_coordinators(platform, &newer)
}

/// The platform with every engine, created by the previous release.
pub fn prepare(platform: &Platform) -> Result<()> {
    create_earlier(platform, "previous", SERVICES)
}

/// The same with PostgreSQL alone, for which unoptimized binaries are fast enough.
pub fn prepare_postgres(platform: &Platform) -> Result<()> {
    create_earlier(platform, "previous-unoptimized", "  db: { kind: postgres }\n")
}

fn create_earlier(platform: &Platform, version: &str, services: &str) -> Result<()> {
    boot_earlier(platform, version)?;
    platform.apply(&specs::platform(&platform.settings, &[services.to_owned()]))?;
    wait_whole(platform).map(drop)
}

/// A platform of 0.1.0 with every engine, on hosts with sshd.
pub fn prepare_for_ssh(platform: &Platform) -> Result<()> {
    let released = install_release(platform, &releases::binaries("0.1.0")?)?;
    released.up()?;
    step("all engines", || released.apply(&with_client(&released)?))?;
    wait_whole(platform).map(drop)
}

/// Installs an earlier version on empty hosts as its guide says: its binaries, its units, and its CLI if that was kept.
/// The directory of the binaries is named after their commit.
pub fn install_release(platform: &Platform, earlier: &Path) -> Result<Platform> {
    let commit = earlier.file_name().context("no commit")?.to_string_lossy();
    let testbed = seeded_testbed(platform)?;
    let hosts = step("empty hosts", || testbed.up(platform.settings.hosts))?;
    let current = collect_binaries(&testbed)?;
    for host in &hosts {
        exec(host, &["mkdir", "-p", PROGRAMS])?;
        for program in [COORDINATOR, AGENT] {
            install(host, earlier, program)?;
        }
        for program in ["muster-writer", "gotatun"].into_iter().filter(|name| current.join(name).exists()) {
            install(host, &current, program)?;
        }
        for unit in [AGENT, COORDINATOR, "muster-mesh"] {
            let file = format!("{commit}:deploy/systemd/{unit}.service");
            let text = succeeded(Command::new("git").arg("-C").arg(checkout()?).args(["show", &file]))?;
            exec(host, &["sh", "-c", "printf %s \"$1\" >/etc/systemd/system/$0.service", unit, &text])?;
        }
        exec(host, &["systemctl", "daemon-reload"])?;
        exec(host, &["systemctl", "enable", AGENT, COORDINATOR, "muster-mesh"])?;
    }
    let context = testbed.config().dir.join("operator.context.json");
    let cli = Some(earlier.join("muster")).filter(|path| path.exists());
    let cli = cli.map_or_else(|| platform.cli.clone(), |path| Cli::new(&path, &context));
    Ok(Platform { settings: platform.settings.clone(), testbed, cli })
}

/// Every engine, and an application that uses PostgreSQL.
pub fn with_client(platform: &Platform) -> Result<String> {
    Ok(spec(platform)? + &specs::client(CLIENT, &platform.settings, "dbnet", 1, true))
}

/// The application connects to this port under the name of the database.
fn client_connects(platform: &Platform, port: &str) -> Result<String> {
    let (member, database) = (format!("{CLIENT}/1"), platform.settings.service.as_str());
    wait(port, SOON, || {
        platform.cli.run(&["exec", &member, "--", "nc", "-w", "2", database, port, "-e", "true"])
    })
}

fn upgrade_over_ssh(platform: &Platform) -> Result<Value> {
    let (hosts, testbed) = (platform.hosts()?, &platform.testbed);
    let upgrade = |destinations: &[String]| {
        let mut command = platform.cli.command(&["--yes", "-o", "json", "upgrade", "--ssh"]);
        command.args(destinations).env("PATH", testbed.ssh().path());
        command
    };
    let setup = testbed.config().dir.join("operator.context.setup.json");
    if setup.exists() {
        fs::remove_file(setup)?;
    }
    let unknown = upgrade(&[]).output()?;
    ensure!(unknown.status.code() == Some(REFUSED), "without destinations: {unknown:?}");

    let writers = writers(platform, hosts.first().context("no host")?)?;
    let before = all_starts(&hosts)?;
    let users = ["admin"].into_iter().chain(std::iter::repeat("root"));
    let destinations: Vec<String> =
        users.zip(&hosts).map(|(user, host)| format!("{user}@{}", host.address())).collect();
    let begin = Instant::now();
    let steps = step("muster upgrade --ssh", || succeeded(&mut upgrade(&destinations)))?;
    let all_s = begin.elapsed().as_secs_f64();
    let steps: Vec<Value> = serde_json::from_str(&steps)?;
    let order: Vec<&str> = steps.iter().filter_map(|step| step["program"].as_str()).collect();
    ensure!(order == [vec![AGENT; hosts.len()], vec![COORDINATOR; 3]].concat(), "steps: {steps:?}");
    sleep(WATCHED);
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let writes = end(writers, &[])?;

    platform.cli.run(&["upgrade"]).context("a daemon still runs the earlier version")?;
    let again = succeeded(&mut upgrade(&[]))?;
    ensure!(again.trim() == "[]", "a second upgrade took steps: {again}");
    for host in &hosts {
        exec(host, &["systemctl", "is-active", "muster-shutdown"]).context("the new unit does not run")?;
    }
    // The unchanged spec must not roll out anything either.
    step("apply the same spec", || platform.apply(&with_client(platform)?))?;
    for port in ["5000", "5432"] {
        step(&format!("the old container connects to port {port}"), || client_connects(platform, port))?;
    }
    let after = all_starts(&hosts)?;
    ensure!(after == before, "apply restarted containers: {before:?} became {after:?}");
    platform.cli.run(&["--yes", "service", "remove", CLIENT, "--destroy-data"])?;
    let newer = step("take `defaults: 2`", || take_newer_defaults(platform))?;
    Ok(json!({ "all_s": all_s, "writes": writes, "newer_defaults": newer }))
}

/// The services that a plan without changes offers `defaults: 2` for.
fn offered(platform: &Platform, yaml: &str) -> Result<BTreeSet<String>> {
    let path = platform.write_spec("offers.yaml", yaml)?;
    let plan: PlanView = platform.cli.json(&["plan", &path.to_string_lossy()])?;
    ensure!(plan.changes.is_empty(), "{:?}", plan.changes);
    let lines = plan.sections.iter().filter(|it| it.code == "newer-defaults").flat_map(|it| &it.lines);
    Ok(lines.filter_map(|line| Some(line.split_once('/')?.0.to_owned())).collect())
}

/// The services still run the versions of 0.1, and take the offered fixes under writes.
fn take_newer_defaults(platform: &Platform) -> Result<Value> {
    let old = spec(platform)?;
    let (mut new, _) = muster_spec::parse_document::<Value>(&old).ok().context("invalid YAML")?;
    let offers = offered(platform, &old)?;
    let services = new["services"].as_object_mut().context("no services")?;
    ensure!(offers.iter().eq(services.keys().collect::<BTreeSet<_>>()), "offered for {offers:?}");
    services.values_mut().for_each(|service| service["defaults"] = json!(2));
    let writers = writers(platform, platform.hosts()?.first().context("no host")?)?;
    let path = platform.write_spec("newer.yaml", &new.to_string())?;
    platform.cli.run(&["--yes", "apply", &path.to_string_lossy(), "--timeout", "15m"])?;
    let status = wait_whole(platform)?;
    let writes = end(writers, &[])?;
    let engines =
        [("postgres", "postgres", "15"), ("mariadb", "mariadbd", "10.11"), ("redis", "redis-server", "7.0")];
    for (kind, program, series) in engines {
        for service in status.services.iter().filter(|service| service.kind.as_str() == kind) {
            let release = version(platform, service, program)?;
            let is_kept =
                release.contains(&format!("{series}.")) && service.version.as_deref() == Some(series);
            ensure!(is_kept, "{} runs {release}, and status shows {:?}", service.name, service.version);
        }
    }
    // The file without the setting keeps the generation that the services have now.
    let left = offered(platform, &old)?;
    ensure!(left.is_empty(), "still offered for {left:?}");
    Ok(writes)
}

pub fn all_answer(platform: &Platform) -> Result<()> {
    let group: GroupView = platform.cli.json(&["coordinator", "ls"])?;
    let away = group.coordinators.iter().find(|one| !one.reachable || one.lag != Some(0));
    ensure!(away.is_none(), "{away:?} does not answer or is behind");
    Ok(())
}

/// The current run ID of a host's agent.
fn run_of(platform: &Platform, host: &Host) -> Result<String> {
    let hosts: Vec<HostView> = platform.cli.json(&["host", "ls"])?;
    let view = hosts.into_iter().find(|view| view.name.as_str() == host.name());
    Ok(view.with_context(|| format!("{} is not a host", host.name()))?.run)
}

fn exchange_agents(platform: &Platform, programs: &Path) -> Result<()> {
    for host in &in_order(platform, AGENT)? {
        let run = run_of(platform, host)?;
        install(host, programs, AGENT)?;
        host.unit_restart(AGENT)?;
        wait("the other agent", SOON, || {
            ensure!(run_of(platform, host)? != run, "{} has not reconnected", host.name());
            Ok(())
        })?;
        wait_whole(platform)?;
    }
    Ok(())
}

fn exchange_coordinators(platform: &Platform, programs: &Path) -> Result<()> {
    restart_coordinators(platform, programs)?;
    wait_whole(platform).map(drop)
}

/// The hosts with this daemon, in the order in which `muster upgrade` would upgrade them.
fn in_order(platform: &Platform, program: &str) -> Result<Vec<Host>> {
    let out = platform.cli.output(&["-o", "json", "upgrade", "--to", "another"])?;
    ensure!(out.status.code() == Some(STEPS_LEFT), "muster upgrade: {out:?}");
    let steps: Vec<Value> = serde_json::from_slice(&out.stdout)?;
    let ours = steps.iter().filter(|step| step["program"] == program);
    let hosts = ours.map(|step| platform.testbed.host(step["host"].as_str().unwrap_or_default()));
    let hosts = hosts.collect::<Result<Vec<Host>>>()?;
    ensure!(hosts.len() >= 3, "{program} is left out on some hosts: {steps:?}");
    Ok(hosts)
}

/// Restarts the coordinators one by one with the binary from this directory.
fn restart_coordinators(platform: &Platform, programs: &Path) -> Result<()> {
    for host in &wait("the order", SOON, || in_order(platform, COORDINATOR))? {
        install(host, programs, COORDINATOR)?;
        host.unit_restart(COORDINATOR)?;
        wait("all coordinators", SOON, || all_answer(platform))?;
    }
    Ok(())
}

/// Restarts a service, to check that coordinators and agents still work together. Returns its name.
fn change(platform: &Platform) -> Result<Name> {
    let service = platform.status()?.services.into_iter().next().context("no service")?.name;
    platform.cli.run(&["--yes", "service", "restart", service.as_str()])?;
    wait_whole(platform)?;
    Ok(service)
}

/// Upgrades agents first, because newer agents understand older coordinators.
fn upgrade(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let newer = platform.testbed.config().bin_dir.clone();
    let writers = writers(platform, hosts.first().context("no host")?)?;
    let before = all_starts(&hosts)?;
    let begin = Instant::now();
    exchange_agents(platform, &newer)?;
    let agents_s = begin.elapsed().as_secs_f64();
    exchange_coordinators(platform, &newer)?;
    let all_s = begin.elapsed().as_secs_f64();
    sleep(WATCHED);
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let writes = end(writers, &[])?;
    Ok(
        json!({ "agents_s": agents_s, "all_s": all_s, "writes": writes, "restarted_after": change(platform)? }),
    )
}

/// Downgrades coordinators first, for the same reason. Both versions must have the same state format.
fn downgrade(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let (newer, earlier) = (platform.testbed.config().bin_dir.clone(), releases::binaries("same-format")?);
    exchange_agents(platform, &newer)?;
    exchange_coordinators(platform, &newer)?;
    let changed = change(platform)?;
    let writers = writers(platform, hosts.first().context("no host")?)?;
    let before = all_starts(&hosts)?;
    let begin = Instant::now();
    exchange_coordinators(platform, &earlier)?;
    let coordinators_s = begin.elapsed().as_secs_f64();
    exchange_agents(platform, &earlier)?;
    let all_s = begin.elapsed().as_secs_f64();
    sleep(WATCHED);
    let after = all_starts(&hosts)?;
    ensure!(after == before, "containers were restarted: {before:?} became {after:?}");
    let writes = end(writers, &[])?;
    change(platform)?;
    Ok(
        json!({ "coordinators_s": coordinators_s, "all_s": all_s, "writes": writes, "restarted_between": changed }),
    )
}

fn midway(platform: &Platform) -> Result<Value> {
    let (newer, earlier) = (platform.testbed.config().bin_dir.clone(), releases::binaries("same-format")?);
    let same = fs::read(newer.join(COORDINATOR))? == fs::read(earlier.join(COORDINATOR))?;
    ensure!(!same, "the earlier coordinator is this one: nothing would be shown");
    let writer = writer(platform, "midway")?;
    let [down, up] = beside(
        || update(platform),
        |_| {
            let there = step_after(platform, 0)
                .and_then(|_| restart_coordinators(platform, &earlier))
                .and_then(|()| step_after(platform, 0))
                .and_then(|down| Ok([down, step_after(platform, down)?]));
            // Restore the binaries even after a failure.
            let back = restart_coordinators(platform, &newer);
            there.and_then(|steps| back.map(|()| steps))
        },
    )?;
    let summary = writer.finish()?;
    judge_losses(&summary, 300)?;
    Ok(json!({ "earlier_from_step": down, "earlier_until_step": up, "writes": samples(&summary) }))
}

/// Waits until the database's running update has logged more than `steps` steps, and returns their number.
fn step_after(platform: &Platform, steps: usize) -> Result<usize> {
    wait(&format!("an update that runs, beyond step {steps}"), SOON, || {
        let operations = platform.status()?.operations;
        let ours = operations.iter().find(|one| one.service == platform.settings.service);
        let ours = ours.context("none runs")?;
        ensure!(ours.log.len() > steps, "{}", ours.step);
        Ok(ours.log.len())
    })
}
