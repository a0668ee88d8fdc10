//! Decides when setup steps run: once a member is ready, whenever they or their secrets change, and at their interval.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use muster_model::ids::MemberId;
use muster_model::plan::{Ask, MemberPlan, ProbeSpec, SetupAsk, digest_of};
use muster_runtime::backoff::Backoff;
use muster_runtime::clock::next_tick;
use tokio::time::Instant;

use crate::container::secrets::SecretMap;
use crate::probes::{prober, request};
use crate::shared::Shared;

const POLL: Duration = Duration::from_millis(500);
/// Delays after failed runs.
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), INTERVAL_MIN);
/// The shortest interval after a successful run.
const INTERVAL_MIN: Duration = Duration::from_secs(20);

/// The time for which an agent must have been connected before it takes its host plan for current.
const PLAN_ARRIVES: Duration = Duration::from_secs(3);

/// The last run for a member.
struct Last {
    /// See [`inputs`].
    inputs: String,
    /// When the next one is due; absent while it is in progress.
    again: Option<Instant>,
    backoff: Backoff,
}

/// Runs until it is dropped.
pub async fn run(shared: &Shared) {
    let mut runs: BTreeMap<MemberId, Last> = BTreeMap::new();
    let mut in_progress = FuturesUnordered::new();
    let mut disconnected = Instant::now();
    loop {
        tokio::select! {
            () = next_tick(POLL) => {
                if !shared.is_connected() {
                    disconnected = Instant::now();
                }
                let due = due(shared, &mut runs, disconnected.elapsed() >= PLAN_ARRIVES);
                in_progress.extend(due.into_iter().map(|(member, spec)| once(shared, member, spec)));
            }
            Some((member, pause)) = in_progress.next(), if !in_progress.is_empty() => {
                let Some(last) = runs.get_mut(&member) else { continue };
                if pause.is_some() {
                    last.backoff.reset();
                }
                let pause = pause.unwrap_or_else(|| last.backoff.next_delay());
                last.again = Some(Instant::now() + pause);
            }
        }
    }
}

/// Runs the steps and records the result. Returns their interval if they succeeded.
async fn once(shared: &Shared, member: MemberId, spec: ProbeSpec) -> (MemberId, Option<Duration>) {
    let started = Instant::now();
    let answer = request::ask(shared.runtime.as_ref(), &shared.target(member), &spec.probe).await;
    if !answer.ok {
        tracing::warn!(%member, error = answer.body, "setup steps failed");
    }
    let pause = answer.ok.then(|| Duration::from_millis(spec.every_ms).max(INTERVAL_MIN));
    prober::keep(shared, member, &spec.name, answer, started.elapsed()).await;
    (member, pause)
}

/// The steps to start now, which are marked as in progress.
fn due(
    shared: &Shared,
    runs: &mut BTreeMap<MemberId, Last>,
    plan_is_current: bool,
) -> Vec<(MemberId, ProbeSpec)> {
    let state = shared.state();
    let members = state.host.plan().map_or(&[][..], |plan| &plan.members);
    runs.retain(|id, last| last.again.is_none() || members.iter().any(|member| member.member == *id));
    let mut due = Vec::new();
    for member in members {
        let Some((spec, ask)) = setup_of(member) else { continue };
        // Outdated steps would revoke what a newer spec has added, and restore what it has removed.
        if ask.ledger.is_some() && !plan_is_current {
            continue;
        }
        // Results are dropped when the container stops.
        let result = |name: &String| state.probes.get(&(member.member, name.clone()));
        let mut others = member.rendered.probes.iter().filter(|other| other.name != spec.name);
        let is_ready = state.seen.iter().any(|seen| seen.member == member.member && seen.running())
            && others.all(|other| result(&other.name).is_some_and(|result| result.answer.ok));
        if !is_ready || runs.get(&member.member).is_some_and(|last| last.again.is_none()) {
            continue;
        }
        let inputs = inputs(ask, &state.secrets);
        let last =
            runs.get(&member.member).filter(|last| last.inputs == inputs && result(&spec.name).is_some());
        if last.and_then(|last| last.again).is_none_or(|again| again <= Instant::now()) {
            let backoff = last.map_or(RETRY, |last| last.backoff);
            runs.insert(member.member, Last { inputs, again: None, backoff });
            due.push((member.member, spec.clone()));
        }
    }
    due
}

fn setup_of(member: &MemberPlan) -> Option<(&ProbeSpec, &SetupAsk)> {
    member.rendered.probes.iter().find_map(|spec| match &spec.probe.ask {
        Ask::Setup(ask) => Some((spec, ask)),
        _ => None,
    })
}

/// A digest of the steps and the values of their secrets. It stays in memory.
fn inputs(ask: &SetupAsk, secrets: &SecretMap) -> String {
    let values: Vec<_> =
        ask.secrets().iter().map(|name| secrets.get(name).map(|value| value.expose())).collect();
    digest_of(&(ask, values))
}
