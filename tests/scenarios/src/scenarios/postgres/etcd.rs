//! Defragmentation of PostgreSQL's etcd, and recovery from its space quota, under writes.

use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::OperationId;
use muster_model::view::{OperationState, OperationView};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::update::{judge_gaps, writer};
use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;
use crate::writer::judge_losses;

pub const DEFRAGMENT: Scenario = Scenario {
    name: "etcd-defragment",
    what: "etcd is defragmented member by member, and its `NOSPACE` alarm is cleared, while PostgreSQL accepts writes",
    runs: 3,
    medians: &[("max_gap_ms", 500.0)],
    act: defragment,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
/// The deadline for reaching the quota.
const FILLED: Duration = Duration::from_secs(120);
const KEY: &str = "/garbage";
/// Numbers of writes, each of which takes 6 KiB in the file: for 18 MiB, and for more than the quota of 32 MiB.
const MANY: u32 = 3_000;
const TOO_MANY: u32 = 6_500;

/// Simulates two accidental bulk writes. The first is deleted again, and the second exhausts the quota.
fn defragment(platform: &Platform) -> Result<Value> {
    let writer = writer(platform, "etcd-defragment")?;
    let locks = Locks::of(platform)?;
    let (leader, _) = platform.leader(&locks.service)?;
    finished(locks.fill(MANY)?)?;
    let before = locks.sizes()?;
    let last = locks.last()?.map(|op| op.id);
    locks.ctl(&["del", KEY])?;
    // etcd compacts automatically only every ten minutes.
    let revision = locks.status()?[0]["Status"]["header"]["revision"].to_string();
    locks.ctl(&["compaction", "--physical", "--command-timeout=60s", &revision])?;
    let begin = Instant::now();
    let order = locks.defragmented(last)?;
    let small_after = begin.elapsed().as_secs_f64();
    let after = locks.sizes()?;
    ensure!(
        before.iter().all(|mib| *mib >= 16) && after.iter().all(|mib| *mib < 4),
        "{before:?}, then {after:?} MiB"
    );
    let slots: std::collections::BTreeSet<&String> = order.iter().collect();
    ensure!(slots.len() == 3 && order.len() == 3, "not each once: {order:?}");
    ensure!(
        order.last() == Some(&leader.slot.to_string()),
        "{} led and is not the last: {order:?}",
        leader.slot
    );

    let fill = locks.fill(TOO_MANY)?;
    let said = wait("the alarm in the status", FILLED, || {
        let reasons = platform.service(&locks.service)?.health.reasons;
        reasons.iter().map(ToString::to_string).find(|text| text.contains("NOSPACE")).context("none yet")
    })?;
    let begin = Instant::now();
    platform.wait_healthy(&locks.service, WHOLE)?;
    let lifted_after = begin.elapsed().as_secs_f64();
    finished(fill)?;
    locks.ctl(&["put", KEY, "taken"])?;
    locks.ctl(&["del", KEY])?;
    platform.wait_healthy(platform.settings.service.as_str(), WHOLE)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 1_000)?;
    judge_gaps(&summary, 3)?;
    Ok(
        json!({ "before_mib": before, "after_mib": after, "order": order, "small_after_s": small_after, "said": said,
        "lifted_after_s": lifted_after, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
        "gaps": summary["gaps"], "max_gap_ms": summary["max_gap_ms"] }),
    )
}

fn finished(mut fill: Child) -> Result<()> {
    let ended = fill.wait()?;
    ensure!(ended.success(), "filling ended with {ended}");
    Ok(())
}

/// The etcd of the database, through one of its members.
struct Locks<'a> {
    platform: &'a Platform,
    service: String,
    host: Host,
    address: String,
    container: String,
}

impl<'a> Locks<'a> {
    fn of(platform: &'a Platform) -> Result<Self> {
        let service = format!("{}-etcd", platform.settings.service);
        let member = platform.service(&service)?.members.into_iter().next().context("no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        let (container, address) = (container(&host, &member)?, member.addresses.into_values().next());
        Ok(Self { platform, service, address: address.context("no address")?, container, host })
    }

    /// Runs `etcdctl` in the member's container.
    fn ctl(&self, words: &[&str]) -> Result<String> {
        let all = [&["exec", self.container.as_str(), "etcdctl"], words].concat();
        self.host.docker(&all, Duration::from_secs(90))
    }

    fn status(&self) -> Result<Value> {
        let text = self.ctl(&["endpoint", "status", "--cluster", "--write-out=json"])?;
        serde_json::from_str(&text).with_context(|| format!("etcdctl said {text}"))
    }

    /// Each member's database size, in MiB.
    fn sizes(&self) -> Result<Vec<u64>> {
        let status = self.status()?;
        let all = status.as_array().context("no list")?.iter();
        all.map(|one| Ok(one["Status"]["dbSize"].as_u64().context("no size")? >> 20)).collect()
    }

    /// Overwrites one key repeatedly. The old revisions stay in the file.
    fn fill(&self, times: u32) -> Result<Child> {
        let url = format!("http://{}:2379/v3/kv/put?[1-{times}]", self.address);
        let key = "L2dhcmJhZ2U=";
        let script = format!(
            "cd /var/lib/muster && printf '{{\"key\":\"{key}\",\"value\":\"%s\"}}' \"$(head -c 5000 /dev/urandom | base64 -w0)\" > garbage \
             && exec curl -sS -Z --parallel-max 50 -o /dev/null -d @garbage '{url}'"
        );
        self.host.spawn(&["sh", "-c", &script], "etcd-fill.log")
    }

    /// The newest `defragment` operation.
    fn last(&self) -> Result<Option<OperationView>> {
        let operations: Vec<OperationView> = self.platform.cli.json(&["op", "ls", "--all"])?;
        Ok(operations.into_iter().filter(|op| op.kind == "defragment").max_by_key(|op| op.id))
    }

    /// Waits until a defragmentation after `before` is done, and returns its slots in order.
    fn defragmented(&self, before: Option<OperationId>) -> Result<Vec<String>> {
        let done = wait("the operation `defragment`", WHOLE, || {
            let new = self.last()?.filter(|op| Some(op.id) > before && op.state == OperationState::Done);
            new.context("not done yet")
        })?;
        let lines = done.log.iter().filter_map(|(_, line)| line.strip_prefix("defragmenting "));
        Ok(lines.map(str::to_owned).collect())
    }
}
