//! Runs the core's reconcilers after every change and on a tick, and generates missing secrets.

use std::sync::Arc;
use std::time::Duration;

use muster_core::facts::needed_secrets;
use muster_core::kind::NEW_LEADER_GRACE;
use muster_core::observe::liveness::{down_since, seen_since};
use muster_core::plan::Plans;
use muster_core::plan::certificates::{is_certificate, needed_certificates};
use muster_core::reconcile;
use muster_core::state::command::{Act, Command, CommandKind};
use muster_core::state::{Host, Member, Phase, State};
use muster_model::ids::LogIndex;
use muster_model::plan::CopyStage;
use muster_model::time::Timestamp;
use tokio::time::Instant;

use super::{Leader, TICK};

/// Consecutive busy rounds before a forced pause, so that a reconciler that never converges cannot monopolize the CPU.
const ROUNDS_MAX: u32 = 200;
/// The minimum delay after an idle round. It batches consecutive entries, and leaves the CPU to their proposers.
const IDLE_DELAY: Duration = Duration::from_millis(2);
/// An agent's report can change a plan while it is being published.
const PUBLISH_ATTEMPTS: u32 = 3;
/// The tick while the platform is at rest, in milliseconds.
const TICK_AT_REST_MS: u64 = 1_000;
/// How often certificates are checked for renewal while the state stays the same.
const SECRETS_EVERY: Duration = Duration::from_secs(5);

impl Leader {
    pub(super) async fn reconcile(&self) {
        let mut applied = self.parts.consensus.watch_applied();
        let mut rounds = 0;
        let mut settled = None;
        let mut secrets = None;
        let began = (self.now(), self.parts.clock.monotonic());
        loop {
            applied.mark_unchanged();
            self.record_group().await;
            let busy = self.make_secrets(&mut secrets).await | self.step(&mut settled, began).await;
            rounds = if busy { rounds + 1 } else { 0 };
            if rounds > ROUNDS_MAX {
                tracing::warn!("reconciliation is not converging; pausing briefly");
                tokio::time::sleep(TICK * 4).await;
                rounds = 0;
            }
            if !busy {
                let earliest = Instant::now() + IDLE_DELAY;
                let tick = tick(&self.parts.replica.state(), self.now());
                tokio::select! {
                    Ok(()) = applied.changed() => tokio::time::sleep_until(earliest).await,
                    () = tokio::time::sleep(tick) => {}
                }
            }
        }
    }

    /// Runs one round and returns whether a command took effect. `settled` is the index at which the last round was idle:
    /// until it changes, only the passage of time can create work.
    async fn step(&self, settled: &mut Option<LogIndex>, began: (Timestamp, Duration)) -> bool {
        let state = self.adjusted(self.parts.replica.state(), began);
        let again = *settled == Some(state.index);
        let commands =
            if again { reconcile::run_again(&state, self.now()) } else { reconcile::run(&state, self.now()) };
        *settled = commands.is_empty().then_some(state.index);
        drop(state);
        let mut busy = false;
        let (urgent, others): (Vec<_>, Vec<_>) = commands.iter().partition(|command| is_urgent(command));
        for command in urgent {
            busy |= self.propose_command(command).await;
        }
        if busy {
            self.publish_now().await;
            return true;
        }
        for command in others {
            if busy && is_outdated(&self.parts.replica.state(), command) {
                continue;
            }
            busy |= self.propose_command(command).await;
        }
        pause_if_refused(!commands.is_empty(), busy).await;
        busy
    }

    /// A plan is normally sent once a round no longer changes it. A failover cannot wait for that: the replacement of a lost
    /// host's other members takes dozens of commits.
    async fn publish_now(&self) {
        for _ in 0..PUBLISH_ATTEMPTS {
            let commands = reconcile::publish(&self.parts.replica.state());
            if commands.is_empty() {
                return;
            }
            for command in &commands {
                self.propose_command(command).await;
                self.send_plans();
            }
        }
    }

