//! Runs each member's health checks at their intervals, and reads its system id once.
//! Results are stored without interpretation; a check is repeated only after its response or its deadline.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use muster_model::ids::MemberId;
use muster_model::observed::{Answer, Condition, ProbeResult};
use muster_model::plan::{Ask, HostPlan, Probe};
use muster_model::time::Millis;
use muster_runtime::tasks::TaskGroup;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::probes::{request, setup};
use crate::shared::Shared;

/// Shortest interval that a plan can ask for.
const SHORTEST: Duration = Duration::from_millis(100);
/// Interval between queries of the system id.
const SYSTEM_ID_PERIOD: Duration = Duration::from_secs(10);
/// Longest sleep, so that new members are noticed.
const POLL: Duration = Duration::from_millis(250);
/// Checks at multiples of this interval start together: every wakeup of an idle process has a cost of its own.
const GRID_MS: u64 = 1_000;
/// Checks up to this interval keep their connection. The number of connections of their user is limited.
const FREQUENT: Duration = Duration::from_secs(1);
/// Longest system id.
const SYSTEM_ID_MAX: usize = 128;

/// Identifies a check: a named probe, or the system id if the name is `None`.
type Key = (MemberId, Option<String>);

#[derive(Clone)]
struct Due {
    key: Key,
    every: Duration,
    probe: Probe,
    session: Arc<Mutex<Option<request::Session>>>,
    /// The session is that of a frequent check with the same login. If it is in use, either check opens another.
    borrows: bool,
}

impl Due {
    fn new(key: Key, every: Duration, probe: &Probe) -> Self {
        Self { key, every, probe: probe.clone(), session: Arc::default(), borrows: false }
    }

    /// The member, port, user, secret and database of an SQL check.
    fn login(&self) -> Option<(MemberId, u16, [&str; 3])> {
        let Ask::Sql(ask) = &self.probe.ask else { return None };
        Some((self.key.0, ask.port, [&ask.user, &ask.secret, &ask.database]))
    }
}

/// The checks of the running members, and what they were derived from.
#[derive(Default)]
struct Wanted {
    plan: Option<Arc<HostPlan>>,
    running: Vec<MemberId>,
    checks: Vec<Due>,
}

impl Wanted {
    /// Returns whether the checks were derived again.
    fn update(&mut self, shared: &Shared) -> bool {
        let state = shared.state();
        let (plan, running) =
            (&state.host.ledger.plan, state.seen.iter().filter(|c| c.running()).map(|c| c.member));
        let same_plan = self.plan.as_ref().map(Arc::as_ptr) == plan.as_ref().map(Arc::as_ptr);
        if same_plan && running.clone().eq(self.running.iter().copied()) {
            return false;
        }
        self.plan.clone_from(plan);
        self.running = running.collect();
        self.checks = plan.as_ref().map(|plan| checks(plan, &self.running)).unwrap_or_default();
        true
    }
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(join(run_checks(&shared), setup::schedule::run(&shared))).await;
    Ok(())
}

async fn run_checks(shared: &Arc<Shared>) {
    let mut next: BTreeMap<Key, Instant> = BTreeMap::new();
    let mut under_way = FuturesUnordered::new();
    let (mut wanted, origin) = (Wanted::default(), Instant::now());
    loop {
        let now = Instant::now();
        if wanted.update(shared) {
            next = wanted
                .checks
                .iter()
                .map(|due| (due.key.clone(), *next.get(&due.key).unwrap_or(&now)))
                .collect();
        }
        let mut soonest = on_grid(origin, now + POLL, POLL);
        for due in &wanted.checks {
            let Some(at) = next.get_mut(&due.key) else { continue };
            if *at > now {
                soonest = soonest.min(*at);
                continue;
            }
            let overdue = now + request::deadline(due.probe.timeout_ms) + due.every;
            *at = overdue;
            under_way.push(run_check(shared, due.clone(), origin, now).map(move |done| (done, overdue)));
        }
        tokio::select! {
            () = tokio::time::sleep_until(soonest) => {}
            Some(((key, again), overdue)) = under_way.next(), if !under_way.is_empty() => {
                next.entry(key).and_modify(|at| reschedule(at, overdue, again));
            }
        }
    }
}

