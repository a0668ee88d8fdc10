//! Runs a drill: writers, warm-up, fault, observation, verification; the writers are removed whatever happens.

use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::{HOST_FAULT_DELAY, TaskKind};
use muster_model::reason::{Reason, join};
use muster_model::spec::ServiceSpec;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;

use super::reason::drill as reason;
use super::reason::step::cancelled;
use super::step::Turn;
use crate::facts::drill::writer::{self, Load};
use crate::facts::drill::{Aim, aim, fits, hosts, refusal};
use crate::facts::{kind_of, service_facts};
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::model::drill::{
    DrillProgress, DrillSpec, DrillStep, Fault, Injector, OtherService, WRITES_PER_SECOND_MIN,
};
use crate::reconcile::operations::drill_report::report;
use crate::state::command::{Act, Advance, TaskDraft};
use crate::state::{Host, Outcome, Service, Step, TaskRow};

/// Most services that a host drill measures besides its own.
const OTHERS_MAX: usize = 8;
/// Time after the warm-up for the other services' writers to become steady.
const OTHERS_SPAN: Millis = Millis::seconds(30);
/// Time for the leader to record the coordinators.
const GROUP_SPAN: Millis = Millis::seconds(30);
/// Time for the writer to be placed and to write steadily.
const WRITER_SPAN: Millis = Millis::seconds(180);
/// Time for an agent to inject the fault.
const FAULT_SPAN: Millis = Millis::seconds(30);
/// Time for the fault to be injected externally.
const OUTSIDE_SPAN: Millis = Millis::seconds(600);
/// Time to verify the writes. A restarted S3 server can deny for a long time that an object exists, so reads are
/// retried.
const VERIFY_SPAN: Millis = Millis::seconds(540);
/// Time for the writers to be removed.
const CLEAN_UP_SPAN: Millis = Millis::seconds(60);

/// The next step of a drill.
pub fn drill(
    turn: &Turn<'_>,
    spec: &DrillSpec,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
) -> Option<Advance> {
    let progress = turn.operation.drill.as_deref().cloned().unwrap_or_default();
    let step = match turn.operation.step {
        Step::Drill(step) => step,
        // It was cancelled in the middle of a procedure.
        _ => DrillStep::Observe,
    };
    if turn.operation.cancel && step != DrillStep::CleanUp {
        return Some(clean_up(turn, progress, Some(cancelled())));
    }
    let drill = Drill { turn, spec, facts, kind, progress };
    match step {
        DrillStep::Writer if drill.progress.writer.is_none() => drill.place_writers(),
        DrillStep::Writer => drill.await_writer(),
        DrillStep::WarmUp => drill.warm_up(),
        DrillStep::Fault => drill.await_fault(),
        DrillStep::AwaitFault => drill.await_outside(),
        DrillStep::Observe => drill.observe(),
        DrillStep::Verify => drill.verify(),
        DrillStep::CleanUp => drill.finish(),
    }
}

/// The writers of this drill that still exist.
fn writers<'a>(turn: &Turn<'a>) -> impl Iterator<Item = (&'a Name, &'a Service)> + use<'a> {
    let id = turn.id;
    turn.state.services.iter().filter(move |(_, row)| row.internal == Some(id))
}

fn remove(next: Advance, writer: &Name) -> Advance {
    next.with_acts(writer, vec![Act::MarkRemoved { destroy: true }])
}

/// Removes the writers, and remembers why if the drill failed.
fn clean_up(turn: &Turn<'_>, progress: DrillProgress, failure: Option<Reason>) -> Advance {
    let status = failure.clone().unwrap_or_else(reason::removing_writer);
    let progress = DrillProgress { failure: progress.failure.clone().or(failure), ..progress };
    let next = turn.to(Step::Drill(DrillStep::CleanUp), Some(CLEAN_UP_SPAN), status);
    let next = Advance { drill: Some(Box::new(progress)), ..next };
    writers(turn).filter(|(_, row)| row.removing.is_none()).map(|(name, _)| name).fold(next, remove)
}

