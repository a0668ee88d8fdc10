//! A Galera cluster under faults and planned changes, as a client sees it.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, OperationView, ServiceView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::members;
use crate::scenarios::network::audiences::container;
use crate::scenarios::postgres::update::paused;
use crate::specs;
use crate::suite::{Effect, Scenario};
use crate::witnesses::Witnesses;
use crate::writer::{Writer, connections_of, judge_losses};

/// The deadline for the service to become healthy.
const WHOLE: Duration = Duration::from_secs(240);
const DOCKER: Duration = Duration::from_secs(200);
/// The port of a member's status endpoint.
const CHECK_PORT: u16 = 9200;

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "mariadb-rolling-update",
        what: "one apply creates a Galera cluster with one writer, and another updates it to the next minor release without loss or a write gap above 5 s",
        images: image_sets::MARIADB,
        runs: 3,
        medians: &[("max_gap_ms", 2_000.0)],
        effect: Effect::Creates,
        act: rolling_update,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-kill-writer",
        what: "when Galera's writer is killed or its host loses power, another member takes over without a lost write or two concurrent writers",
        images: image_sets::MARIADB,
        runs: 10,
        medians: &[("max_gap_ms", 8_000.0), ("power_loss_gap_ms", 8_000.0)],
        act: |platform| {
            let mut samples = kill_writer(platform)?;
            samples["power_loss_gap_ms"] = kill_host(platform)?["max_gap_ms"].take();
            Ok(samples)
        },
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::one_writer::MARIADB_PARTITION,
    Scenario {
        name: "mariadb-switchover",
        what: "a Galera switchover never has two writers, even for sessions that predate a proxy's reload",
        images: image_sets::MARIADB,
        runs: 5,
        medians: &[("max_gap_ms", 2_000.0)],
        act: switchover,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-broken-image",
        what: "a MariaDB image that never becomes healthy pauses the update after one member, and `service rollback` reverts it",
        images: &["mariadb-11", "mariadb-before", "mariadb-broken"],
        runs: 3,
        act: broken_image,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-kill-pair",
        what: "a Galera cluster recovers without loss when its writer and a second member are killed 1.5 s apart",
        images: image_sets::MARIADB,
        runs: 3,
        act: kill_pair,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-cold-start",
        what: "a Galera cluster whose members were all shut down cleanly is bootstrapped automatically, with every acknowledged row",
        images: image_sets::MARIADB,
        runs: 3,
        act: cold_start,
        ..Scenario::DEFAULT
    },
    crate::scenarios::all_engines::confirmation::COLD_START,
    super::quorum_loss::HISTORIES,
    crate::scenarios::security::removed_user::MARIADB,
    crate::scenarios::all_engines::drills::MARIADB,
    crate::scenarios::all_engines::readers::MARIADB,
    Scenario {
        name: "mariadb-secret-rotate",
        what: "MariaDB's passwords are rotated under writes: open sessions continue, and the old password is rejected",
        images: image_sets::MARIADB,
        runs: 3,
        act: crate::scenarios::security::rotate::mariadb,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-foreign-volume",
        what: "a Galera member with another cluster's data reports it and leaves it intact, and rejoins once its own data is back",
        images: image_sets::MARIADB,
        runs: 3,
        act: foreign_volume,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "mariadb-tls",
        what: "MariaDB's certificate is verified and rotated, and `tls: required` is enforced, without interrupting a connected client",
        images: image_sets::MARIADB,
        runs: 3,
        medians: &[("max_gap_ms", 500.0)],
        act: crate::scenarios::security::tls::mariadb,
        ..Scenario::DEFAULT
    },
    // Those with more hosts come last, because each change of size creates a new platform.
    members::MARIADB_REPLACE,
    members::MARIADB_SCALE,
    super::quorum_loss::HOSTS,
];

