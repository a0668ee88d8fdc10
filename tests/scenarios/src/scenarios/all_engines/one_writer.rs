//! Split brain checks: Galera's writer or a Redis primary is partitioned or frozen while another member takes its role.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::MemberView;
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::cases;
use crate::clock::{now_ms, wait};
use crate::image_sets;
use crate::platform::Platform;
use crate::scenarios::hosts::faults::MISSED;
use crate::scenarios::hosts::partial_faults::wait_well;
use crate::scenarios::mariadb::cluster as mariadb;
use crate::scenarios::redis::cluster as redis;
use crate::suite::Scenario;
use crate::witnesses::Witnesses;
use crate::writer::{LAST_WRITES, WRITES_PER_SECOND, Writer, judge_losses_within};

pub const MARIADB_PARTITION: Scenario = Scenario {
    name: "mariadb-partition",
    what: "a Galera writer whose host is partitioned or frozen, with a proxy and a client, acknowledges nothing, and another member takes over without loss",
    images: image_sets::MARIADB,
    runs: 5,
    act: |platform| Away::each(platform, galera),
    ..Scenario::DEFAULT
};

pub const REDIS_PARTITION: Scenario = Scenario {
    name: "redis-partition",
    what: "a Redis primary whose host is partitioned or frozen, with a client, stops accepting writes within about 1.5 times `node_timeout`",
    images: image_sets::REDIS,
    runs: 5,
    act: |platform| Away::each(platform, shard),
    ..Scenario::DEFAULT
};

/// The deadline for a failover, even on a busy machine.
const LATEST: Duration = Duration::from_secs(60);
/// The bound that `plan` states for the default `node_timeout`, plus half a second for a busy machine.
const REDIS_ALONE_MS: u64 = 7_500 + 500;
/// The concurrent writes that two primaries of one hash slot may acknowledge, with one witness each.
const REDIS_BESIDE: u64 = 2 * WRITES_PER_SECOND * REDIS_ALONE_MS / 1_000;

#[derive(Clone, Copy)]
enum Away {
    CutOff,
    Still,
}

impl Away {
    fn each(platform: &Platform, act: fn(&Platform, Self) -> Result<Value>) -> Result<Value> {
        let case = |away| move || act(platform, away);
        cases::run(&[("partition", case(Self::CutOff)), ("freeze", case(Self::Still))])
    }

    /// Holds the fault until a client on another host writes again. Returns the period in which it was certainly active.
    fn keep(self, platform: &Platform, host: &Host, elsewhere: &Writer) -> Result<(u64, u64)> {
        let made = match self {
            Self::CutOff => platform.testbed.isolate(host),
            Self::Still => host.pause(),
        };
        let from = now_ms();
        let shown = made.and_then(|()| {
            sleep(MISSED);
            wait("writes without the host", LATEST, || {
                let count = elsewhere.writes()?.iter().filter(|write| write.sent > from).count();
                ensure!(count as u64 >= WRITES_PER_SECOND, "{count} were acknowledged");
                Ok(())
            })
        });
        let to = now_ms();
        match self {
            Self::CutOff => platform.testbed.heal()?,
            Self::Still => host.resume()?,
        }
        shown.map(|()| (from, to))
    }

    /// Runs the fault. The old primary may accept writes for `alone_ms`, and `beside_max` writes may be concurrent.
    fn show(
        self,
        platform: &Platform,
        (host, elsewhere): (&Host, &Writer),
        witnesses: Witnesses,
        (alone_ms, beside_max): (u64, u64),
    ) -> Result<Value> {
        let old = witnesses.writes()?.pop().context("no write")?.by;
        let (from, to) = self.keep(platform, host, elsewhere)?;
        let back = Instant::now();
        wait_well(platform)?;
        let well = back.elapsed().as_secs_f64();
        let writes = witnesses.writes()?;
        let meanwhile = || writes.iter().filter(|write| write.sent > from && write.at < to);
        ensure!(meanwhile().any(|write| write.by != old), "no other member took a write: nothing was shown");
        let alone = meanwhile().filter(|write| write.by == old).map(|write| write.sent - from).max();
        ensure!(
            alone.is_none_or(|ms| ms <= alone_ms),
            "{old} took writes for {alone:?} ms while it was away"
        );
        Ok(json!({ "writers": witnesses.judge(beside_max)?, "took_alone_ms": alone, "well_after_s": well }))
    }
}

fn galera(platform: &Platform, away: Away) -> Result<Value> {
    write_beside_a_proxy(platform)?;
    let (writer, _, host) = mariadb::writing(platform, "away")?;
    let shown = away.show(platform, (&host, &writer), mariadb::witnesses(platform, None)?, (0, 0))?;
    mariadb::history(platform, &mariadb::healthy(platform)?)?;
    with_losses(shown, writer, 0)
}

/// Moves the writer role to a host with a proxy. Otherwise the isolated writer would have no clients to test it.
fn write_beside_a_proxy(platform: &Platform) -> Result<()> {
    let service = mariadb::healthy(platform)?;
    let proxies = mariadb::proxies(platform)?;
    let has_proxy = |member: &MemberView| proxies.iter().any(|proxy| proxy.host == member.host);
    let name = service.name.as_str();
    if !has_proxy(&platform.leader(name)?.0) {
        let candidate =
            service.members.iter().find(|member| has_proxy(member)).context("no proxy beside a member")?;
        platform.cli.run(&["--yes", "service", "switchover", name, "--to", &candidate.slot.to_string()])?;
    }
    wait("a writer beside a proxy", LATEST, || {
        let (leader, _) = platform.leader(name)?;
        ensure!(has_proxy(&leader), "{} is written to", leader.slot);
        Ok(())
    })
}

fn shard(platform: &Platform, away: Away) -> Result<Value> {
    let writer = redis::writer(platform, "away")?;
    let (_, host) = redis::master(platform)?;
    let witnesses = redis::witnesses(platform)?;
    let shown = away.show(platform, (&host, &writer), witnesses, (REDIS_ALONE_MS, REDIS_BESIDE))?;
    redis::judge_placement(&redis::members(platform)?)?;
    with_losses(shown, writer, LAST_WRITES)
}

/// Checks a writer's losses, and adds its counts to the samples.
fn with_losses(mut samples: Value, writer: Writer, lost_max: u64) -> Result<Value> {
    let summary = writer.finish()?;
    judge_losses_within(lost_max, &summary, 200)?;
    samples["acked"] = summary["acked"].clone();
    samples["acked_lost"] = summary["acked_lost_count"].clone();
    samples["max_gap_ms"] = summary["max_gap_ms"].clone();
    Ok(samples)
}
