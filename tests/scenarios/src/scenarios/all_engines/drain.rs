//! Drains a host under writes to every engine.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::Slot;
use muster_model::time::Timestamp;
use muster_model::view::{ExplainView, MemberView, OperationView, PlatformView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::platform::{IMAGES, end, wait_whole, writers};
use crate::cli::code_in;
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::replacement::family;
use crate::scenarios::postgres::bulk_load;
use crate::suite::{Effect, Scenario};
use crate::writer::connections_of;

pub const DRAIN: Scenario = Scenario {
    name: "all-engines-drain",
    what: "draining a host with four engines and 1 GB of data does one switchover or copy at a time, loses no write, leaves no kept data, and gives a reason for each member that stays",
    hosts: 4,
    images: IMAGES,
    runs: 3,
    medians: &[("max_gap_ms", 5_000.0)],
    effect: Effect::Spends,
    act: drain,
    ..Scenario::DEFAULT
};

const BEFORE: Duration = Duration::from_secs(5);
const DELETED: Duration = Duration::from_secs(60);
/// The data of all engines, unless `MUSTER_SHOW_DRAIN_MB` is set: 35 % in PostgreSQL, 30 % each in MariaDB and S3, and 5 % in Redis.
const DATA_MB: u64 = 1_000;

/// The members on a host that are not retiring.
fn on<'a>(status: &'a PlatformView, host: &'a Host) -> impl Iterator<Item = &'a MemberView> {
    let members = status.services.iter().flat_map(|service| &service.members);
    members.filter(|member| member.host.as_str() == host.name() && member.state != "retiring")
}

/// Drains a host and returns the members that stay. The command must then fail, and give a reason for each.
pub fn drain_host(platform: &Platform, host: &Host) -> Result<Vec<Slot>> {
    let out = platform.cli.output(&["-o", "json", "--yes", "host", "drain", host.name()])?;
    let printed = String::from_utf8_lossy(&out.stdout);
    let left: Vec<Slot> = on(&platform.status()?, host).map(|member| member.slot.clone()).collect();
    let explained: ExplainView = platform.cli.json(&["explain", host.name()])?;
    for slot in left.iter().map(Slot::to_string) {
        let has_reason = explained.members.iter().any(|member| member.stays && member.text.contains(&slot));
        ensure!(has_reason && printed.contains(&slot), "{slot} stays without a reason: {out:?}");
    }
    ensure!(out.status.success() == left.is_empty(), "{left:?} stay: {out:?}");
    ensure!(left.is_empty() || code_in(&out).as_deref() == Some("drain-incomplete"), "{out:?}");
    Ok(left)
}

/// A host with a member of every engine, to which the primaries of PostgreSQL and MariaDB are switched.
fn victim(platform: &Platform, engines: &[&ServiceView]) -> Result<Host> {
    let on = |service: &ServiceView, host: &Host| {
        service.members.iter().find(|member| member.host.as_str() == host.name()).cloned()
    };
    let mut hosts = platform.hosts()?.into_iter();
    let host = hosts.find(|host| engines.iter().all(|service| on(service, host).is_some()));
    let host = host.context("no host has a member of every engine")?;
    for service in engines.iter().filter(|it| matches!(it.kind.as_str(), "postgres" | "mariadb")) {
        if let Some(member) = on(service, &host).filter(|member| member.role.as_deref() != Some("leader")) {
            let to = member.slot.to_string();
            platform.cli.run(&["--yes", "service", "switchover", service.name.as_str(), "--to", &to])?;
        }
    }
    Ok(host)
}

/// Stores an engine's share of the data.
fn load(platform: &Platform, service: &ServiceView, host: &Host, total_mb: u64) -> Result<()> {
    let name = service.name.as_str();
    let exec_in = |member: &MemberView, words: &[&str]| {
        platform.cli.run(&[&["exec", &member.slot.to_string(), "--"], words].concat())
    };
    match service.kind.as_str() {
        "postgres" => {
            let rows = total_mb * 350;
            let select = format!("SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, {rows}) n");
            bulk_load::sql(platform, name, &format!("CREATE TABLE drained AS {select}"))?;
        }
        "mariadb" => {
            let insert = "INSERT INTO drained.t (v) SELECT REPEAT(MD5(seq), 30) FROM drained.seq_1_to_10000;";
            let script = "CREATE DATABASE drained; CREATE TABLE drained.t (n SERIAL PRIMARY KEY, v TEXT);"
                .to_owned()
                + &insert.repeat((total_mb * 3 / 100).try_into()?);
            exec_in(&platform.leader(name)?.0, &["mariadb", "-e", &script])?;
        }
        // Each shard stores the keys that are its own, and redirects the others.
        "redis" => {
            let script = format!(
                "v=$(head -c 37500 /dev/urandom | base64 -w0); \
                 for n in $(seq {total_mb}); do echo \"set drained$n $v\"; done | sh /muster/cli.sh | grep -c OK"
            );
            for master in service.members.iter().filter(|it| it.role.as_deref() == Some("master")) {
                exec_in(master, &["sh", "-c", &script])?;
            }
        }
        _ => {
            let url = connections_of(platform, name, "write")?.remove(0);
            let (servers, bucket) =
                url.split('?').next().and_then(|url| url.rsplit_once('/')).context("no bucket")?;
            let first = servers.split(',').next().unwrap_or_default();
            for number in 0..total_mb * 3 / 100 {
                let put = format!(
                    "head -c 10000000 /dev/urandom | curl -fsSk -X PUT --data-binary @- --aws-sigv4 aws:amz:us-east-1:s3 \
                     -H x-amz-content-sha256:UNSIGNED-PAYLOAD '{first}/{bucket}/drained-{number}'"
                );
                exec(host, &["sh", "-c", &put])?;
            }
        }
    }
    Ok(())
}

/// Checks that the switchovers came first, and that neither they nor the engines' replacements overlapped.
fn check_order(operations: &[OperationView], engines: &[&ServiceView]) -> Result<()> {
    let of_engine = |it: &&OperationView| engines.iter().any(|engine| engine.name == it.service);
    let moves: Vec<&OperationView> = operations
        .iter()
        .filter(of_engine)
        .filter(|it| matches!(&*it.kind, "switchover" | "replace"))
        .collect();
    ensure!(moves.iter().filter(|it| it.kind == "switchover").count() >= 2, "too few switchovers: {moves:?}");
    for (first, next) in moves.iter().zip(&moves[1..]) {
        let is_ordered = first.ended.is_some_and(|ended| ended <= next.started)
            && (first.kind == "switchover" || next.kind == "replace");
        ensure!(is_ordered, "{} of {} did not wait for its turn: {moves:#?}", next.kind, next.service);
    }
    Ok(())
}

fn drain(platform: &Platform) -> Result<Value> {
    let (hosts, status) = (platform.hosts()?, wait_whole(platform)?);
    let engines: Vec<&ServiceView> = status.services.iter().filter(|it| it.owner.is_none()).collect();
    let total_mb = std::env::var("MUSTER_SHOW_DRAIN_MB").map_or(Ok(DATA_MB), |text| text.parse())?;
    for service in &engines {
        step(&format!("data for {}", service.name), || load(platform, service, &hosts[0], total_mb))?;
    }
    wait_whole(platform)?;
    let host = &victim(platform, &engines)?;
    let client = hosts.iter().find(|other| other.name() != host.name()).context("no other host")?;
    let members = on(&wait_whole(platform)?, host).count();
    let writers = writers(platform, client)?;
    sleep(BEFORE);
    let (begin, since) = (Instant::now(), platform.status()?.at);
    let left = step("drain", || drain_host(platform, host));
    let took = begin.elapsed().as_secs_f64();
    let mut operations: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
    operations.retain(|it| it.started >= since);
    operations.sort_by_key(|it| it.id);
    platform.cli.run(&["host", "uncordon", host.name()])?;
    let left = left?;
    ensure!(operations.iter().all(|it| it.ended.is_some()), "an operation has not ended: {operations:#?}");
    let events = platform.cli.run(&["events", "--tail", "500"])?;
    ensure!(!events.contains("--terminate"), "a session of Muster is reported as blocking: {events}");
    for mariadb in engines.iter().filter(|it| it.kind.as_str() == "mariadb") {
        let log = platform.cli.run(&["logs", mariadb.name.as_str(), "--tail", "2000"])?;
        ensure!(log.contains("receiving the state transfer at up to"), "the state transfer had no limit");
    }
    for postgres in engines.iter().filter(|it| it.kind.as_str() == "postgres") {
        for service in family(platform, postgres.name.as_str())? {
            ensure!(left.iter().all(|slot| slot.service != service.name), "{left:?} stay");
        }
    }
    wait_whole(platform)?;
    let writes = end(writers, &[])?;
    wait("the replaced members' directories are deleted", DELETED, || {
        let kept = platform.cli.run(&["data", "ls"])?;
        ensure!(!kept.contains("leftover"), "{kept}");
        Ok(())
    })?;
    let gaps = writes.as_object().into_iter().flatten().filter_map(|(_, it)| it["max_gap_ms"].as_u64());
    let seconds = |at: Timestamp| at.since(since).0 / 1_000;
    let order = operations.iter().map(|it| {
        format!("{} {} {}-{}", it.kind, it.service, seconds(it.started), it.ended.map_or(0, seconds))
    });
    let samples = json!({
        "max_gap_ms": gaps.max(), "drained_s": took, "data_mb": total_mb, "members": members, "stay": left,
        "writes": writes, "operations": order.collect::<Vec<_>>(),
    });
    check_order(&operations, &engines).with_context(|| samples.to_string())?;
    Ok(samples)
}