/// A writer's result, or why there is none; absent while it verifies.
fn summary(row: &TaskRow) -> Option<Result<serde_json::Value, Reason>> {
    Some(match &row.answer.as_ref()?.1 {
        TaskOutcome::Done { answer } => serde_json::from_str(answer).map_err(|_| reason::result_unreadable()),
        TaskOutcome::Refused { why } | TaskOutcome::Failed { why } => Err(reason::verification_failed(why)),
        TaskOutcome::Interrupted => Err(reason::verification_interrupted()),
    })
}

struct Drill<'a> {
    turn: &'a Turn<'a>,
    spec: &'a DrillSpec,
    facts: &'a ServiceFacts<'a>,
    kind: &'a dyn Kind,
    progress: DrillProgress,
}

impl Drill<'_> {
    fn to(&self, step: DrillStep, span: Millis, status: Reason, progress: DrillProgress) -> Advance {
        let next = self.turn.to(Step::Drill(step), Some(span), status);
        Advance { drill: Some(Box::new(progress)), ..next }
    }

    fn fail(&self, why: Reason) -> Advance {
        clean_up(self.turn, self.progress.clone(), Some(why))
    }

    fn is_late(&self) -> bool {
        self.turn.operation.deadline.is_some_and(|deadline| self.turn.now >= deadline)
    }

    fn step_took(&self) -> Millis {
        self.turn.now.since(self.turn.operation.step_since)
    }

    fn tasks(&self) -> impl Iterator<Item = &TaskRow> {
        self.turn.state.tasks.values().filter(|row| row.operation == Some(self.turn.id))
    }

    /// Waits in this step. A timeout fails the drill instead of pausing it, so that cleanup always runs.
    fn wait(&self, why: &Reason) -> Option<Advance> {
        if self.is_late() {
            return Some(self.fail(reason::timed_out(why)));
        }
        self.show(why)
    }

    /// Changes the status, unless it says this already.
    fn show(&self, status: &Reason) -> Option<Advance> {
        let changed = !self.turn.operation.status.is_same(status);
        changed.then(|| Advance { status: status.clone(), ..self.turn.same() })
    }

    fn place_writers(&self) -> Option<Advance> {
        let Turn { state, now, .. } = *self.turn;
        let refuse = |why: &Reason| Some(self.turn.end(Outcome::Failed, reason::refused(why)));
        if let Some(why) = refusal(state, self.spec, now) {
            return refuse(&why);
        }
        if self.lacks_group() {
            let why = reason::awaiting_coordinators();
            return if self.step_took() < GROUP_SPAN {
                self.show(&why)
            } else {
                refuse(&reason::timed_out(&why))
            };
        }
        aim(state, self.spec, now)
            .and_then(|aim| self.create_writers(&aim))
            .map_or_else(|why| refuse(&why), Some)
    }

    /// The coordinators' quorum cannot be checked yet.
    fn lacks_group(&self) -> bool {
        self.spec.fault.hits_coordinators() && self.turn.state.raft_group.is_empty()
    }

    fn create_writers(&self, aim: &Aim) -> Result<Advance, Reason> {
        let (state, places) = (self.turn.state, self.writer_hosts(&aim.host));
        if places.is_empty() {
            return Err(reason::no_writer_host());
        }
        let named = |suffix: &str| {
            Name::new(format!("drill-{}{suffix}", self.turn.id)).map_err(|_| reason::writer_name_invalid())
        };
        let mut created = vec![(named("")?, writer::spec(state, Load::of(self.spec), &aim.host, &places)?)];
        let mut progress = DrillProgress {
            writer: Some(named("")?),
            target: aim.member,
            target_host: Some(aim.host.clone()),
            ..DrillProgress::default()
        };
        // Only `drill-N` is reserved, so an operator's service may have one of these names.
        let numbered =
            (1..=state.services.len() + OTHERS_MAX).filter_map(|number| named(&format!("-{number}")).ok());
        let mut free = numbered.filter(|name| !state.services.contains_key(name));
        let measures_others = self.spec.fault.hits_neighbours() && state.pins_images();
        let affected = if measures_others { hosts::affected(state, &aim.host) } else { Vec::new() };
        for service in affected.into_iter().filter(|service| *service != self.facts.name) {
            let load = Load { service, path: None, rate: WRITES_PER_SECOND_MIN, background: None };
            let spec = match progress.others.len() < OTHERS_MAX {
                true => writer::spec(state, load, &aim.host, &places),
                false => Err(reason::too_many_services(OTHERS_MAX)),
            };
            match spec {
                Ok(spec) => {
                    let writer = free.next().ok_or_else(reason::writer_name_invalid)?;
                    progress
                        .others
                        .insert(service.clone(), OtherService { writer: writer.clone(), summary: None });
                    created.push((writer, spec));
                }
                Err(why) => drop(progress.unmeasured.insert(service.clone(), why)),
            }
        }
        let next = self.to(DrillStep::Writer, WRITER_SPAN, reason::placing_writer(&aim.title), progress);
        let create = |next: Advance, (name, spec): (Name, ServiceSpec)| {
            let act = Act::Create { spec: Arc::new(spec), parent: None, internal: Some(self.turn.id) };
            next.with_acts(&name, vec![act])
        };
        Ok(created.into_iter().fold(next, create))
    }

    /// The hosts that may run a writer: all but the target's, unless the fault hits every member. A coordinator drill
    /// uses only the target host, because a task is addressed to a member and that host may have no other.
    fn writer_hosts(&self, target: &HostId) -> Vec<Name> {
        let fits = |id: &HostId, host: &Host| match self.spec.fault {
            _ if !host.is_up() => false,
            Fault::FullOutage => true,
            Fault::KillCoordinator => id == target,
            _ => id != target,
        };
        let hosts = self.turn.state.hosts.iter().filter(|(id, host)| fits(id, host));
        hosts.map(|(_, host)| host.name.clone()).collect()
    }

    /// The member of a writer, once it is placed.
    fn member_of(&self, writer: &Name) -> Option<MemberFacts> {
        service_facts(self.turn.state, writer, self.turn.now)?.members.into_iter().next()
    }

    fn main_writer(&self) -> Option<MemberFacts> {
        self.member_of(self.progress.writer.as_ref()?)
    }

    /// Why a writer does not write steadily.
    fn unsteady(&self, writer: &Name) -> Option<Reason> {
        let Some(member) = self.member_of(writer) else { return Some(reason::awaiting_placement()) };
        match member.seen {
            Some(seen) if seen.running && seen.ready => None,
            Some(seen) if !seen.detail.is_empty() => {
                Some(reason::writer_not_ready(&member.host_name, &seen.detail))
            }
            _ => Some(reason::awaiting_writer(&member.host_name)),
        }
    }

    fn is_steady(&self) -> bool {
        self.progress.writer.as_ref().is_some_and(|writer| self.unsteady(writer).is_none())
    }

    fn await_writer(&self) -> Option<Advance> {
        if let Some(why) = self.unsteady(self.progress.writer.as_ref()?) {
            return self.wait(&why);
        }
        let span = Millis(self.spec.warmup.0.0 + WRITER_SPAN.0);
        Some(self.to(DrillStep::WarmUp, span, reason::warming_up(), self.progress.clone()))
    }

    /// Waits for the warm-up, repeats the safety checks, and injects the fault.
    fn warm_up(&self) -> Option<Advance> {
        if self.step_took() < self.spec.warmup.0 {
            return None;
        }
        if !self.is_steady() {
            return self.wait(&reason::awaiting_steady_writes());
        }
        if self.lacks_group() {
            return self.wait(&reason::awaiting_coordinators());
        }
        let mut others = self.progress.others.iter();
        if let Some((service, why)) =
            others.find_map(|(name, other)| Some((name, self.unsteady(&other.writer)?)))
        {
            return self.await_other(service, why);
        }
        let injected = match refusal(self.turn.state, self.spec, self.turn.now) {
            Some(why) => Err(why),
            None => self.inject(),
        };
        Some(injected.unwrap_or_else(|why| self.fail(reason::refused(&why))))
    }

    /// Another service's writer that does not become steady is removed: the drill is not about that service.
    fn await_other(&self, service: &Name, why: Reason) -> Option<Advance> {
        if self.step_took().0 < self.spec.warmup.0.0 + OTHERS_SPAN.0 {
            return self.show(&reason::about_other(service, &why));
        }
        let mut progress = self.progress.clone();
        let other = progress.others.remove(service)?;
        let note = Some(reason::not_measured(service, &why));
        progress.unmeasured.insert(service.clone(), why);
        let next = Advance { drill: Some(Box::new(progress)), note, ..self.turn.same() };
        Some(if self.turn.state.services.contains_key(&other.writer) {
            remove(next, &other.writer)
        } else {
            next
        })
    }

    /// The member whose agent injects the fault, if the target is still the one that the writers were placed for.
    fn injector(&self) -> Option<MemberFacts> {
        if matches!(self.spec.fault, Fault::KillCoordinator | Fault::KillGatewayHost) {
            let aim = aim(self.turn.state, self.spec, self.turn.now).ok()?;
            let same = Some(&aim.host) == self.progress.target_host.as_ref();
            let Some(member) = aim.member else { return self.main_writer().filter(|_| same) };
            let gateway = &self.turn.state.members.get(&member)?.slot.service;
            let members = service_facts(self.turn.state, gateway, self.turn.now)?.members;
            return members.into_iter().find(|one| same && one.member == member);
        }
        let target = self.facts.members.iter().find(|member| Some(member.member) == self.progress.target);
        target.filter(|target| fits(self.facts, self.kind, target, self.spec.target)).cloned()
    }

    fn inject(&self) -> Result<Advance, Reason> {
        let (state, fault, for_ms) = (self.turn.state, self.spec.fault, self.spec.hold.0.0);
        let target = self.injector().ok_or_else(reason::target_moved)?;
        let progress = DrillProgress {
            releases: target.seen.as_ref().map(|seen| seen.releases),
            daemon_before: hosts::daemon_run(state, &target.host, fault),
            ..self.progress.clone()
        };
        let (service, host) = (self.facts.name, &target.host_name);
        if self.spec.by == Injector::Outside {
            let status = reason::awaiting_fault(host, self.turn.id);
            return Ok(self.to(DrillStep::AwaitFault, OUTSIDE_SPAN, status, progress));
        }
        let status = match fault {
            Fault::KillContainer => reason::killing_container(service, target.slot),
            Fault::FullOutage => reason::killing_service(service),
            Fault::Freeze => reason::freezing(service, target.slot),
            Fault::KillHost | Fault::KillGatewayHost => reason::killing_host(host),
            Fault::Partition => reason::partitioning(host),
            Fault::PartitionOneWay => reason::partitioning_one_way(host),
            Fault::HangProcess => reason::hanging(service, target.slot),
            Fault::SlowDisk => reason::stalling_disk(host),
            Fault::LossyNetwork => reason::dropping_packets(host),
            Fault::StopDocker => reason::stopping_docker(host),
            Fault::StopAgent => reason::stopping_agent(host),
            Fault::KillCoordinator => reason::killing_coordinator(host),
        };
        let (what, span) = match hosts::agent_fault(state, &target.host, fault)? {
            // If the fault takes effect before the task's result is sent, the result arrives only after the fault ends.
            Some(fault) => (TaskKind::HostFault { fault, for_ms }, Millis(FAULT_SPAN.0 + for_ms)),
            None if fault.kills_host() => (TaskKind::KillHost { for_ms }, FAULT_SPAN),
            None if fault == Fault::Freeze => (TaskKind::Freeze { for_ms }, FAULT_SPAN),
            None => (TaskKind::Kill { hold_ms: for_ms }, FAULT_SPAN),
        };
        let task = |member| TaskDraft { member, guard: None, what: what.clone(), timeout_ms: FAULT_SPAN.0 };
        let members = self.facts.members.iter().map(|member| member.member);
        let others = members.filter(|member| fault == Fault::FullOutage && *member != target.member);
        let next = self.to(DrillStep::Fault, span, status, progress).with_task(task(target.member));
        Ok(Advance { more_tasks: others.map(task).collect(), ..next })
    }

    /// Waits for all tasks that inject the fault.
    fn await_fault(&self) -> Option<Advance> {
        let mut done_at = Some(self.turn.operation.step_since);
        for row in self.tasks() {
            match &row.answer {
                Some((at, TaskOutcome::Done { .. })) => {
                    let delayed = matches!(row.task.what, TaskKind::HostFault { .. });
                    let delay = if delayed { HOST_FAULT_DELAY } else { Millis(0) };
                    done_at = done_at.map(|last| last.max(*at).after(delay));
                }
                Some((_, TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
                    return Some(self.fail(reason::fault_failed(why)));
                }
                Some((_, TaskOutcome::Interrupted)) => {
                    return Some(self.fail(reason::fault_interrupted()));
                }
                None => done_at = None,
            }
        }
        match done_at {
            Some(at) => Some(self.fault_done(at)),
            None => self.wait(&reason::awaiting_agents()),
        }
    }

    fn await_outside(&self) -> Option<Advance> {
        match self.progress.fault_said {
            Some(at) => Some(self.fault_done(at)),
            None => self.wait(&self.turn.operation.status),
        }
    }

    fn fault_done(&self, at: Timestamp) -> Advance {
        let progress = DrillProgress { fault_at: Some(at), ..self.progress.clone() };
        self.to(DrillStep::Observe, self.spec.observe.0, reason::observing(), progress)
    }

    /// Why the platform has not recovered from the fault yet.
    fn unrecovered(&self) -> Option<Reason> {
        let state = self.turn.state;
        let problem = |kind: &dyn Kind, facts: &ServiceFacts<'_>| {
            let health = kind.health(facts);
            let is_deferred = |cause| kind.drillable().is_some_and(|kind| kind.is_repaired_afterwards(cause));
            let unhealthy = health.word != HealthWord::Healthy
                && !matches!(&health.reasons[..], [only] if is_deferred(only));
            let why = unhealthy.then(|| reason::unhealthy(health.word, &join(&health.reasons)));
            why.or_else(|| hosts::fenced(state, facts.name))
        };
        let other = |(name, other): (&Name, &OtherService)| {
            let (kind, facts) =
                (kind_of(state.services.get(name)?)?, service_facts(state, name, self.turn.now)?);
            let why = problem(kind, &facts).or_else(|| self.unsteady(&other.writer))?;
            Some(reason::about_other(name, &why))
        };
        let host = self.progress.target_host.as_ref().filter(|_| self.spec.fault.needs_format_3());
        let away = host.filter(|host| !hosts::is_back(state, host));
        problem(self.kind, self.facts)
            .or_else(|| away.map(|host| reason::awaiting_host(&state.host_name(host))))
            .or_else(|| self.progress.others.iter().find_map(other))
            .or_else(|| (!self.is_steady()).then(reason::too_early))
    }

    fn observe(&self) -> Option<Advance> {
        let host = self.progress.target_host.as_ref();
        let daemon = host.and_then(|host| hosts::daemon_run(self.turn.state, host, self.spec.fault));
        if self.progress.daemon_before.is_some() && daemon.is_some() && daemon != self.progress.daemon_before
        {
            let progress = DrillProgress { daemon_before: None, ..self.progress.clone() };
            return Some(Advance { drill: Some(Box::new(progress)), ..self.turn.same() });
        }
        let fault_at = self.progress.fault_at.unwrap_or(self.turn.operation.step_since);
        let since = self.turn.now.since(fault_at);
        let unnoticed = self.progress.daemon_before.is_some();
        let early = unnoticed || since < crate::facts::drill::counts_after(self.spec, self.turn.state);
        let waits = self.unrecovered().or_else(|| early.then(reason::too_early));
        if let Some(status) = waits.as_ref().filter(|_| since < self.spec.observe.0) {
            return self.show(status);
        }
        if unnoticed {
            return Some(self.fail(reason::fault_without_effect()));
        }
        let healthy = waits.is_none();
        let progress =
            DrillProgress { healthy_at: healthy.then_some(self.turn.now), ..self.progress.clone() };
        let status = if healthy { reason::verifying() } else { reason::verifying_unhealthy() };
        let Some(main) = self.main_writer() else { return Some(self.fail(reason::writer_gone())) };
        let task = |writer: MemberFacts| {
            let what = TaskKind::Action { name: "verify".to_owned() };
            TaskDraft { member: writer.member, guard: None, what, timeout_ms: VERIFY_SPAN.0 / 2 }
        };
        let others = self.progress.others.values().filter_map(|other| self.member_of(&other.writer));
        let next = self.to(DrillStep::Verify, VERIFY_SPAN, status, progress).with_task(task(main));
        Some(Advance { more_tasks: others.map(task).collect(), ..next })
    }

    fn summary_of(&self, writer: &Name) -> Option<Result<serde_json::Value, Reason>> {
        let is_its =
            |id: &MemberId| self.turn.state.members.get(id).is_some_and(|member| member.is_of(writer));
        summary(self.tasks().find(|row| is_its(&row.task.member))?)
    }

    /// Collects the writers' results. Only the main writer can fail this step; another service without a result misses
    /// the thresholds.
    fn verify(&self) -> Option<Advance> {
        let summary = match self.progress.writer.as_ref().and_then(|writer| self.summary_of(writer)) {
            Some(Ok(summary)) => summary,
            Some(Err(why)) => return Some(self.fail(why)),
            None => return self.wait(&reason::awaiting_verification()),
        };
        if self.tasks().any(|row| row.answer.is_none()) && !self.is_late() {
            return self.show(&reason::awaiting_verification());
        }
        let mut progress = DrillProgress { summary: Some(summary), ..self.progress.clone() };
        for other in progress.others.values_mut() {
            other.summary = self.summary_of(&other.writer).and_then(Result::ok);
            // Reports show no latency for these, and the progress is stored in Raft.
            other.summary.as_mut().and_then(|summary| summary.as_object_mut()?.remove("latency"));
        }
        Some(clean_up(self.turn, progress, None))
    }

    /// Ends once the writers are gone, or cannot be waited for: `expand` and `retire` continue their removal.
    fn finish(&self) -> Option<Advance> {
        if writers(self.turn).next().is_some() && !self.is_late() {
            return None;
        }
        let (report, passed) = report(self.turn.state, self.turn.operation, self.spec, &self.progress);
        let outcome = match (&self.progress.failure, passed) {
            (_, _) if self.turn.operation.cancel => Outcome::Cancelled,
            (None, true) => Outcome::Done,
            (None, false) | (Some(_), _) => Outcome::Failed,
        };
        let status = match &self.progress.failure {
            Some(why) => why.clone(),
            None if passed => reason::passed(),
            None => reason::threshold_missed(),
        };
        Some(Advance { result: Some(report), ..self.turn.end(outcome, status) })
    }
}
