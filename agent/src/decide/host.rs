//! The agent's model of its host, and how each step changes it. Pure: the worker and the simulator share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::Refusal;
use muster_model::plan::{HostPlan, MemberPlan, UserIds};
use muster_model::time::{Millis, Timestamp};

use crate::container::hints;
use crate::container::runtime::LogEntry;
use crate::container::status::ContainerStatus;
use crate::decide::diff::{self, Facts, Gates, Step, StepKind};
use crate::decide::disk_stamp::Verification;
use crate::decide::restart::{Memory, Phase};
use crate::state::persistent::PersistentState;
use crate::state::runs::RunRecord;
use crate::storage::known_volumes::KnownVolumes;

/// A first start counts as successful after this run time, even without a successful probe.
pub const FIRST_START_LASTED: Millis = Millis(10_000);
/// Wait before a failed reload is tried again.
const RELOAD_AGAIN: Millis = Millis(2_000);

/// The persistent and in-memory state from which the agent derives its steps.
#[derive(Debug, Clone, Default)]
pub struct Host {
    /// The state that survives an agent restart.
    pub ledger: PersistentState,
    pub memory: BTreeMap<MemberId, Memory>,
    /// Members with a step or an exclusive task in progress.
    pub busy: BTreeSet<MemberId>,
    /// Whether the disk is as new as it was before the boot.
    pub disk: Verification,
}

/// Whether the member has reported its system id, or has none. A database gets that id when its data is initialized, so an
/// interrupted first start must be repeated until then.
fn has_system_id(ledger: &PersistentState, member: &MemberPlan) -> bool {
    let known = ledger.volumes.get(&member.member).and_then(|known| known.system_id.as_ref());
    member.rendered.system_id.is_none() || known.is_some()
}

/// How a step ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// Docker confirmed the step.
    Done,
    /// Docker created this container.
    Made(ContainerStatus),
    /// Docker removed the crashed container, whose output ended with this.
    Renewed(Arc<[LogEntry]>),
    Failed(Refusal),
    /// Docker did not respond. The next listing shows the result.
    Unknown,
    /// A release: whether it took effect.
    Released(bool),
    /// The named guard failed, so nothing was done.
    Guarded(String),
}

impl Host {
    /// Processes a complete container listing. Returns true if the state must be saved.
    pub fn observe(&mut self, now: Timestamp, seen: &[ContainerStatus]) -> bool {
        let mut changed = self.disk.advance(&mut self.ledger, seen, now);
        let Some(plan) = self.ledger.plan.take() else { return changed };
        changed |= self.resume_members(&plan, now);
        for member in plan.members.iter().filter(|member| !self.busy.contains(&member.member)) {
            let container = seen.iter().find(|c| c.member == member.member);
            let running = container.is_some_and(ContainerStatus::running);
            let ran_before = self.ledger.started.contains(&member.member);
            let memory = self.memory.entry(member.member).or_default();
            memory.observe(now, running, ran_before);
            if !running && self.ledger.disk_stops.contains_key(&member.member) {
                memory.stopped_by_plan();
                memory.unexamined = false;
            }
            memory.had_container |= container.is_some();
            if let Some(container) = container {
                memory.setup.clone_from(&container.setup);
                // A corrected definition does not wait for the back-off of the one that failed.
                if !running
                    && container.hash != member.container_hash()
                    && diff::may_stop(&plan, &self.ledger)
                {
                    memory.next_start = Timestamp::default();
                }
            }
            if member.rendered.options.run_once {
                if matches!(memory.phase, Phase::Crashed(_)) {
                    // Its end is no reason to delay the next run.
                    memory.stopped_by_plan();
                }
                let known = self.ledger.runs.remove(&member.member);
                let run = RunRecord::observed(known.as_ref(), container);
                changed |= run != known;
                self.ledger.runs.extend(run.map(|run| (member.member, run)));
            }
            if let Phase::Running { since } = memory.phase {
                let first = container.is_some_and(|c| c.first);
                let is_initialized = has_system_id(&self.ledger, member);
                let lasted = first && is_initialized && now.since(since) >= FIRST_START_LASTED;
                changed |= lasted && self.ledger.first_done.insert(member.member);
            }
        }
        let known = |member: &MemberId| {
            plan.members.iter().any(|m| m.member == *member) || seen.iter().any(|c| c.member == *member)
        };
        let volumes = &self.ledger.volumes;
        self.memory.retain(|member, _| known(member) || volumes.contains_key(member));
        // The set of started members would otherwise grow with every job.
        for (member, _) in self.ledger.runs.extract_if(.., |member, _| !known(member)) {
            self.ledger.started.remove(&member);
            changed = true;
        }
        self.ledger.plan = Some(plan);
        // A restored state directory lacks the volumes of containers that were created later.
        for container in seen {
            let is_unknown = !self.ledger.volumes.contains_key(&container.member);
            changed |= is_unknown && self.note_volumes(container.member);
        }
        changed
    }