/// Only the newest request of a check schedules the next. Otherwise each overdue one would start its own series, and their
/// load would keep the checks failing after an overload has ended.
fn reschedule(at: &mut Instant, overdue: Instant, again: Instant) {
    if *at == overdue {
        *at = again;
    }
}

/// The last instant up to `at` that is a whole number of steps after `origin`.
fn on_grid(origin: Instant, at: Instant, step: Duration) -> Instant {
    let excess = at.duration_since(origin).as_nanos() % step.as_nanos();
    at - Duration::from_nanos(u64::try_from(excess).unwrap_or_default())
}

async fn run_check(shared: &Arc<Shared>, due: Due, origin: Instant, started: Instant) -> (Key, Instant) {
    let target = shared.target(due.key.0);
    if let (member, Some(name)) = &due.key {
        shared.state().unanswered.entry((*member, name.clone())).or_insert_with(|| shared.clock.now());
    }
    let mut session = due.session.lock().await.take();
    let mut answer = request::ask_again(shared.runtime.as_ref(), &target, &due.probe, &mut session).await;
    // A freeze for a standby copy recurs at a fixed interval, so it could fail the same check every time.
    let is_frozen_after = |at: Instant| {
        target
            .container
            .as_ref()
            .is_some_and(|id| shared.state().frozen_until.get(id).is_some_and(|until| *until > at.into_std()))
    };
    if !answer.ok && is_frozen_after(started) {
        while is_frozen_after(Instant::now()) {
            tokio::time::sleep(SHORTEST).await;
        }
        answer = request::ask_again(shared.runtime.as_ref(), &target, &due.probe, &mut session).await;
    }
    *due.session.lock().await = session.filter(|_| due.every <= FREQUENT || due.borrows);
    let took = started.elapsed();
    // Never after a failure: two attempts in quick succession would count one short outage twice.
    let is_aligned = answer.ok && Millis::from(due.every).0.is_multiple_of(GRID_MS);
    let again = started + due.every;
    // By then the frequent check has returned its session.
    let offset = if due.borrows { POLL } else { Duration::ZERO };
    let again =
        if is_aligned { on_grid(origin + offset, again, Duration::from_millis(GRID_MS)) } else { again };
    if answer.ok {
        // Before the result is reported: the coordinator then counts on the member's data.
        shared.record_data(due.key.0).await;
    }
    match &due.key.1 {
        Some(name) => keep(shared, due.key.0, name, answer, took).await,
        None => system_id(shared, due.key.0, &answer).await,
    }
    (due.key, again.max(Instant::now()))
}

/// The checks of all running members.
fn checks(plan: &HostPlan, running: &[MemberId]) -> Vec<Due> {
    let mut due = Vec::new();
    for member in plan.members.iter().filter(|member| running.contains(&member.member)) {
        for spec in member.rendered.probes.iter().filter(|spec| !matches!(spec.probe.ask, Ask::Setup(_))) {
            let every = Duration::from_millis(spec.every_ms).max(SHORTEST);
            due.push(Due::new((member.member, Some(spec.name.clone())), every, &spec.probe));
        }
        if let Some(probe) = &member.rendered.system_id {
            due.push(Due::new((member.member, None), SYSTEM_ID_PERIOD, probe));
        }
    }
    share_sessions(&mut due);
    due
}

/// A login costs far more than a check: a key derivation here, and a process in the server.
fn share_sessions(checks: &mut [Due]) {
    let (frequent, others): (Vec<_>, Vec<_>) =
        checks.iter_mut().filter(|due| due.login().is_some()).partition(|due| due.every <= FREQUENT);
    for due in others {
        if let Some(owner) = frequent.iter().find(|owner| owner.login() == due.login()) {
            (due.session, due.borrows) = (Arc::clone(&owner.session), true);
        }
    }
}

