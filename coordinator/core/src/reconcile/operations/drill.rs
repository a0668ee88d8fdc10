//! Runs a drill: writer, warm-up, fault, observation, verification; the writer is removed whatever happens.

use std::sync::Arc;

use muster_model::ids::{HostId, Name};
use muster_model::observed::TaskOutcome;
use muster_model::plan::TaskKind;
use muster_model::reason::Reason;
use muster_model::spec::ServiceSpec;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;
use serde_json::json;

use super::reason::drill as reason;
use super::reason::step::cancelled;
use super::step::Turn;
use crate::facts::drill::{fits, refusal, target_of};
use crate::facts::service_facts;
use crate::kind::parts::title;
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::model::drill::{DrillProgress, DrillSpec, DrillStep, Fault, Hand};
use crate::reconcile::operations::drill_report::report;
use crate::state::command::{Act, Advance, TaskDraft};
use crate::state::{Host, Outcome, Step};

/// Time for the writer to be placed and to write steadily.
const WRITER_SPAN: Millis = Millis::seconds(180);
/// Time for an agent to do the fault.
const FAULT_SPAN: Millis = Millis::seconds(30);
/// Time for somebody outside to do the fault.
const OUTSIDE_SPAN: Millis = Millis::seconds(600);
/// Time for the writer to compare: a started server of S3 may deny for long what it has, and is asked again.
const VERIFY_SPAN: Millis = Millis::seconds(540);
/// Time for the writer to go.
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
        DrillStep::Writer if drill.progress.writer.is_none() => Some(drill.place_writer()),
        DrillStep::Writer => drill.await_writer(),
        DrillStep::WarmUp => drill.warm_up(),
        DrillStep::Fault => drill.await_fault(),
        DrillStep::AwaitFault => drill.await_outside(),
        DrillStep::Observe => drill.observe(),
        DrillStep::Verify => drill.verify(),
        DrillStep::CleanUp => drill.finish(),
    }
}