    /// Ends the stops for disk space that no longer apply. Returns true if the state must be saved.
    fn resume_members(&mut self, plan: &HostPlan, now: Timestamp) -> bool {
        let planned = |id: &MemberId| plan.members.iter().find(|it| it.member == *id);
        let ledger = &mut self.ledger;
        let resumed =
            ledger.disk_stops.extract_if(.., |id, stop| !planned(id).is_some_and(|it| stop.lasts(it, now)));
        resumed.count() + ledger.outgrowing.extract_if(.., |id, _| planned(id).is_none()).count() > 0
    }

    /// Records a successful probe, which can complete the first start. Returns true if the state must be saved.
    pub fn probe_succeeded(&mut self, member: MemberId) -> bool {
        let is_initialized = self.member(member).is_none_or(|plan| has_system_id(&self.ledger, plan));
        is_initialized && self.ledger.started.contains(&member) && self.ledger.first_done.insert(member)
    }

    /// The next steps after [`Self::observe`] with the same list.
    #[must_use]
    pub fn steps(&self, now: Timestamp, seen: &[ContainerStatus], gates: &Gates) -> Vec<Step> {
        let Some(plan) = &self.ledger.plan else { return Vec::new() };
        diff::diff(plan, seen, &self.facts(gates), now)
    }

    /// For `diff` and `report`.
    #[must_use]
    pub const fn facts<'a>(&'a self, gates: &'a Gates) -> Facts<'a> {
        Facts { memory: &self.memory, ledger: &self.ledger, gates, busy: &self.busy }
    }

    /// The member's plan.
    #[must_use]
    pub fn member(&self, member: MemberId) -> Option<&MemberPlan> {
        self.plan().and_then(|plan| plan.members.iter().find(|m| m.member == member))
    }

    /// The ids of the member's user; absent if they come from the image and no container has been created yet.
    #[must_use]
    pub fn user(&self, member: &MemberPlan) -> Option<UserIds> {
        let looked_up = || self.memory.get(&member.member)?.setup.user;
        if member.rendered.options.user.is_some() { looked_up() } else { Some(member.rendered.user) }
    }

    /// The current plan.
    #[must_use]
    pub fn plan(&self) -> Option<&HostPlan> {
        self.ledger.plan.as_deref()
    }

    /// Marks the member as busy before a step. Returns true if the state must be saved *before* the step runs.
    pub fn begin(&mut self, step: &Step) -> bool {
        self.busy.insert(step.member);
        match &step.kind {
            StepKind::Create { .. } => self.note_volumes(step.member),
            StepKind::Start => self.ledger.started.insert(step.member) | self.begin_run(step.member),
            StepKind::Stop { .. } => {
                let untouched = self.member(step.member).is_some_and(|member| member.asked().is_some());
                let memory = self.memory.entry(step.member).or_default();
                memory.stopped_by_plan();
                memory.untouched = untouched;
                false
            }
            StepKind::Attach { .. } | StepKind::Reload { .. } => {
                let memory = self.memory.entry(step.member).or_default();
                (memory.untouched, memory.refused) = (true, None);
                false
            }
            StepKind::Remove
            | StepKind::Renew
            | StepKind::Release { .. }
            | StepKind::Quarantine
            | StepKind::Wait { .. } => false,
        }
    }

