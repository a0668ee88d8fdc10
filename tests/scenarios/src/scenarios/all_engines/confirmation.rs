//! Failures whose recovery needs an operator's confirmation: the prompt, the wait for it, and the recovery.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{MemberView, OperationState, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::cases;
use crate::clock::wait;
use crate::image_sets;
use crate::platform::{Platform, exec};
use crate::scenarios::mariadb::cluster as mariadb;
use crate::scenarios::network::audiences::container;
use crate::scenarios::redis::cluster as redis;
use crate::suite::Scenario;

pub const TAKEOVER: Scenario = Scenario {
    name: "redis-takeover",
    what: "when a shard loses its primary's host while its replica restarts, that replica is promoted only after a confirmation",
    images: image_sets::REDIS,
    runs: 3,
    act: takeover,
    ..Scenario::DEFAULT
};

pub const COLD_START: Scenario = Scenario {
    name: "mariadb-cold-start-volume-lost",
    what: "a Galera cluster that lacks one member's host or data after an outage waits for its return or for a confirmation, and loses no write",
    images: image_sets::MARIADB,
    runs: 3,
    act: |platform| {
        let all: [(&str, &dyn Fn() -> Result<Value>); 2] =
            [("host-away", &|| host_away(platform)), ("volume-lost", &|| volume_lost(platform))];
        cases::run(&all)
    },
    ..Scenario::DEFAULT
};

const DOCKER: Duration = Duration::from_secs(120);
/// The deadline for the prompt, far longer than any election.
const ASKED: Duration = Duration::from_secs(180);
/// How long the operation must stay paused.
const SPELL: Duration = Duration::from_secs(15);
const OUTAGE: Duration = Duration::from_secs(20);
const WHOLE: Duration = Duration::from_secs(180);

/// The operation that stays paused with one of these codes, and whose question contains `about`.
pub fn asked(platform: &Platform, codes: &[&str], about: &str) -> Result<OperationView> {
    let ask = || {
        let operations: Vec<OperationView> = platform.cli.json(&["op", "ls"])?;
        let asks = |op: &OperationView| {
            op.state == OperationState::NeedsOperator
                && codes.contains(&op.code.as_str())
                && op.step.contains(about)
        };
        operations.into_iter().find(asks).with_context(|| format!("nobody asks about \"{about}\""))
    };
    let first = wait("a question", ASKED, ask)?;
    sleep(SPELL);
    let later = ask()?;
    ensure!(later.id == first.id, "operation {} asked, now {} does", first.id, later.id);
    Ok(first)
}

/// Stops the agent and then kills a member, so that the agent does not react to the crash.
fn kill_quietly(host: &Host, member: &MemberView) -> Result<()> {
    host.unit_stop("muster-agent")?;
    host.docker(&["kill", &container(host, member)?], DOCKER).map(drop)
}

fn takeover(platform: &Platform) -> Result<Value> {
    let writer = redis::writer(platform, "takeover")?;
    sleep(Duration::from_secs(5));
    let members = redis::members(platform)?;
    let (master, dark) = redis::master(platform)?;
    let of_shard = |m: &&MemberView| m.slot.index / 10 == master.slot.index / 10 && m.slot != master.slot;
    let replica = members.iter().find(of_shard).context("no replica")?;
    let host = platform.testbed.host(replica.host.as_str())?;
    dark.kill()?;
    kill_quietly(&host, replica)?;
    host.unit_start("muster-agent")?;
    let begin = Instant::now();
    let codes = ["redis-shard-primary-lost", "redis-shard-members-lost"];
    let question = asked(platform, &codes, &replica.slot.to_string())?;
    let asked_s = begin.elapsed().as_secs_f64() - SPELL.as_secs_f64();
    let said = Instant::now();
    platform.cli.run(&["--yes", "op", "continue", &question.id.to_string()])?;
    wait("the replica leads", WHOLE, || {
        let now = platform.service(platform.settings.cache_service.as_str())?;
        let leads = |m: &MemberView| m.slot == replica.slot && m.ready && m.role.as_deref() == Some("master");
        ensure!(now.members.iter().any(leads), "{:?}", now.members);
        Ok(())
    })?;
    let leads_s = said.elapsed().as_secs_f64();
    platform.testbed.start(dark.name())?;
    let mut samples = redis::finish(platform, writer, 100, 600_000)?;
    samples["question"] = json!(question.step);
    samples["asked_after_s"] = json!(asked_s);
    samples["leads_after_word_s"] = json!(leads_s);
    Ok(samples)
}

/// All hosts lose the network, and the writer's returns late. It may have acknowledged a write that no other member applied.
fn host_away(platform: &Platform) -> Result<Value> {
    let (writer, leader, _) = mariadb::writing(platform, "host-away")?;
    let late = platform.testbed.host(leader.host.as_str())?;
    platform.hosts()?.iter().try_for_each(|host| platform.testbed.isolate(host))?;
    sleep(OUTAGE);
    platform.testbed.heal()?;
    platform.testbed.isolate(&late)?;
    let question = asked(platform, &["mariadb-volumes-excluded"], late.name());
    platform.testbed.heal()?;
    let (question, begin) = (question?, Instant::now());
    mariadb::healthy(platform)?;
    let healthy_s = begin.elapsed().as_secs_f64();
    let mut samples = mariadb::judged(writer, 100, 600_000)?;
    samples["question"] = json!(question.step);
    samples["healthy_after_s"] = json!(healthy_s);
    Ok(samples)
}

fn volume_lost(platform: &Platform) -> Result<Value> {
    let (writer, ..) = mariadb::writing(platform, "volume-lost")?;
    let service = mariadb::healthy(platform)?;
    let before = mariadb::history(platform, &service)?;
    for host in platform.hosts()? {
        host.unit_stop("muster-agent")?;
    }
    for member in &service.members {
        let host = platform.testbed.host(member.host.as_str())?;
        host.docker(&["stop", "-t", "120", &container(&host, member)?], DOCKER)?;
    }
    // The first to stop has the fewest rows.
    let lost = service.members.first().context("no member")?;
    let host = platform.testbed.host(lost.host.as_str())?;
    exec(&host, &["rm", "-r", &format!("/var/lib/muster/agent/members/{}", lost.member)])?;
    for host in platform.hosts()? {
        host.unit_start("muster-agent")?;
    }
    let question = asked(platform, &["mariadb-volumes-excluded"], lost.host.as_str())?;
    // This value identifies the confirmation, so its wording is stable.
    let excluded = format!("slot {} on {} (data lost)", lost.slot.index, lost.host);
    ensure!(question.data.get("excluded") == Some(&excluded), "{question:?}");
    platform.cli.run(&["--yes", "op", "continue", &question.id.to_string()])?;
    let name = platform.settings.mariadb.as_str();
    wait("the others take writes", WHOLE, || {
        let now = platform.service(name)?;
        let ready = now.members.iter().filter(|m| m.ready).count();
        ensure!(ready == 2, "{:?}", now.members);
        Ok(())
    })?;
    let begin = Instant::now();
    platform.cli.run(&["--yes", "service", "replace", &lost.slot.to_string()])?;
    let service = mariadb::healthy(platform)?;
    let replaced_s = begin.elapsed().as_secs_f64();
    let after = mariadb::history(platform, &service)?;
    ensure!(before == after, "the history was {before}, is {after}");
    let mut samples = mariadb::judged(writer, 100, 600_000)?;
    samples["question"] = json!(question.step);
    samples["replaced_s"] = json!(replaced_s);
    Ok(samples)
}