pub(super) async fn keep(shared: &Shared, member: MemberId, name: &str, answer: Answer, took: Duration) {
    let result =
        ProbeResult { name: name.to_owned(), at: shared.clock.now(), took_ms: Millis::from(took).0, answer };
    let (changed, persist) = {
        let mut state = shared.state();
        let runs = state.seen.iter().any(|c| c.member == member && c.running());
        if !runs {
            return;
        }
        let persist = result.answer.ok && state.host.probe_succeeded(member);
        let key = (member, name.to_owned());
        let worked = state.probes.get(&key).is_some_and(|old| old.answer.ok);
        if result.answer.ok {
            state.missed.remove(&key);
            state.unanswered.remove(&key);
        } else if worked && state.missed.insert(key.clone()) {
            // A single failure is ignored. A container exit is reported separately, without this delay.
            return;
        }
        let answer = result.answer.clone();
        let old = state.probes.insert(key, result);
        (old.is_none_or(|old| old.answer != answer), persist)
    };
    if changed {
        shared.changed.notify_one();
    }
    if persist && let Err(error) = shared.persist().await {
        tracing::error!(error, "cannot write the agent state");
    }
}

async fn system_id(shared: &Shared, member: MemberId, answer: &Answer) {
    let Some(id) = read_system_id(answer) else { return };
    let known = {
        let mut state = shared.state();
        let Some(known) = state.host.ledger.volumes.get_mut(&member) else { return };
        match &known.system_id {
            Some(before) if *before == id => {
                state.exchanged.remove(&member);
                return;
            }
            Some(before) => {
                let text = format!(
                    "member {member} reports system id {id} instead of {before}: its data directory was \
                     replaced while it was running; stop it and restore the correct directory"
                );
                state.exchanged.insert(member, Condition { code: "system-id".to_owned(), text });
                drop(state);
                return shared.changed.notify_one();
            }
            None => known.system_id = Some(id.clone()),
        }
        known.clone()
    };
    let marked = shared.volumes.set_system_id(member, &known, &id);
    if let Err(error) = marked.and(shared.persist().await) {
        tracing::error!(error, "cannot record the system id");
    }
    shared.changed.notify_one();
}

/// Extracts the system id: the first column of a row, or else the entire response.
fn read_system_id(answer: &Answer) -> Option<String> {
    if !answer.ok {
        return None;
    }
    let first = serde_json::from_str::<Vec<Option<String>>>(&answer.body).ok();
    let id = match first {
        Some(row) => row.into_iter().next()??,
        None => answer.body.trim().to_owned(),
    };
    (!id.is_empty() && id.len() <= SYSTEM_ID_MAX && id.chars().all(|c| c.is_ascii_graphic())).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_superseded_request_schedules_no_other() {
        let now = Instant::now();
        let [first, second] = [3, 6].map(|seconds| now + Duration::from_secs(seconds));
        let mut at = second;
        reschedule(&mut at, first, now);
        assert_eq!(at, second);
        reschedule(&mut at, second, now);
        assert_eq!(at, now);
    }

    #[test]
    fn alignment_never_delays_a_check() {
        let origin = Instant::now();
        let at = |ms| origin + Duration::from_millis(ms);
        let aligned = [1_000, 1_003, 1_999].map(|ms| on_grid(origin, at(ms), Duration::from_secs(1)));
        assert_eq!(aligned, [at(1_000); 3]);
    }

    #[test]
    fn a_system_id_is_one_short_word() {
        let read = |body: &str| read_system_id(&Answer { ok: true, code: None, body: body.to_owned() });
        assert_eq!(read("[\"7301\",\"x\"]").as_deref(), Some("7301"));
        assert_eq!(read(" uuid-1 \n").as_deref(), Some("uuid-1"));
        assert_eq!(read("[null]"), None);
        assert_eq!(read("two words"), None);
        assert_eq!(read(""), None);
    }

    #[test]
    fn a_session_is_shared_only_within_a_member_and_a_login() {
        let check = |(member, seconds, user): (u64, u64, &str)| {
            let sql = serde_json::json!({
                "engine": "postgres", "port": 5432, "user": user, "secret": "s", "database": "d", "statement": "",
            });
            let probe = Probe { timeout_ms: 1, ask: Ask::Sql(serde_json::from_value(sql).unwrap()) };
            Due::new((MemberId(member), None), Duration::from_secs(seconds), &probe)
        };
        let mut all = [(1, 1, "a"), (1, 2, "a"), (1, 2, "b"), (2, 2, "a"), (1, 1, "a")].map(check);
        share_sessions(&mut all);
        let shares = all.each_ref().map(|due| Arc::ptr_eq(&due.session, &all[0].session));
        assert_eq!(shares, [true, true, false, false, false]);
    }
}