    /// Records the outcome of a step. Returns true if the state must be saved.
    pub fn finish(&mut self, now: Timestamp, step: &Step, outcome: Outcome) -> bool {
        self.busy.remove(&step.member);
        let run_changed = match (&step.kind, &outcome) {
            (StepKind::Start, Outcome::Failed(why)) => self.start_refused(step.member, why),
            (StepKind::Create { .. }, Outcome::Failed(why)) => {
                self.count_failure(step.member, why, matches!(why, Refusal::Setup { .. }));
                false
            }
            _ => false,
        };
        let memory = self.memory.entry(step.member).or_default();
        memory.untouched = false;
        if let Outcome::Made(container) = &outcome {
            memory.setup.clone_from(&container.setup);
        }
        match (&step.kind, outcome) {
            (StepKind::Stop { .. }, Outcome::Guarded(guard)) => memory.stop_refused(now, guard),
            (StepKind::Stop { .. }, Outcome::Done) => memory.refused = None,
            (StepKind::Create { .. }, Outcome::Done | Outcome::Made(_)) => memory.created(),
            (StepKind::Start, Outcome::Done) => memory.started(now),
            (StepKind::Create { .. } | StepKind::Start | StepKind::Attach { .. }, Outcome::Failed(why)) => {
                memory.start_failed(now, why);
            }
            (StepKind::Remove, Outcome::Done) => {
                (memory.problem, memory.stays, memory.removals, memory.restarts) = (None, None, 0, 0);
                memory.earlier_log = None;
            }
            (StepKind::Renew, Outcome::Renewed(log)) => memory.earlier_log = Some(log),
            (StepKind::Renew, Outcome::Guarded(_) | Outcome::Failed(_)) => memory.keeps_container = true,
            (StepKind::Remove | StepKind::Quarantine, Outcome::Failed(why)) => {
                memory.removal_failed(now, why);
            }
            (StepKind::Reload { actions }, Outcome::Done) => memory.reloads.retain(|a| !actions.contains(a)),
            (StepKind::Reload { .. }, _) => memory.next_start = now.after(RELOAD_AGAIN),
            (StepKind::Release { anyway }, outcome) => {
                let released = outcome == Outcome::Released(true);
                memory.releases += u32::from(released);
                if let Phase::Crashed(episode) = &mut memory.phase {
                    episode.asked = true;
                    episode.forced |= *anyway;
                    episode.released |= released;
                }
            }
            (StepKind::Quarantine, Outcome::Done) => {
                self.memory.remove(&step.member);
                self.ledger.forget_member(step.member);
                return true;
            }
            // A failed stop shows in the next listing, and is then retried.
            _ => {}
        }
        run_changed
    }

    /// Counts an attempt against the container's definition if that is the known cause, or if Docker rejected it. The latter
    /// does not count for a database, whose recovery would take it for a crash of the server.
    fn count_failure(&mut self, id: MemberId, why: &Refusal, is_definition: bool) {
        let counts = |member: &&MemberPlan| {
            is_definition || matches!(why, Refusal::Engine { .. }) && member.rendered.system_id.is_none()
        };
        if let Some(hash) = self.member(id).filter(counts).map(|it| it.container_hash().to_owned()) {
            self.memory.entry(id).or_default().definition_failed(hash);
        }
    }

    /// Records the start of a member that runs once. Returns true if the state changed.
    fn begin_run(&mut self, id: MemberId) -> bool {
        let Some(member) = self.member(id).filter(|member| member.rendered.options.run_once) else {
            return false;
        };
        self.ledger.runs.insert(id, RunRecord::started(member));
        self.memory.entry(id).or_default().hint = None;
        true
    }

    /// Takes the hint from a failed start, and ends or withdraws its run. Returns true if the state changed.
    fn start_refused(&mut self, id: MemberId, why: &Refusal) -> bool {
        let hint = self.member(id).and_then(|member| {
            let Refusal::Engine { message } = why else { return None };
            let root = self.user(member).is_some_and(|user| user.uid == 0);
            Some((member.container_hash().to_owned(), hints::of_start_error(message, root)?))
        });
        let cause = hint.as_ref().map(|(_, hint)| hint.cause);
        self.count_failure(id, why, hint.is_some());
        self.memory.entry(id).or_default().hint = hint;
        let Some(run) = self.ledger.runs.remove(&id) else { return false };
        self.ledger.runs.extend(run.refused(cause).map(|run| (id, run)));
        true
    }

