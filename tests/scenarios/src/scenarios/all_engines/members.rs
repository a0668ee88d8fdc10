//! Replacing and scaling members under writes, and the commands that S3 refuses.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use muster_model::view::{MemberView, OperationView, ServiceView};
use serde_json::{Value, json};

use crate::clock::wait;
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::mariadb::cluster as mariadb;
use crate::scenarios::network::audiences::container;
use crate::scenarios::platform::refusal::{field_refused, refused};
use crate::scenarios::redis::cluster as redis;
use crate::scenarios::s3::cluster as s3;
use crate::suite::Scenario;

const DEADLINE: Duration = Duration::from_secs(300);

/// The output of `program --version`, which must be the same in all of a service's members.
///
/// # Errors
/// One does not run, or they differ.
pub fn version(platform: &Platform, service: &ServiceView, program: &str) -> Result<String> {
    let mut found = BTreeSet::new();
    for member in &service.members {
        let host = platform.testbed.host(member.host.as_str())?;
        let said = host.docker(&["exec", &container(&host, member)?, program, "--version"], DEADLINE)?;
        found.insert(said.trim().to_owned());
    }
    ensure!(found.len() == 1, "{} runs {found:?}", service.name);
    found.pop_first().context("no member")
}

/// Checks that a service is healthy, runs this release series and shows it in its status. Returns the release.
pub fn runs_version(platform: &Platform, service: &str, program: &str, series: &str) -> Result<String> {
    let view = platform.wait_healthy(service, DEADLINE)?;
    let release = version(platform, &view, program)?;
    let is_right = release.contains(&format!("{series}.")) && view.version.as_deref() == Some(series);
    ensure!(is_right, "{service} runs {release}, and its status shows {:?}", view.version);
    Ok(release)
}

pub const MARIADB_REPLACE: Scenario = Scenario {
    name: "mariadb-replace",
    what: "`service replace` moves Galera's writer to another host without loss, and at least two members stay ready throughout",
    hosts: 4,
    images: image_sets::MARIADB,
    runs: 3,
    act: mariadb_replace,
    ..Scenario::DEFAULT
};

pub const MARIADB_SCALE: Scenario = Scenario {
    name: "mariadb-scale",
    what: "a Galera cluster scales from three members to five and back under writes, without loss",
    hosts: 5,
    images: image_sets::MARIADB,
    runs: 3,
    act: mariadb_scale,
    ..Scenario::DEFAULT
};

pub const REDIS_REPLACE: Scenario = Scenario {
    name: "redis-replace",
    what: "`service replace` replaces a shard's primary without loss, and the cluster forgets the old node",
    hosts: 4,
    images: image_sets::REDIS,
    runs: 3,
    act: redis_replace,
    ..Scenario::DEFAULT
};

pub const S3_REFUSALS: Scenario = Scenario {
    name: "s3-refusals",
    what: "a switchover, scaling and a change of `hosts` are refused for S3, and leave the service unchanged",
    images: image_sets::S3,
    act: s3_refusals,
    ..Scenario::DEFAULT
};

fn mariadb_replace(platform: &Platform) -> Result<Value> {
    let before = mariadb::healthy(platform)?;
    let history = mariadb::history(platform, &before)?;
    let (writer, leader, _) = mariadb::writing(platform, "replace")?;
    let begin = Instant::now();
    let (fewest, beside) = while_replaced(platform, &leader)?;
    let took = begin.elapsed().as_secs_f64();
    // The joiner and its donor are not synced, so stopping the old member early would leave only one.
    ensure!(fewest >= 2 && beside, "{fewest} in step at least; the old one beside the new one: {beside}");
    let after = wait("the old one to be gone", DEADLINE, || {
        let after = mariadb::healthy(platform)?;
        ensure!(after.members.iter().all(|member| member.member != leader.member), "{:?}", after.members);
        Ok(after)
    })?;
    let new = after.members.iter().find(|m| m.slot == leader.slot).context("the slot is empty")?;
    ensure!(new.host != leader.host, "{leader:?} became {new:?}");
    ensure!(mariadb::history(platform, &after)? == history, "another history than {history}");
    let mut samples = mariadb::judged(writer, 200, 5_000)?;
    samples["replaced_s"] = json!(took);
    samples["fewest_in_step"] = json!(fewest);
    Ok(samples)
}