/// Gives the writer back, and remembers why if the drill failed.
fn clean_up(turn: &Turn<'_>, progress: DrillProgress, failure: Option<Reason>) -> Advance {
    let status = failure.clone().unwrap_or_else(reason::removing_writer);
    let progress = DrillProgress { failure: progress.failure.clone().or(failure), ..progress };
    let writer = progress.writer.clone();
    let next = turn.to(Step::Drill(DrillStep::CleanUp), Some(CLEAN_UP_SPAN), status);
    let next = Advance { drill: Some(Box::new(progress)), ..next };
    match writer.filter(|name| turn.state.services.contains_key(name)) {
        Some(name) => next.with_acts(&name, vec![Act::MarkRemoved { destroy: true }]),
        None => next,
    }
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

    /// Waits in this step; a passed deadline ends the drill instead of asking an operator: it is always undone.
    fn wait(&self, why: &Reason) -> Option<Advance> {
        let late = self.turn.operation.deadline.is_some_and(|deadline| self.turn.now >= deadline);
        if late {
            return Some(self.fail(reason::timed_out(why)));
        }
        self.show(why)
    }

    /// Changes the status, unless it says this already.
    fn show(&self, status: &Reason) -> Option<Advance> {
        let changed = !self.turn.operation.status.is_same(status);
        changed.then(|| Advance { status: status.clone(), ..self.turn.same() })
    }

    fn place_writer(&self) -> Advance {
        if let Some(why) = refusal(self.turn.state, self.spec, self.turn.now) {
            return self.turn.end(Outcome::Failed, reason::refused(&why));
        }
        let Some(target) = target_of(self.facts, self.kind, self.spec.target) else {
            return self.turn.end(Outcome::Failed, reason::refused(&reason::target_missing()));
        };
        let Ok(writer) = Name::new(format!("drill-{}", self.turn.id)) else {
            return self.turn.end(Outcome::Failed, reason::writer_name_invalid());
        };
        let Some(service) = self.writer_spec(target) else {
            return self.turn.end(Outcome::Failed, reason::refused(&reason::no_writer_host()));
        };
        let create = Act::Create { spec: Arc::new(service), parent: None, internal: Some(self.turn.id) };
        let progress = DrillProgress {
            writer: Some(writer.clone()),
            target: Some(target.member),
            target_host: Some(target.host.clone()),
            ..DrillProgress::default()
        };
        let status = reason::placing_writer(&title(self.facts, target));
        self.to(DrillStep::Writer, WRITER_SPAN, status, progress).with_acts(&writer, vec![create])
    }

    /// The writer goes to any host but the target's; when all members are hit and no host, to any.
    fn writer_spec(&self, target: &MemberFacts) -> Option<ServiceSpec> {
        let anywhere = self.spec.fault == Fault::FullOutage;
        let fits = |id: &HostId, host: &Host| host.is_up() && (anywhere || *id != target.host);
        let hosts = self.turn.state.hosts.iter().filter(|(id, host)| fits(id, host));
        let names: Vec<Name> = hosts.map(|(_, host)| host.name.clone()).collect();
        let network = self.turn.state.members.get(&target.member)?.addresses.first()?.network.clone();
        if names.is_empty() {
            return None;
        }
        let spec = json!({
            "kind": "writer",
            "place": { "hosts": names },
            "target": self.facts.name,
            "network": network,
            "writes_per_second": self.spec.writes_per_second,
        });
        serde_json::from_value(spec).ok()
    }

    /// The writer's member, if it was seen running.
    fn writer(&self) -> Option<(MemberFacts, bool)> {
        let name = self.progress.writer.as_ref()?;
        let facts = service_facts(self.turn.state, name, self.turn.now)?;
        let member = facts.members.into_iter().next()?;
        let steady = member.seen.as_ref().is_some_and(|seen| seen.running && seen.ready);
        Some((member, steady))
    }

    fn await_writer(&self) -> Option<Advance> {
        match self.writer() {
            Some((_, true)) => {
                let span = Millis(self.spec.warmup.0.0 + WRITER_SPAN.0);
                Some(self.to(DrillStep::WarmUp, span, reason::warming_up(), self.progress.clone()))
            }
            Some((member, false)) => {
                let detail = member.seen.map(|seen| seen.detail).unwrap_or_default();
                self.wait(&match detail.is_empty() {
                    true => reason::awaiting_writer(&member.host_name),
                    false => reason::writer_not_ready(&member.host_name, &detail),
                })
            }
            None => self.wait(&reason::awaiting_placement()),
        }
    }

    /// Immediately before the fault everything is looked at again.
    fn warm_up(&self) -> Option<Advance> {
        if self.turn.now.since(self.turn.operation.step_since) < self.spec.warmup.0 {
            return None;
        }
        if !self.writer().is_some_and(|(_, steady)| steady) {
            return self.wait(&reason::awaiting_steady_writes());
        }
        if let Some(why) = refusal(self.turn.state, self.spec, self.turn.now) {
            return Some(self.fail(reason::refused(&why)));
        }
        let target = self.facts.members.iter().find(|member| Some(member.member) == self.progress.target);
        let Some(target) = target.filter(|t| fits(self.facts, self.kind, t, self.spec.target)) else {
            return Some(self.fail(reason::refused(&reason::target_moved())));
        };
        Some(self.begin_fault(target))
    }

    fn begin_fault(&self, target: &MemberFacts) -> Advance {
        let releases = target.seen.as_ref().map(|seen| seen.releases);
        let progress = DrillProgress { releases, ..self.progress.clone() };
        let kill = |member: &MemberFacts| TaskDraft {
            member: member.member,
            guard: None,
            what: TaskKind::Kill { hold_ms: self.spec.hold.0.0 },
            timeout_ms: FAULT_SPAN.0,
        };
        match self.spec.fault {
            Fault::KillContainer => {
                let status = reason::killing_container(self.facts.name, target.slot);
                self.to(DrillStep::Fault, FAULT_SPAN, status, progress).with_task(kill(target))
            }
            Fault::FullOutage => {
                let status = reason::killing_service(self.facts.name);
                let others = self.facts.members.iter().filter(|member| member.member != target.member);
                let next = self.to(DrillStep::Fault, FAULT_SPAN, status, progress).with_task(kill(target));
                Advance { more_tasks: others.map(kill).collect(), ..next }
            }
            Fault::Freeze => {
                let status = reason::freezing(self.facts.name, target.slot);
                let what = TaskKind::Freeze { for_ms: self.spec.hold.0.0 };
                let task = TaskDraft { what, ..kill(target) };
                self.to(DrillStep::Fault, FAULT_SPAN, status, progress).with_task(task)
            }
            Fault::KillHost if self.spec.by == Hand::Agent => {
                let status = reason::killing_host(&target.host_name);
                let what = TaskKind::KillHost { for_ms: self.spec.hold.0.0 };
                let task = TaskDraft { what, ..kill(target) };
                self.to(DrillStep::Fault, FAULT_SPAN, status, progress).with_task(task)
            }
            Fault::KillHost => {
                let status = reason::awaiting_fault(&target.host_name, self.turn.id);
                self.to(DrillStep::AwaitFault, OUTSIDE_SPAN, status, progress)
            }
        }
    }

    /// The fault is done when the last of its tasks is.
    fn await_fault(&self) -> Option<Advance> {
        let rows = self.turn.state.tasks.values().filter(|row| row.operation == Some(self.turn.id));
        let mut done_at = Some(self.turn.operation.step_since);
        for row in rows {
            match &row.answer {
                Some((at, TaskOutcome::Done { .. })) => done_at = done_at.map(|last| last.max(*at)),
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

    fn observe(&self) -> Option<Advance> {
        let fault_at = self.progress.fault_at.unwrap_or(self.turn.operation.step_since);
        let since = self.turn.now.since(fault_at);
        let health = self.kind.health(self.facts);
        let steady = self.writer().is_some_and(|(_, steady)| steady);
        let counts = since >= self.spec.counts_after(self.turn.state);
        let healthy = health.word == HealthWord::Healthy && steady && counts;
        if !healthy && since < self.spec.observe.0 {
            let status = match health.word {
                HealthWord::Healthy => reason::too_early(),
                word => reason::unhealthy(word, &muster_model::reason::join(&health.reasons)),
            };
            return self.show(&status);
        }
        let healthy_at = healthy.then_some(self.turn.now);
        let progress = DrillProgress { healthy_at, ..self.progress.clone() };
        let status = if healthy { reason::verifying() } else { reason::verifying_unhealthy() };
        let next = self.to(DrillStep::Verify, VERIFY_SPAN, status, progress);
        Some(match self.verify_task() {
            Some(task) => next.with_task(task),
            None => self.fail(reason::writer_gone()),
        })
    }

    fn verify_task(&self) -> Option<TaskDraft> {
        let (member, _) = self.writer()?;
        let what = TaskKind::Action { name: "verify".to_owned() };
        Some(TaskDraft { member: member.member, guard: None, what, timeout_ms: VERIFY_SPAN.0 / 2 })
    }

    fn verify(&self) -> Option<Advance> {
        match self.turn.answer() {
            Some(Some(TaskOutcome::Done { answer })) => match serde_json::from_str(answer) {
                Ok(summary) => {
                    let progress = DrillProgress { summary: Some(summary), ..self.progress.clone() };
                    Some(clean_up(self.turn, progress, None))
                }
                Err(_) => Some(self.fail(reason::result_unreadable())),
            },
            Some(Some(TaskOutcome::Refused { why } | TaskOutcome::Failed { why })) => {
                Some(self.fail(reason::verification_failed(why)))
            }
            Some(Some(TaskOutcome::Interrupted)) => Some(self.fail(reason::verification_interrupted())),
            Some(None) | None => self.wait(&reason::awaiting_verification()),
        }
    }

    /// Ends once the writer is gone, or cannot be waited for: `expand` and `retire` go on with it.
    fn finish(&self) -> Option<Advance> {
        let gone =
            self.progress.writer.as_ref().is_none_or(|name| !self.turn.state.services.contains_key(name));
        let late = self.turn.operation.deadline.is_some_and(|deadline| self.turn.now >= deadline);
        if !gone && !late {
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
