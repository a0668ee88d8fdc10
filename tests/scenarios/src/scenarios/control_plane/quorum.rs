//! A minute without a majority of coordinators.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::leader_loss::{ON_ITS_WAY, Operator, under_changes};
use super::membership::{all_vote, remove};
use super::recovery::{UNIT, end, lose, three, writer};
use crate::platform::Platform;
use crate::suite::Scenario;

pub const LOST: Scenario = Scenario {
    name: "quorum-lost",
    what: "during 60 s without a quorum, changes are refused and database writes continue, and a wiped coordinator rejoins afterwards",
    runs: 5,
    act: quorum_lost,
    ..Scenario::DEFAULT
};

const SPELL: Duration = Duration::from_secs(60);
/// About the duration of one refusal. No new one is awaited this close to the end of the outage.
const LAST_REFUSAL: Duration = Duration::from_secs(15);
/// A longer write gap counts as an outage, even on a busy machine.
const GAP_MAX_MS: u64 = 10_000;

fn quorum_lost(platform: &Platform) -> Result<Value> {
    under_writes(platform, |hosts, operator| away(platform, hosts, operator))
}

/// Like [`under_changes`], and also checks that PostgreSQL accepts writes throughout.
pub(crate) fn under_writes(
    platform: &Platform,
    trouble: impl FnOnce(&[Host; 3], &Operator) -> Result<Value>,
) -> Result<Value> {
    let writer = writer(platform, &three(platform)?[0])?;
    let (mut samples, changes) = under_changes(platform, trouble)?;
    let (acked, gap) = end(writer)?;
    ensure!(gap <= GAP_MAX_MS, "no row was acknowledged for {gap} ms");
    samples["changes"] = json!(changes);
    samples["acked"] = acked;
    samples["max_gap_ms"] = json!(gap);
    Ok(samples)
}

/// Stops two coordinators, and wipes one of them. The first stays, because others join through it.
fn away(platform: &Platform, [_, whole, wiped]: &[Host; 3], operator: &Operator) -> Result<Value> {
    operator.goes_on()?;
    for host in [whole, wiped] {
        host.unit_kill(UNIT)?;
        host.unit_stop(UNIT)?;
    }
    let begin = Instant::now();
    lose(wiped)?;
    // Each change must be refused in time, and not hang.
    while begin.elapsed() < SPELL - LAST_REFUSAL {
        operator.is_refused()?;
    }
    sleep(SPELL.saturating_sub(begin.elapsed()));
    let (acknowledged, refused) = operator.answers(begin + ON_ITS_WAY);
    ensure!(acknowledged == 0, "one coordinator of three acknowledged {acknowledged} changes");
    let said = operator.refusal();
    let back = Instant::now();
    whole.unit_start(UNIT)?;
    operator.goes_on()?;
    let changes = back.elapsed().as_secs_f64();
    remove(platform, wiped)?;
    platform.join_coordinator(wiped)?;
    all_vote(platform, 3)?;
    let vote = back.elapsed().as_secs_f64();
    operator.goes_on()?;
    Ok(json!({ "refused": refused, "said": said, "changes_after_s": changes, "three_vote_after_s": vote }))
}