    /// Prevents all starts until the end of a `kill-host` drill.
    pub fn hold_all(&mut self, until: Timestamp) {
        let members: Vec<MemberId> =
            self.plan().into_iter().flat_map(|plan| &plan.members).map(|member| member.member).collect();
        for member in members {
            self.memory.entry(member).or_default().hold(until);
        }
    }

    /// Replaces the set of reload actions that the member's changed files require.
    pub fn reload_due(&mut self, member: MemberId, actions: BTreeSet<String>) {
        self.memory.entry(member).or_default().reloads = actions;
    }

    /// Records that these volumes contain data. Returns true if the state must be saved.
    pub fn data_seen(&mut self, member: MemberId, volumes: impl IntoIterator<Item = Name>) -> bool {
        let Some(known) = self.ledger.volumes.get_mut(&member) else { return false };
        let before = known.with_data.len();
        known.with_data.extend(volumes);
        known.with_data.len() != before
    }

    /// Records the member's volumes, so that they are quarantined when it leaves. Returns true if the state must be saved.
    pub fn note_volumes(&mut self, member: MemberId) -> bool {
        let Some(plan) = self.member(member) else { return false };
        let slot = plan.slot.clone();
        let made: BTreeSet<Name> = plan.rendered.volumes.iter().map(|volume| volume.name.clone()).collect();
        if made.is_empty() {
            return false;
        }
        let known = self.ledger.volumes.entry(member).or_insert_with(|| KnownVolumes {
            slot,
            made: BTreeSet::new(),
            with_data: BTreeSet::new(),
            system_id: None,
        });
        let before = known.made.len();
        known.made.extend(made);
        known.made.len() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::status::{ContainerPhase, container_name};
    use crate::decide::report::status;
    use crate::decide::restart::{FIRST_DELAY, LONGEST_DELAY};
    use crate::fixtures::{PLATFORM, data_volume, host, member, name, plan, release};
    use crate::state::disk_stops::StopRecord;
    use muster_model::observed::{DiskStop, DiskStopCause};
    use muster_model::plan::{Ask, Class, Probe};

    const M: MemberId = MemberId(1);

    fn gates() -> Gates {
        Gates { images: ["muster/busybox:1.35".to_owned()].into(), ..Gates::default() }
    }

    fn running(of: &MemberPlan) -> ContainerStatus {
        ContainerStatus {
            id: "c".to_owned(),
            name: container_name(&of.slot, of.member),
            member: of.member,
            slot: of.slot.clone(),
            revision: of.revision,
            hash: of.rendered.container_hash(),
            restarts: 0,
            first: of.rendered.first_command.is_some(),
            addresses: of.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
            state: ContainerPhase::Running { since: Timestamp(0) },
            setup: Default::default(),
        }
    }

    fn started(change: fn(&mut MemberPlan)) -> (Host, ContainerStatus) {
        let mut state = Host::default();
        let mut mine = member(1);
        change(&mut mine);
        let seen = running(&mine);
        state.ledger.accept(plan(1, vec![mine]), &host(), PLATFORM).unwrap();
        let start = Step { member: M, container: None, kind: StepKind::Start };
        assert!(state.begin(&start));
        assert!(state.busy.contains(&M));
        state.finish(Timestamp(10), &start, Outcome::Done);
        (state, seen)
    }

    /// The steps until a member runs again after each of these exits, and its restarts.
    fn after_exits(change: fn(&mut MemberPlan), codes: &[i64], renewal: &Outcome) -> (String, u32) {
        let ((mut state, running), mut now, mut kinds) = (started(change), Timestamp(20), Vec::new());
        for code in codes {
            let mut seen =
                vec![ContainerStatus { state: ContainerPhase::Stopped { code: *code }, ..running.clone() }];
            state.observe(now, &seen);
            now = now.after(LONGEST_DELAY);
            loop {
                let step = state.steps(now, &seen, &gates()).remove(0);
                let outcome = if step.kind == StepKind::Renew { renewal.clone() } else { Outcome::Done };
                state.finish(now, &step, outcome.clone());
                kinds.push(match (step.kind, outcome) {
                    (StepKind::Start, _) => break,
                    (StepKind::Renew, Outcome::Renewed(_)) => seen.pop().map_or("", |_| "renew"),
                    (StepKind::Renew, _) => "keep",
                    _ => {
                        seen.push(ContainerStatus { state: ContainerPhase::Created, ..running.clone() });
                        "create"
                    }
                });
            }
            kinds.push("start");
        }
        (kinds.join(" "), state.memory[&M].restarts)
    }

    #[test]
    fn a_writable_container_is_renewed_after_a_power_loss_a_kill_or_a_failed_restart() {
        let writable: fn(&mut MemberPlan) = |member| member.rendered.options.writable_root = true;
        let (renewed, kept) = (Outcome::Renewed(Arc::default()), Outcome::Guarded(String::new()));
        for (change, codes, renewal, steps, restarts) in [
            (writable, &[255][..], &renewed, "renew create start", 1),
            (writable, &[137], &renewed, "renew create start", 1),
            (writable, &[2, 1, 1, 1], &renewed, "start renew create start start renew create start", 4),
            (writable, &[255, 1], &kept, "keep start start", 2),
            (|_| (), &[255, 1], &renewed, "start start", 2),
        ] {
            assert_eq!(after_exits(change, codes, renewal), (steps.to_owned(), restarts), "{codes:?}");
        }
    }

    #[test]
    fn a_crash_is_released_once_and_then_started() {
        let (mut state, _) = started(|m| m.rendered.release = Some(release()));
        state.observe(Timestamp(20), &[]);
        let steps = state.steps(Timestamp(20), &[], &gates());
        assert_eq!(steps[0].kind, StepKind::Release { anyway: false });
        state.begin(&steps[0]);
        assert_eq!(state.steps(Timestamp(21), &[], &gates()), []);
        state.finish(Timestamp(22), &steps[0], Outcome::Released(true));
        assert_eq!(state.memory[&steps[0].member].releases, 1);
        let steps = state.steps(Timestamp(22), &[], &gates());
        assert_eq!(steps[0].kind, StepKind::Create { first: false });
    }

    #[test]
    fn a_stop_for_disk_space_lasts_until_the_plan_or_a_timer_ends_it() {
        let next = |cause, seconds: u64, change: fn(&mut MemberPlan)| {
            let (mut state, seen) = started(|m| m.disk_limit = Some(100));
            let seen = [ContainerStatus { state: ContainerPhase::Stopped { code: 137 }, ..seen }];
            let mut mine = state.member(M).unwrap().clone();
            let stop = DiskStop { member: M, cause, at: Timestamp(20), bytes: 1, rate: 1 };
            state.ledger.disk_stops.insert(M, StopRecord::new(stop, &state.member(M).unwrap().clone()));
            state.observe(Timestamp(20), &seen);
            assert_eq!((state.memory[&M].crashes, state.memory[&M].unexamined), (0, false));
            // As after a reboot.
            let ledger = serde_json::from_value(serde_json::to_value(&state.ledger).unwrap()).unwrap();
            let (mut state, now) = (Host { ledger, ..Host::default() }, Timestamp(20 + seconds * 1_000));
            change(&mut mine);
            state.ledger.accept(plan(2, vec![mine]), &host(), PLATFORM).unwrap();
            state.observe(now, &seen);
            state.steps(now, &seen, &Gates { disk_full: true, ..gates() }).remove(0).kind
        };
        let (space, stays) = (DiskStopCause::Space, StepKind::Wait { why: Refusal::DiskFull });
        assert_eq!(next(space, 9_000, |_| ()), stays);
        assert_eq!(next(space, 1, |m| m.restarts += 1), StepKind::Remove);
        assert_eq!(next(space, 1, |m| m.rendered.command.clear()), StepKind::Remove);
        assert_eq!(next(space, 1, |m| m.disk_limit = None), stays);
        assert_eq!(next(DiskStopCause::Limit, 1, |m| m.disk_limit = Some(50)), stays);
        assert_eq!(next(DiskStopCause::Limit, 1, |m| m.disk_limit = Some(200)), StepKind::Start);
        assert_eq!(next(space, 59, |m| m.class = Some(Class::Background)), stays);
        assert_eq!(next(space, 60, |m| m.class = Some(Class::Background)), StepKind::Start);
    }

    #[test]
    fn a_new_definition_does_not_wait_for_the_back_off() {
        let (mut state, seen) = started(|_| ());
        state.memory.get_mut(&M).unwrap().crashes = 6;
        let mut next = |hash: &str| {
            let seen =
                [ContainerStatus { hash: hash.to_owned(), state: ContainerPhase::Created, ..seen.clone() }];
            state.observe(Timestamp(20), &seen);
            state.steps(Timestamp(20), &seen, &gates()).remove(0).kind
        };
        assert!(matches!(next(&seen.hash), StepKind::Wait { why: Refusal::BackingOff { .. } }));
        assert_eq!(next("earlier"), StepKind::Remove);
    }

    #[test]
    fn a_guards_refusal_lasts_while_the_stop_is_planned() {
        let (mut state, seen) = started(|m| m.guard = Some(release().guard));
        let refused = |state: &Host| {
            let (gates, seen) = (gates(), std::slice::from_ref(&seen));
            let plan = state.plan().unwrap();
            status(plan, Some(seen), &state.facts(&gates), &[], &|_| Vec::new()).remove(0).refused
        };
        let stop = Step { member: M, container: None, kind: StepKind::Stop { why: "a restart" } };
        state.begin(&stop);
        assert_eq!(refused(&state), None);
        state.finish(Timestamp(20), &stop, Outcome::Guarded("others serve".to_owned()));
        state.begin(&stop);
        assert_eq!(refused(&state).as_deref(), Some("others serve"));
        state.finish(Timestamp(30), &stop, Outcome::Guarded("others serve".to_owned()));
        state.begin(&Step {
            member: M,
            container: None,
            kind: StepKind::Reload { actions: BTreeSet::new() },
        });
        assert_eq!(refused(&state), None);
    }

    #[test]
    fn only_the_action_that_failed_is_carried_out_again() {
        let (mut state, seen) = started(|_| {});
        let reload = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let next = |state: &Host, at| state.steps(Timestamp(at), std::slice::from_ref(&seen), &gates());
        state.reload_due(M, reload(&["converge", "reload"]));
        let both = next(&state, 20).remove(0);
        assert_eq!(both.kind, StepKind::Reload { actions: reload(&["converge", "reload"]) });
        state.begin(&both);
        state.finish(Timestamp(30), &both, Outcome::Unknown);
        state.reload_due(M, reload(&["converge"]));
        assert_eq!(next(&state, 2_029), []);
        assert_eq!(next(&state, 2_030)[0].kind, StepKind::Reload { actions: reload(&["converge"]) });
    }

    #[test]
    fn a_first_start_completes_after_running_long_enough() {
        let (mut state, seen) = started(|m| m.rendered.first_command = Some(vec!["form".to_owned()]));
        assert!(!state.observe(Timestamp(11), std::slice::from_ref(&seen)));
        assert!(state.observe(Timestamp(10_010), std::slice::from_ref(&seen)));
        assert!(!state.probe_succeeded(M));
        assert!(state.ledger.first_done.contains(&M));
    }

    #[test]
    fn a_first_start_completes_only_once_the_system_id_is_known() {
        let (mut state, seen) = started(|m| {
            m.rendered.first_command = Some(vec!["form".to_owned()]);
            m.rendered.system_id = Some(Probe { timeout_ms: 1_000, ask: Ask::Tcp { port: 1 } });
        });
        state.observe(Timestamp(11), std::slice::from_ref(&seen));
        assert!(!state.probe_succeeded(M), "it answers already, and makes its data still");
        assert!(!state.observe(Timestamp(10_010), std::slice::from_ref(&seen)));
        let (made, with_data) = (BTreeSet::new(), BTreeSet::new());
        let known =
            KnownVolumes { slot: seen.slot.clone(), made, with_data, system_id: Some("7301".to_owned()) };
        state.ledger.volumes.insert(M, known);
        assert!(state.probe_succeeded(M) && state.ledger.first_done.contains(&M));
    }

    /// Otherwise its system id is never recorded, and its directory remains after the member's removal.
    #[test]
    fn volumes_of_an_unrecorded_container_are_recorded() {
        let (mut state, seen) = started(|m| m.rendered.volumes.push(data_volume()));
        assert!(state.ledger.volumes.is_empty());
        assert!(state.observe(Timestamp(20), std::slice::from_ref(&seen)));
        assert_eq!(state.ledger.volumes[&M].made, BTreeSet::from([name("data")]));
        assert!(!state.observe(Timestamp(21), std::slice::from_ref(&seen)), "once is enough");
        state.ledger.accept(plan(2, vec![]), &host(), PLATFORM).unwrap();
        state.observe(Timestamp(30), &[]);
        assert_eq!(state.steps(Timestamp(30), &[], &gates())[0].kind, StepKind::Quarantine);
    }

    #[test]
    fn a_start_that_fails_is_tried_again_later_with_a_new_container() {
        let (mut state, seen) = started(|_| {});
        let stopped = [ContainerStatus { state: ContainerPhase::Stopped { code: 1 }, ..seen }];
        state.observe(Timestamp(20), &stopped);
        let step = state.steps(Timestamp(20), &stopped, &gates()).remove(0);
        assert_eq!(step.kind, StepKind::Start);
        state.begin(&step);
        let why = Refusal::Engine { message: "no".to_owned() };
        state.finish(Timestamp(20), &step, Outcome::Failed(why.clone()));
        let step = state.steps(Timestamp(21), &stopped, &gates()).remove(0);
        assert_eq!(step.kind, StepKind::Wait { why });
        let later = Timestamp(20_000);
        assert_eq!(state.steps(later, &stopped, &gates()).remove(0).kind, StepKind::Remove);
    }

    #[test]
    fn failed_attempts_count_as_restarts_only_if_the_definition_is_at_fault() {
        let engine = |message: &str| Refusal::Engine { message: message.to_owned() };
        let create = StepKind::Create { first: false };
        for (kind, why, restarts) in [
            (StepKind::Start, engine(r#"exec: "/app": no such file or directory"#), 3),
            (create.clone(), Refusal::Setup { problem: "no such user".to_owned() }, 3),
            (StepKind::Start, engine("cannot mount a volume over a file"), 3),
            (create.clone(), engine("no command specified"), 3),
            (create, Refusal::DiskFull, 0),
        ] {
            let (mut state, _) = started(|_| {});
            state.memory.entry(M).or_default().restarts = 7;
            let remove = Step { member: M, container: None, kind: StepKind::Remove };
            state.finish(Timestamp(10), &remove, Outcome::Done);
            let step = Step { member: M, container: None, kind };
            for _ in 0..4 {
                state.finish(Timestamp(20), &step, Outcome::Failed(why.clone()));
            }
            let reported = |state: &Host| {
                status(state.plan().unwrap(), Some(&[]), &state.facts(&gates()), &[], &|_| Vec::new())[0]
                    .restarts
            };
            assert_eq!(reported(&state), restarts, "{why:?}");

            let mut corrected = member(1);
            corrected.rendered.image = "muster/busybox:1.36".to_owned();
            state.ledger.accept(plan(2, vec![corrected]), &host(), PLATFORM).unwrap();
            assert_eq!(reported(&state), 0, "{why:?}");
        }
    }

    #[test]
    fn a_failed_removal_is_retried_after_a_delay() {
        let (mut state, seen) = started(|_| {});
        state.ledger.accept(plan(2, vec![]), &host(), PLATFORM).unwrap();
        let volumes = KnownVolumes {
            slot: seen.slot.clone(),
            made: BTreeSet::new(),
            with_data: BTreeSet::new(),
            system_id: None,
        };
        state.ledger.volumes.insert(M, volumes);
        let stopped = [ContainerStatus { state: ContainerPhase::Stopped { code: 0 }, ..seen }];
        for (kind, seen) in [(StepKind::Remove, &stopped[..]), (StepKind::Quarantine, &[])] {
            state.observe(Timestamp(20), seen);
            let step = state.steps(Timestamp(20), seen, &gates()).remove(0);
            assert_eq!(step.kind, kind);
            state.begin(&step);
            let busy = Refusal::Engine { message: "device or resource busy".to_owned() };
            state.finish(Timestamp(20), &step, Outcome::Failed(busy));
            state.observe(Timestamp(21), seen);
            assert_eq!(state.steps(Timestamp(21), seen, &gates()), []);
            assert_eq!(state.steps(Timestamp(20).after(FIRST_DELAY), seen, &gates()), [step]);
            state.memory.clear();
        }
    }
}