    /// The state as the reconcilers should see it, with suspect hosts marked and timers adjusted for the election at
    /// `began`.
    ///
    /// A down host may have returned while there was no leader, so it counts as down only since the election until its agent
    /// has had time to reconnect. After that it counts as down for as long as this node has observed, because this clock may
    /// be ahead of the previous leader's. For the same reason, members' timers restart and operations' deadlines are
    /// extended.
    fn adjusted(&self, state: Arc<State>, began: (Timestamp, Duration)) -> Arc<State> {
        let (at, since) = began;
        let state = self.parts.liveness.with_suspects(&state, &self.parts.clock).map_or(state, Arc::new);
        let state = reconcile::since_led(&state, at).map_or(state, Arc::new);
        let detection = state.spec().map(|spec| spec.detection).unwrap_or_default();
        let grace = Duration::from_millis(2 * detection.down_after().0);
        let led = self.parts.clock.monotonic().saturating_sub(since);
        let adjusted =
            if led < grace { down_since(&state, at) } else { self.parts.time.corrected(&state, began) };
        let state = adjusted.map_or(state, Arc::new);
        let known = led >= Duration::from_millis(NEW_LEADER_GRACE.0);
        if known { state } else { seen_since(&state, at).map_or(state, Arc::new) }
    }

    /// `complete` is the entry at which, and the time when, no secret was missing.
    async fn make_secrets(&self, complete: &mut Option<(LogIndex, Instant)>) -> bool {
        let state = self.parts.replica.state();
        if complete.is_some_and(|(index, at)| index == state.index && at.elapsed() < SECRETS_EVERY) {
            return false;
        }
        let authority = &self.parts.authority;
        // Certificate validity follows the wall clock, not the log's time.
        let certificates = needed_certificates(&state, Timestamp(self.parts.clock.now_ms()));
        let passwords = needed_secrets(&state).into_iter().filter(|name| !is_certificate(&state, name));
        let made: Vec<_> = certificates
            .iter()
            .map(|need| (need.secret.clone(), authority.make_certificate(need)))
            .chain(
                passwords.map(|name| (name.clone(), crate::secrets::first_value(authority, &state, &name))),
            )
            .collect();
        *complete = made.is_empty().then(|| (state.index, Instant::now()));
        drop(state);
        let (tried, mut busy) = (!made.is_empty(), false);
        for (name, made) in made {
            match made {
                Ok(what) => busy |= self.propose(what).await,
                Err(error) => {
                    tracing::error!(name, error = format!("{error:#}"), "cannot generate a secret");
                }
            }
        }
        pause_if_refused(tried, busy).await;
        busy
    }
}

/// The wait for the next round if no entry is applied. At rest it ends on a full second, when schedules become due.
fn tick(state: &State, now: Timestamp) -> Duration {
    if is_at_rest(state) { Duration::from_millis(TICK_AT_REST_MS - now.0 % TICK_AT_REST_MS) } else { TICK }
}

/// Whether nothing is down or in progress.
fn is_at_rest(state: &State) -> bool {
    let is_steady = |member: &Member| {
        let serves = member.seen().is_some_and(|seen| seen.ready);
        let is_changing = member.pending.is_some() || member.drain.is_some() || member.shut_out.is_some();
        member.phase == Phase::Active && !is_changing && (serves || member.is_halted())
    };
    state.hosts.values().all(Host::is_up)
        && state.operations.values().all(|operation| operation.outcome.is_some())
        && state.services.values().all(|service| service.fences.is_empty() && service.removing.is_none())
        && state.members.values().all(is_steady)
}

/// Whether clients wait for this step of a failover.
fn is_urgent(command: &Command) -> bool {
    let is_urgent = |act: &Act| match act {
        Act::Fence { .. } | Act::Entry(_) | Act::UseCopy { .. } | Act::UseOriginal { .. } => true,
        Act::Copy { copy: Some(copy), .. } => copy.stage == CopyStage::Fencing,
        _ => false,
    };
    match &command.what {
        CommandKind::Service { acts, .. } => acts.iter().any(is_urgent),
        CommandKind::Services { acts, .. } => acts.iter().flat_map(|(_, acts)| acts).any(is_urgent),
        _ => false,
    }
}

/// Whether this command publishes a plan that an earlier command of the round has changed. That plan would never be sent,
/// and the next round publishes the current one.
fn is_outdated(state: &State, command: &Command) -> bool {
    let CommandKind::PublishPlan { host, hash, .. } = &command.what else { return false };
    Plans::of(state).content_hash(host).as_ref() != Some(hash)
}

/// Pauses if no proposal took effect. Rejected commands are log entries too, and would otherwise be written at disk speed.
async fn pause_if_refused(tried: bool, busy: bool) {
    if tried && !busy {
        tokio::time::sleep(TICK).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_at_rest_ends_on_the_next_full_second() {
        let wait = |now| tick(&State::default(), Timestamp(now)).as_millis();
        assert_eq!([wait(7_000), wait(7_001), wait(7_999)], [1_000, 999, 1]);
    }
}
