//! All hosts lose power, and with it every write that was not synced. No operator helps them afterwards.

use std::fs;
use std::io::Read;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::host_loss::SERVICES;
use super::platform::{end, writers};
use crate::cases;
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::apps::deploy::project::{Project, QUICK, SERVE};
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::gateway::https::Client;
use crate::scenarios::partial_failures::site::settle;
use crate::scenarios::site::{SOON, fresh_standby, place_of, remove, shell};
use crate::scenarios::waiting::cut_power;
use crate::scenarios::waiting::site::{Site, WIKI};
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "power-cuts",
    what: "the platform recovers when all hosts lose unsynced data during an image load, a deploy, a standby pass, an apply or writes",
    images: &[
        "mariadb-11",
        "minio",
        "redis-8",
        "traefik",
        "backup",
        "backup-postgres-17",
        "backup-mariadb-11",
        "backup-redis-8",
        "backup-s3",
    ],
    effect: Effect::Spends,
    act: run,
    ..Scenario::DEFAULT
}];

const EDGE: &str = "  edge: { kind: gateway, replicas: 3 }\n";
/// Of a layer that takes a while to load.
const BULK_BYTES: u64 = 48 << 20;

fn run(platform: &Platform) -> Result<Value> {
    let (project, repository) = (&Project::new(platform)?, &Repository::start(platform)?);
    let under_writes = || under_writes(platform);
    let all: [(&str, &dyn Fn() -> Result<Value>); 8] = [
        ("image-load", &|| during_deploy(project, "loading", |host| Ok(layers(host)?.to_string()))),
        ("deploy", &|| {
            const LATEST_MEMBER: &[&str] = &["ps", "--latest", "--quiet", "--filter", "label=muster.member"];
            during_deploy(project, "rolling", |host| host.docker(LATEST_MEMBER, SOON))
        }),
        ("after-deploy", &|| after_deploy(project)),
        ("standby-pass", &|| during_standby_pass(platform)),
        ("apply", &|| during_apply(platform, repository)),
        ("writes", &under_writes),
        ("writes", &under_writes),
        ("writes", &under_writes),
    ];
    cases::run(&all)
}

/// Cuts the power and boots the hosts. An unsynced file on each disk shows that the cut was real.
fn power_cycle(platform: &Platform) -> Result<()> {
    let hosts = platform.hosts()?;
    let files = Vec::from_iter(
        hosts
            .iter()
            .flat_map(|host| ["docker/unsynced", "muster/unsynced"].map(|file| host.var_lib().join(file))),
    );
    files.iter().try_for_each(|file| fs::write(file, "written"))?;
    // As any program's fsync would, this commits the journal: names reach the disk, and contents do not.
    files.iter().try_for_each(|file| fs::File::create(file.with_extension("other"))?.sync_all())?;
    cut_power(platform)?;
    platform.testbed.up(hosts.len())?;
    let kept = files.iter().filter(|file| fs::read(file).is_ok_and(|bytes| bytes == b"written")).count();
    files.iter().for_each(|file| drop(fs::remove_file(file)));
    ensure!(kept < files.len(), "the power cut lost no unsynced file");
    Ok(())
}

fn layers(host: &Host) -> Result<usize> {
    Ok(host.var_lib().join("docker/image/overlay2/layerdb/sha256").read_dir()?.count())
}

/// Edits the project for a version with a small and a large layer.
fn next_version(project: &Project<'_>, version: &str) -> Result<()> {
    if project.platform.service("web").is_err() {
        project.create(&format!("web: {{ {QUICK}, replicas: 3 }}"), "first", SERVE)?;
    }
    let mut bulk = fs::File::create(project.directory.path().join("bulk"))?;
    std::io::copy(&mut fs::File::open("/dev/urandom")?.take(BULK_BYTES), &mut bulk)?;
    project.edit(version, &format!("{SERVE}\nCOPY bulk /"))
}

/// Every member has the complete files of this version.
fn runs_intact(project: &Project<'_>, version: &str) -> Result<Value> {
    settle(project.platform)?;
    for member in project.platform.service("web")?.members {
        let script =
            ["exec", &member.slot.to_string(), "--", "sh", "-c", "cat /www/index.html; wc -c </bulk"];
        let found = project.platform.cli.run(&script)?;
        ensure!(found.trim() == format!("{version}{BULK_BYTES}"), "{} has {found:?}", member.slot);
    }
    Ok(Value::Null)
}

