//! Stops an app member for the final pass over its volumes, and starts it again.

use muster_model::backup::OrderState;
use muster_model::ids::Name;
use muster_model::time::Millis;

use super::{Backups, error, only, reason};
use crate::kinds::backup::images::Generation;
use crate::reconcile::members::traffic::{Progress, progress};
use crate::state::command::Act;
use crate::state::{BackupChange, BackupRun, Member, PauseStep, ServiceBackups, State};

/// The longest that a backup keeps a member stopped.
const STOP_LIMIT: Millis = Millis::seconds(600);
/// The same while the final pass shows no progress.
const SILENCE_LIMIT: Millis = Millis::seconds(20);

/// The start of the member that the service's backup has stopped, unless the service is to stay stopped.
pub(super) fn restart(state: &State, name: &Name, row: &ServiceBackups) -> Option<Act> {
    let member = row.run.as_ref()?.stopped_member()?;
    let is_wanted =
        state.services.get(name).is_some_and(|service| !service.stopped && service.removing.is_none());
    let is_stopped = state.members.get(&member).is_some_and(|row| row.is_planned() && !row.started);
    (is_wanted && is_stopped).then_some(Act::Start { member })
}

impl Backups<'_> {
    /// The next step of the stop, given the state of the order.
    pub(super) fn app_stop(&self, run: &BackupRun, order: OrderState) -> Option<Vec<Act>> {
        let id = run.runner.subject?;
        let member = self.state.members.get(&id)?;
        let is_asked = order == OrderState::AwaitingStop && self.policy.stops_app;
        let Some(pause) = run.pause else {
            return is_asked.then(|| only(BackupChange::Pause(PauseStep::Draining)));
        };
        let lost = || Some(self.interrupt(run, &reason::container_lost(run.runner.slot)));
        match pause.step {
            // The container has restarted, and so has the order.
            PauseStep::Draining if !is_asked => lost(),
            PauseStep::Resumed if is_asked => lost(),
            PauseStep::Resumed => None,
            PauseStep::Draining => {
                let is_drained = progress(self.state, id, member, self.now) == Progress::Done;
                let stop =
                    vec![Act::Backup(BackupChange::Pause(PauseStep::Stopping)), Act::Stop { member: id }];
                (is_drained || self.now.since(pause.since) >= STOP_LIMIT).then_some(stop)
            }
            PauseStep::Stopped if order == OrderState::Resumable => Some(self.resume()),
            _ if member.started => Some(self.interrupt(run, &reason::member_restarted(run.runner.slot))),
            _ if self.now.since(pause.since) >= STOP_LIMIT => {
                let hint = "set `backup: { live: true }` to copy its volumes while it runs".to_owned();
                Some(self.fail(error(&reason::stop_limit(STOP_LIMIT), hint)))
            }
            PauseStep::Stopping => member.is_halted().then(|| only(BackupChange::Pause(PauseStep::Stopped))),
            PauseStep::Stopped => {
                self.is_silent(run, member).then(|| self.interrupt(run, &reason::stalled(SILENCE_LIMIT)))
            }
        }
    }

    /// Whether the final pass hangs in a way that its container does not report, as it does for a failing repository.
    fn is_silent(&self, run: &BackupRun, stopped: &Member) -> bool {
        let Some(sidecar) = self.state.members.get(&run.runner.member) else { return true };
        let responds = sidecar.seen().is_some_and(|seen| seen.ready);
        // The images of Muster 0.2 retry silently, which looks like a slow upload. The second attempt gets more time: it stops
        // the app only after its first pass has reached the repository.
        let generation = self.state.spec().and_then(|spec| Generation::of(spec));
        let may_hide_failure = run.request.interruptions == 0 && generation == Some(Generation::First);
        (!responds || may_hide_failure)
            && self.now.since(sidecar.observed_at.max(stopped.observed_at)) >= SILENCE_LIMIT
    }

    pub(super) fn resume(&self) -> Vec<Act> {
        self.with_restart(BackupChange::Pause(PauseStep::Resumed))
    }
}