/// Creates the service, and waits until it is healthy. A platform with other services is destroyed first.
///
/// # Errors
/// It does not come up.
pub fn prepare(platform: &Platform) -> Result<()> {
    let name = &platform.settings.mariadb;
    // Child services, such as the proxies, belong to it.
    let ours = |s: &ServiceView| s.name == *name || s.owner.as_ref() == Some(name);
    if platform.status().is_ok_and(|status| !status.services.iter().all(ours)) {
        platform.testbed.down(false, false)?;
    }
    platform.up()?;
    platform.apply(&spec(platform, specs::MARIADB))?;
    healthy(platform).map(drop)
}

/// The spec with the default image.
pub fn usual(platform: &Platform) -> String {
    spec(platform, specs::MARIADB)
}

fn spec(platform: &Platform, image: &str) -> String {
    let settings = &platform.settings;
    format!(
        "muster: 1
platform: {}
networks:
  dbnet: {{ subnet: {} }}
services:
  {}:
    kind: mariadb
    mode: ha
    image: {image}
    resources: {{ memory: 512MiB }}
    update: {{ deadline: 90s, soak: 2s }}
",
        settings.platform, settings.dbnet, settings.mariadb
    )
}

pub fn healthy(platform: &Platform) -> Result<ServiceView> {
    platform.wait_healthy(platform.settings.mariadb.as_str(), WHOLE)
}

/// Fetches a member's status endpoint from its host.
fn said(platform: &Platform, member: &MemberView) -> Result<Value> {
    let host = platform.testbed.host(member.host.as_str())?;
    let address = member.addresses.values().next().context("no address")?;
    let url = format!("http://{address}:{CHECK_PORT}/status");
    let out = exec(&host, &["curl", "-fsS", "-m", "2", &url])?;
    serde_json::from_str(&out).with_context(|| format!("{} said {out}", member.slot))
}

/// Checks that all members are synced in one complete view, and returns the cluster's UUID.
pub fn history(platform: &Platform, service: &ServiceView) -> Result<String> {
    let mut found = Vec::new();
    for member in &service.members {
        let said = said(platform, member)?;
        ensure!(said["synced"] == true && said["size"] == service.members.len(), "{}: {said}", member.slot);
        found.push(said["uuid"].as_str().context("no uuid")?.to_owned());
    }
    found.dedup();
    ensure!(found.len() == 1 && !found[0].starts_with("00000000"), "histories {found:?}");
    Ok(found.remove(0))
}

/// Starts a client on another host than Galera's writer. Also returns that member and its host.
pub fn writing(platform: &Platform, name: &str) -> Result<(Writer, MemberView, Host)> {
    healthy(platform)?;
    let service = platform.settings.mariadb.as_str();
    let (leader, at) = platform.leader(service)?;
    let hosts = platform.hosts()?;
    let host = hosts.into_iter().find(|host| host.name() != at.name()).context("no other host")?;
    let writer = Writer::of("mariadb", host, name, &connections_of(platform, service, "write")?, 9_341)?;
    writer.wait_steady()?;
    sleep(Duration::from_secs(3));
    Ok((writer, leader, at))
}

/// The members of the service's proxies.
pub fn proxies(platform: &Platform) -> Result<Vec<MemberView>> {
    let is_ours = |service: &ServiceView| service.owner.as_ref() == Some(&platform.settings.mariadb);
    Ok(platform.status()?.services.into_iter().filter(is_ours).flat_map(|proxy| proxy.members).collect())
}

/// A witness for each proxy. Every member would accept direct writes, but clients do not get their addresses.
pub fn witnesses(platform: &Platform, lost: Option<&Host>) -> Result<Witnesses> {
    Witnesses::start(platform, ("mariadb", platform.settings.mariadb.as_str()), &proxies(platform)?, lost)
}