/// Cuts the power as soon as the deploy has changed what `observe` returns for a host, and then repeats the command.
fn during_deploy(
    project: &Project<'_>,
    version: &str,
    observe: fn(&Host) -> Result<String>,
) -> Result<Value> {
    next_version(project, version)?;
    let hosts = project.platform.hosts()?;
    let observe = || hosts.iter().map(observe).collect::<Result<Vec<_>>>();
    let (before, mut deploy) = (observe()?, project.start("deploy")?);
    while observe()? == before {
        ensure!(deploy.try_wait()?.is_none(), "the deploy ended first");
        sleep(Duration::from_millis(20));
    }
    power_cycle(project.platform)?;
    deploy.kill().and_then(|()| deploy.wait())?;
    settle(project.platform)?;
    project.admin("deploy", 0, "")?;
    runs_intact(project, version)
}

fn after_deploy(project: &Project<'_>) -> Result<Value> {
    next_version(project, "acknowledged")?;
    project.admin("deploy", 0, "")?;
    power_cycle(project.platform)?;
    runs_intact(project, "acknowledged")?;
    remove(project.platform, &["web"]).map(Value::from)
}

/// One cut interrupts a pass, and another follows the next complete one. The app then moves to that copy.
fn during_standby_pass(platform: &Platform) -> Result<Value> {
    const SUM: &str = "cat /data/part-* | sha256sum";
    platform.apply(&crate::specs::platform(&platform.settings, &[EDGE, WIKI].map(str::to_owned)))?;
    let target =
        platform.testbed.host(fresh_standby(platform, "wiki")?.host.context("no standby")?.as_str())?;
    shell(
        platform,
        "wiki",
        "cd /data; for n in $(seq 30); do head -c 4000000 /dev/urandom >part-$n; done; sync",
    )?;
    wait("a pass", SOON, || exec(&target, &["sh", "-c", "find /var/lib/muster -name 'part-*' | grep -q ."]))?;
    power_cycle(platform)?;
    settle(platform)?;
    let (sum, origin) = (shell(platform, "wiki", SUM)?, place_of(platform, "wiki")?.0);
    fresh_standby(platform, "wiki")?;
    cut_power(platform)?;
    platform.hosts()?.iter().filter(|host| host.name() != origin.name()).try_for_each(Host::start)?;
    let moved = wait("the takeover", SOON, || {
        platform.cli.run(&["--yes", "service", "replace", "wiki/1", "--confirm-lost"])
    });
    origin.start().and(moved)?;
    settle(platform)?;
    ensure!(shell(platform, "wiki", SUM)? == sum, "the standby's files differ");
    platform.cli.run(&["--yes", "data", "dismiss", "wiki"])?;
    shell(platform, "wiki", "rm /data/part-*").map(|_| Value::Null)
}

/// The first cut follows the acknowledgement, and the others interrupt the first starts of MariaDB and PostgreSQL, and a clone.
fn during_apply(platform: &Platform, repository: &Repository) -> Result<Value> {
    repository.set_secrets(platform)?;
    let spec = repository.spec(platform, &[], &[EDGE, WIKI, SERVICES].map(str::to_owned))?;
    platform.cli.run(&[
        "--yes",
        "apply",
        "--detach",
        &platform.write_spec("spec.yaml", &spec)?.to_string_lossy(),
    ])?;
    power_cycle(platform)?;
    for file in ["pgdata/PG_VERSION", "mysql/ibdata1", "pgdata/postmaster.opts", "pgdata/backup_label*"] {
        let find = format!("find /var/lib/muster/agent/members -path '*/{file}' | grep -q .");
        wait(file, SOON, || {
            platform
                .hosts()?
                .iter()
                .find_map(|host| exec(host, &["sh", "-c", &find]).ok())
                .context("no host has it")
        })?;
        power_cycle(platform)?;
    }
    settle(platform)?;
    // A verification reads the system tables too.
    ["db", "rows"]
        .iter()
        .try_for_each(|name| commands::wait_for(platform, name, "last_verified").map(drop))
        .map(Value::from)
}

fn under_writes(platform: &Platform) -> Result<Value> {
    settle(platform)?;
    let client = &platform.hosts()?[0];
    let site = Site::at(platform, client.address(), Client::of_platform(platform)?)?;
    let writers = writers(platform, client)?;
    ensure!(writers.len() == 4, "the case `apply` creates the engines");
    let lines = site.keeps_lines(|| power_cycle(platform).and_then(|()| settle(platform).map(drop)))?;
    let writers = writers.into_iter().map(|(name, writer)| (name, writer.powered_off())).collect();
    // Redis syncs its log once a second.
    Ok(json!({ "volume": lines, "engines": end(writers, &["keys".to_owned()])? }))
}