/// Replaces a member. Returns the minimum of ready members, and whether the old one was ready while the new one existed.
fn while_replaced(platform: &Platform, old: &MemberView) -> Result<(usize, bool)> {
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        let watch = scope.spawn(|| -> Result<(usize, bool)> {
            let (mut fewest, mut beside) = (usize::MAX, false);
            while !over.load(Ordering::Relaxed) {
                let members = platform.service(old.slot.service.as_str())?.members;
                let serves = |member: &&MemberView| member.ready;
                fewest = fewest.min(members.iter().filter(serves).count());
                let in_slot = members.iter().filter(|member| member.slot == old.slot).count();
                beside |= in_slot == 2 && members.iter().filter(serves).any(|m| m.member == old.member);
                sleep(Duration::from_millis(200));
            }
            Ok((fewest, beside))
        });
        let done = platform.cli.run(&["--yes", "service", "replace", &old.slot.to_string()]);
        over.store(true, Ordering::Relaxed);
        let seen = watch.join().map_err(|_| anyhow!("the watch ended"))?;
        done.and(seen)
    })
}

fn mariadb_scale(platform: &Platform) -> Result<Value> {
    let usual = mariadb::usual(platform);
    let (writer, ..) = mariadb::writing(platform, "scale")?;
    let mut spans = Vec::new();
    for count in [5, 3] {
        let begin = Instant::now();
        let line = "    mode: ha\n";
        platform.apply(&usual.replace(line, &format!("{line}    members: {count}\n")))?;
        wait(&format!("{count} members"), DEADLINE, || {
            let service = mariadb::healthy(platform)?;
            ensure!(service.members.len() == count, "{} members", service.members.len());
            mariadb::history(platform, &service)
        })?;
        spans.push(begin.elapsed().as_secs_f64());
    }
    let mut samples = mariadb::judged(writer, 300, 5_000)?;
    samples["out_s"] = json!(spans[0]);
    samples["in_s"] = json!(spans[1]);
    Ok(samples)
}

fn redis_replace(platform: &Platform) -> Result<Value> {
    let writer = redis::writer(platform, "replace")?;
    sleep(Duration::from_secs(3));
    let (leader, host) = redis::master(platform)?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "service", "replace", &leader.slot.to_string()])?;
    let took = begin.elapsed().as_secs_f64();
    let after = redis::members(platform)?;
    let new = after.iter().find(|m| m.slot == leader.slot).context("the slot is empty")?;
    ensure!(new.member != leader.member, "{leader:?} is still there");
    redis::judge_placement(&after)?;
    redis::judge_known(platform, &after)?;
    let mut samples = redis::finish(platform, writer, 200, 10_000)?;
    samples["replaced_s"] = json!(took);
    samples["hosts"] = json!([host.name(), new.host]);
    Ok(samples)
}

fn s3_refusals(platform: &Platform) -> Result<Value> {
    let name = s3::name(platform);
    let before = platform.wait_healthy(name, DEADLINE)?;
    let slots: Vec<String> = before.members.iter().map(|m| m.member.to_string()).collect();
    refused(&platform.cli, &["service", "switchover", name], "no-primary-role")?;
    refused(&platform.cli, &["service", "scale", name, "4"], "s3-not-scalable")?;
    let running: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
    ensure!(running.is_empty(), "what was refused holds the service: {running:?}");
    let more =
        s3::spec(platform, crate::specs::S3_IMAGE).replace("    kind: s3\n", "    kind: s3\n    hosts: 4\n");
    let path = platform.write_spec("four.yaml", &more)?;
    field_refused(&platform.cli, &path.to_string_lossy(), &format!("services.{name}.hosts"))?;
    let after = platform.wait_healthy(name, DEADLINE)?;
    let now: Vec<String> = after.members.iter().map(|m| m.member.to_string()).collect();
    ensure!(slots == now && after.revision == before.revision, "{slots:?} became {now:?}");
    Ok(json!({}))
}