/// Stops the writer, checks its losses and its longest gap, and returns its samples.
pub fn judged(writer: Writer, acked_min: u64, gap_max_ms: u64) -> Result<Value> {
    sleep(Duration::from_secs(3));
    let summary = writer.finish()?;
    judge_losses(&summary, acked_min)?;
    let longest = summary["max_gap_ms"].as_u64().context("no max_gap_ms")?;
    ensure!(longest <= gap_max_ms, "a gap of {longest} ms, at most {gap_max_ms} ms: {summary}");
    Ok(json!({
        "acked": summary["acked"],
        "acked_lost": summary["acked_lost_count"],
        "unacknowledged_present": summary["unacknowledged_present"],
        "gaps": summary["gaps"],
        "max_gap_ms": longest,
    }))
}

fn kill(platform: &Platform, members: &[MemberView]) -> Result<()> {
    for member in members {
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["kill", &container(&host, member)?], DOCKER)?;
    }
    Ok(())
}

fn kill_writer(platform: &Platform) -> Result<Value> {
    let (writer, leader, _) = writing(platform, "kill-writer")?;
    let witnesses = witnesses(platform, None)?;
    kill(platform, std::slice::from_ref(&leader))?;
    let begin = Instant::now();
    let name = platform.settings.mariadb.as_str();
    let (after, _) = wait("another writer", WHOLE, || {
        let (member, host) = platform.leader(name)?;
        ensure!(member.slot != leader.slot, "{} still", member.slot);
        Ok((member, host))
    })?;
    let service = healthy(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    let mut samples = judged(writer, 100, 12_000)?;
    samples["healthy_after_s"] = json!(whole);
    samples["writers"] = witnesses.judge(0)?;
    samples["moved"] = json!([leader.slot.to_string(), after.slot.to_string()]);
    history(platform, &service)?;
    Ok(samples)
}

fn kill_host(platform: &Platform) -> Result<Value> {
    let (writer, leader, host) = writing(platform, "kill-host")?;
    let witnesses = witnesses(platform, Some(&host))?;
    host.kill()?;
    let name = platform.settings.mariadb.as_str();
    wait("another writer", WHOLE, || {
        let (member, _) = platform.leader(name)?;
        ensure!(member.slot != leader.slot, "{} still", member.slot);
        Ok(())
    })?;
    sleep(Duration::from_secs(8));
    platform.testbed.start(host.name())?;
    let begin = Instant::now();
    let service = healthy(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    let mut samples = judged(writer, 100, 15_000)?;
    samples["healthy_after_return_s"] = json!(whole);
    samples["writers"] = witnesses.judge(0)?;
    history(platform, &service)?;
    Ok(samples)
}

fn switchover(platform: &Platform) -> Result<Value> {
    let (writer, before, _) = writing(platform, "switchover")?;
    let witnesses = witnesses(platform, None)?;
    reload(platform, proxies(platform)?.first().context("no proxy")?)?;
    let service = platform.settings.mariadb.as_str();
    platform.cli.run(&["--yes", "service", "switchover", service])?;
    let (after, _) = wait("a new writer", Duration::from_secs(30), || platform.leader(service))?;
    ensure!(before.slot != after.slot, "clients still write to {}", before.slot);
    healthy(platform)?;
    let mut samples = judged(writer, 100, 3_000)?;
    samples["writers"] = witnesses.judge(0)?;
    Ok(samples)
}

/// Reloads HAProxy. Open sessions stay with the old process, which no longer runs health checks.
fn reload(platform: &Platform, proxy: &MemberView) -> Result<()> {
    let host = platform.testbed.host(proxy.host.as_str())?;
    let id = container(&host, proxy)?;
    host.docker(&["kill", "--signal", "USR2", &id], DOCKER)?;
    // Wait until the new process has checked every member.
    sleep(Duration::from_secs(2));
    let processes = host.docker(&["top", &id, "-o", "pid"], DOCKER)?.lines().count() - 1;
    ensure!(processes >= 3, "no process stayed with sessions of before: {processes} with the master");
    Ok(())
}

/// Needs a new cluster, because an older release cannot join one that uses a newer replication protocol.
fn rolling_update(platform: &Platform) -> Result<Value> {
    platform.up()?;
    platform.apply(&spec(platform, specs::MARIADB_BEFORE))?;
    let before = healthy(platform)?;
    let writers = before.members.iter().filter(|m| m.role.as_deref() == Some("leader")).count();
    ensure!(writers == 1 && before.members.len() == 3, "{:?}", before.members);
    let uuid = history(platform, &before)?;
    let version = members::version(platform, &before, "mariadbd")?;
    let (writer, leader, _) = writing(platform, "update")?;
    let begin = Instant::now();
    platform.apply(&spec(platform, specs::MARIADB))?;
    let took = begin.elapsed().as_secs_f64();
    let after = healthy(platform)?;
    ensure!(
        after.members.iter().all(|m| m.revision > before.revision),
        "old ones are left: {:?}",
        after.members
    );
    let (now, _) = platform.leader(platform.settings.mariadb.as_str())?;
    ensure!(now.slot != leader.slot, "the writing never left {}", leader.slot);
    let mut samples = judged(writer, 300, 5_000)?;
    samples["update_s"] = json!(took);
    samples["versions"] = json!([version, members::version(platform, &after, "mariadbd")?]);
    ensure!(history(platform, &after)? == uuid, "the cluster UUID has changed");
    Ok(samples)
}

fn broken_image(platform: &Platform) -> Result<Value> {
    let (writer, ..) = writing(platform, "broken")?;
    let service = platform.settings.mariadb.as_str();
    let reason = paused(platform, service, &spec(platform, specs::MARIADB_BROKEN))?;
    platform.cli.run(&["--yes", "service", "rollback", service])?;
    healthy(platform)?;
    let mut samples = judged(writer, 300, 12_000)?;
    samples["reason"] = json!(reason);
    platform.apply(&spec(platform, specs::MARIADB))?;
    healthy(platform)?;
    Ok(samples)
}

/// Checks that the cluster recovers with the same UUID and every acknowledged row.
fn back_in(platform: &Platform, before: &str, writer: Writer) -> Result<Value> {
    let begin = Instant::now();
    sleep(Duration::from_secs(4));
    let service = healthy(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    let after = history(platform, &service)?;
    ensure!(before == after, "the history was {before}, is {after}");
    let mut samples = judged(writer, 100, 120_000)?;
    samples["healthy_after_s"] = json!(whole);
    Ok(samples)
}

/// The delay between the two kills, shorter than the first member's eviction.
const STAGGER: Duration = Duration::from_millis(1_500);

fn kill_pair(platform: &Platform) -> Result<Value> {
    let (writer, leader, _) = writing(platform, "kill-pair")?;
    let service = healthy(platform)?;
    let before = history(platform, &service)?;
    let next = service.members.iter().find(|m| m.slot != leader.slot).context("no other member")?;
    kill(platform, std::slice::from_ref(&leader))?;
    sleep(STAGGER);
    kill(platform, std::slice::from_ref(next))?;
    back_in(platform, &before, writer)
}

/// Stops all agents, and then shuts down each member cleanly.
pub fn stop_all(platform: &Platform, service: &ServiceView) -> Result<()> {
    for host in platform.hosts()? {
        host.unit_stop("muster-agent")?;
    }
    for member in &service.members {
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["stop", "-t", "120", &container(&host, member)?], DOCKER)?;
    }
    Ok(())
}

/// No member keeps its last view after an orderly stop, so they would wait for each other indefinitely.
fn cold_start(platform: &Platform) -> Result<Value> {
    let (writer, ..) = writing(platform, "cold-start")?;
    let service = healthy(platform)?;
    let before = history(platform, &service)?;
    let newest = || -> Result<_> {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls", "--all"])?;
        Ok(operations.iter().filter(|op| op.kind == "cold-start").map(|op| op.id).max())
    };
    let earlier = newest()?;
    stop_all(platform, &service)?;
    let begin = Instant::now();
    for host in platform.hosts()? {
        host.unit_start("muster-agent")?;
    }
    wait("a cold start", WHOLE, || {
        ensure!(newest()? > earlier, "none has started");
        Ok(())
    })?;
    let service = healthy(platform)?;
    let whole = begin.elapsed().as_secs_f64();
    let after = history(platform, &service)?;
    ensure!(before == after, "the history was {before}, is {after}");
    let mut samples = judged(writer, 100, 240_000)?;
    samples["healthy_after_s"] = json!(whole);
    Ok(samples)
}

/// Replaces a stopped member's data with a new cluster's, and keeps the original.
pub const EXCHANGE: &str = "set -e
mv /data/mysql /data/kept
mv /data/history /data/kept-history
mariadb-install-db --defaults-file=/muster/mariadb.cnf --skip-test-db --wsrep-on=OFF >/dev/null
timeout -s TERM 15 mariadbd --defaults-file=/muster/mariadb.cnf --wsrep-new-cluster --wsrep-node-address=127.0.0.1 \
  --wsrep-provider-options='gmcast.listen_addr=tcp://127.0.0.1:4567' || true
grep -q '^seqno: *[0-9]' /data/mysql/grastate.dat";
/// Restores the original data.
const BACK: &str = "rm -r /data/mysql && mv /data/kept /data/mysql && mv /data/kept-history /data/history";

/// Prints the cluster UUID of a stopped member's data.
pub const HISTORY_OF: &str = "sed -n 's/^uuid: *//p' /data/mysql/grastate.dat";

/// Runs a command on a stopped member's volume, with its image and user.
pub fn on_volume(host: &Host, container: &str, command: &str) -> Result<String> {
    let from = [
        "run",
        "--rm",
        "--pull=never",
        "--network",
        "none",
        "--user",
        "3306:3306",
        "--volumes-from",
        container,
    ];
    let memory = ["--tmpfs", "/run/mysqld:uid=3306,gid=3306", "--tmpfs", "/tmp"];
    host.docker(&[&from[..], &memory, &[specs::MARIADB, "sh", "-c", command]].concat(), DOCKER)
}

fn foreign_volume(platform: &Platform) -> Result<Value> {
    let (writer, leader, _) = writing(platform, "foreign-volume")?;
    let service = healthy(platform)?;
    let ours = history(platform, &service)?;
    let member = service.members.iter().find(|m| m.slot != leader.slot).context("no other member")?.clone();
    let host = platform.testbed.host(member.host.as_str())?;
    let stopped = |command: &str| -> Result<String> {
        let id = container(&host, &member)?;
        host.unit_stop("muster-agent")?;
        host.docker(&["stop", "-t", "120", &id], DOCKER)?;
        let said = on_volume(&host, &id, command)?;
        host.unit_start("muster-agent")?;
        Ok(said)
    };
    let theirs = stopped(&format!("{EXCHANGE}\n{HISTORY_OF}"))?
        .split_whitespace()
        .last()
        .unwrap_or_default()
        .to_owned();
    ensure!(theirs.len() == 36 && theirs != ours, "the data that was put there has the history {theirs:?}");
    let name = platform.settings.mariadb.as_str();
    let detail = wait("a refusal", WHOLE, || {
        let now = platform.service(name)?;
        let now = now.members.iter().find(|m| m.slot == member.slot).context("no member")?;
        let names_both = now.detail.contains(&theirs) && now.detail.contains(&ours);
        ensure!(!now.ready && names_both, "{}", now.detail);
        Ok(now.detail.clone())
    })?;
    sleep(Duration::from_secs(10));
    // The foreign data must be intact.
    let kept = stopped(&format!("{HISTORY_OF}; {BACK}"))?;
    ensure!(kept.trim() == theirs, "overwritten: it has {kept}");
    let service = healthy(platform)?;
    ensure!(history(platform, &service)? == ours, "another history");
    let mut samples = judged(writer, 100, 12_000)?;
    samples["detail"] = json!(detail);
    Ok(samples)
}
