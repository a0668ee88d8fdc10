//! The problems of services. Those of a child service count as its owner's.

use std::collections::BTreeMap;

use muster_model::observed::FailureCause;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{
    Handling, HealthWord, MemberView, OperationState, PlatformView, ProblemType, ProblemView, ServiceView,
};

use super::hosts;
use crate::describe::creating::RESTARTS_MAX;
use crate::describe::warnings;
use crate::facts::clones;
use crate::model::backup::{REHEARSAL_ROLE, RESTORE_ROLE, VERIFY_ROLE};
use crate::observe::findings::OUT_OF_MEMORY;
use crate::report::metrics::is_rolling;
use crate::state::{Host, RunEnd, State};

/// How long a failover is listed.
const FAILOVER_SHOWN: Millis = Millis::seconds(30);
/// A container that has run this long has left its crash loop.
const STABLE: Millis = Millis::seconds(60);
/// How long a member may take to become ready before that needs an operator.
const RECOVERY: Millis = Millis::seconds(300);
/// How long an update or a restart may keep a service down before that is a problem.
const PLANNED_OUTAGE: Millis = Millis::seconds(90);

/// A service, followed by its children.
struct Group<'a> {
    state: &'a State,
    root: &'a ServiceView,
    parts: &'a [ServiceView],
    now: Timestamp,
}

pub fn all(state: &State, view: &PlatformView) -> Vec<ProblemView> {
    let mut problems = Vec::new();
    for parts in view.services.chunk_by(|_, next| next.owner.is_some()) {
        let group = Group { state, root: &parts[0], parts, now: view.at };
        if group.root.stopped
            || group.root.creating
            || state.services.get(&group.root.name).is_none_or(|row| row.removing.is_some())
        {
            continue;
        }
        let (failover, crash_loop) = (group.failover(), group.crash_loop());
        // A worker starts and ends in normal operation. Its task reports its failure.
        let is_worker = |name| {
            state
                .services
                .get(name)
                .and_then(|row| row.parent.as_ref())
                .is_some_and(|it| [VERIFY_ROLE, RESTORE_ROLE, REHEARSAL_ROLE].contains(&it.role.as_str()))
        };
        if let Some(part) =
            parts.iter().find(|part| part.health.word != HealthWord::Healthy && !is_worker(&part.name))
        {
            let other = crash_loop
                .iter()
                .chain(&failover)
                .map(|it| it.cause.as_ref().unwrap_or(&it.id).clone())
                .next();
            problems.push(group.health(part, other));
        }
        problems.extend(group.warnings(crash_loop.as_ref()));
        problems
            .extend([failover, crash_loop, group.failed_job(), group.failing_entry()].into_iter().flatten());
    }
    problems
}

impl Group<'_> {
    fn problem(&self, code: ProblemType, group: &str, summary: String) -> ProblemView {
        ProblemView::new(
            code,
            group,
            self.root.name.as_str(),
            summary,
            format!("muster status {}", self.root.name),
        )
    }

    fn members(&self) -> impl Iterator<Item = (&MemberView, &Host)> {
        let members = self.parts.iter().filter(|part| part.job.is_none()).flat_map(|part| &part.members);
        members.filter_map(|member| {
            Some((member, self.state.hosts.get(&self.state.members.get(&member.member)?.host)?))
        })
    }

    fn vacant_since(&self) -> Option<Timestamp> {
        self.state.services.get(&self.root.name)?.primaries.vacant_since.values().min().copied()
    }

    /// Whether an operation explains the members that are not ready. It does not explain a long outage.
    fn is_updating(&self) -> bool {
        let name = &self.root.name;
        let start = self.vacant_since().or_else(|| Some(self.state.holder(name)?.1.started));
        let is_long_outage = self.root.health.word >= HealthWord::Down
            && start.is_some_and(|at| self.now.since(at) >= PLANNED_OUTAGE);
        is_rolling(self.state, name) && !is_long_outage
    }

    fn health(&self, part: &ServiceView, other_cause: Option<String>) -> ProblemView {
        let (name, word) = (&self.root.name, self.root.health.word);
        let unready = || self.members().filter(|(member, _)| !member.ready);
        let lost = hosts::lost_by(self.state, name);
        // Its members can be ready and still catching up.
        let returned = || {
            self.members()
                .filter(|(member, _)| !member.ready || unready().next().is_none())
                .map(|(_, host)| host)
                .find(|host| host.returned && self.now.since(host.since) < RECOVERY)
        };
        let since = unready().filter_map(|(member, host)| match host.is_up() {
            true => self.state.members.get(&member.member).map(|row| row.observed_at),
            false => Some(host.since),
        });
        let vacant = self.vacant_since();
        // A member's last change is the best that the state records.
        let since = since.chain(vacant).min();
        let is_planned = self.is_updating()
            || self.state.holder(name).is_some_and(|(_, it)| clones::refreshed_from(it).is_some())
            || self.root.backup.as_ref().is_some_and(|backup| backup.planned_stop)
            || unready().next().is_some() && unready().all(|(_, host)| host.is_in_maintenance());
        let is_starting = unready().any(|(member, host)| host.works() && member.restarts < RESTARTS_MAX)
            && since.is_some_and(|at| self.now.since(at) < RECOVERY);
        let is_failing_over =
            self.root.members.len() > 1 && vacant.is_some_and(|at| self.now.since(at) < STABLE);
        let handling = match self.state.holder(name).map(|(_, operation)| operation.state()) {
            Some(OperationState::NeedsOperator) => Handling::NeedsOperator,
            _ if is_planned && lost.is_none() => Handling::Planned,
            None if !is_starting && !is_failing_over => Handling::NeedsOperator,
            _ => Handling::Repairing,
        };
        let (code, what) = match word {
            HealthWord::Down => (ProblemType::ServiceDown, "is down"),
            HealthWord::Unknown => (ProblemType::ServiceDown, "does not respond"),
            HealthWord::Critical => (ProblemType::ServiceDegraded, "tolerates no further failure"),
            HealthWord::Healthy | HealthWord::Degraded => (ProblemType::ServiceDegraded, "is degraded"),
        };
        ProblemView {
            urgent: code == ProblemType::ServiceDown,
            since,
            details: part.health.reasons.iter().map(ToString::to_string).collect(),
            handling,
            cause: lost.map(hosts::id).or(other_cause).or_else(|| returned().map(hosts::id)),
            ..self.problem(code, "service", format!("{} {what}", part.name))
        }
    }

    fn failover(&self) -> Option<ProblemView> {
        let name = &self.root.name;
        let history = &self.state.services.get(name)?.primaries;
        let change = history.last_failover.filter(|change| self.now.since(change.at) < FAILOVER_SHOWN)?;
        let old = self
            .members()
            .filter(|(member, _)| member.slot.service == *name && member.slot.index == change.from);
        let lost = old
            .map(|(_, host)| host)
            .find(|host| hosts::has_failed(host) || host.returned && host.since >= change.at);
        let summary = format!("{name} failed over from {name}/{} to {name}/{}", change.from, change.to);
        Some(ProblemView {
            since: Some(change.at),
            handling: Handling::Repairing,
            cause: lost.map(hosts::id),
            ..self.problem(ProblemType::Failover, "failover", summary)
        })
    }

    fn crash_loop(&self) -> Option<ProblemView> {
        let (member, exit) = self.members().find_map(|(member, _)| {
            let cause = &member.failure.as_ref()?.cause;
            let is_recent = member.running_since.is_none_or(|at| self.now.since(at) < STABLE);
            (member.restarts >= RESTARTS_MAX && is_recent && matches!(cause, FailureCause::Exited { .. }))
                .then_some((member, cause))
        })?;
        let MemberView { slot, host, restarts, .. } = member;
        Some(ProblemView {
            details: vec![format!("{slot} on {host} {exit}, and has been restarted {restarts} times")],
            handling: if self.is_updating() { Handling::Planned } else { Handling::NeedsOperator },
            command: format!("muster logs {slot}"),
            ..self.problem(
                ProblemType::CrashLoop,
                "crash-loop",
                format!("{} is in a crash loop", slot.service),
            )
        })
    }

    /// One problem for each type of warning.
    fn warnings(&self, crash_loop: Option<&ProblemView>) -> Vec<ProblemView> {
        let mut problems: BTreeMap<&str, ProblemView> = BTreeMap::new();
        for (member, warning) in self.parts.iter().flat_map(|part| warnings::of(self.state, &part.name)) {
            let (code, slot) = (warning.code(), &member.slot);
            let first = || match code {
                OUT_OF_MEMORY => ProblemView {
                    cause: crash_loop.map(|it| it.id.clone()),
                    command: format!("muster logs {slot}"),
                    ..self.problem(ProblemType::OutOfMemory, code, format!("{slot} ran out of memory"))
                },
                _ => self.problem(ProblemType::EngineWarning, code, format!("{slot}: {warning}")),
            };
            problems
                .entry(code)
                .or_insert_with(first)
                .details
                .push(warnings::line(self.state, member, warning));
        }
        problems.into_values().collect()
    }

    fn failed_job(&self) -> Option<ProblemView> {
        let name = &self.root.name;
        let last = self.root.job.as_ref()?.last.as_ref().filter(|last| !last.succeeded)?;
        let end = &self.state.services.get(name)?.job.last.as_ref()?.end;
        (*end != RunEnd::Cancelled).then(|| ProblemView {
            since: Some(last.ended),
            details: vec![last.text.clone()],
            command: format!("muster {} {name}", if end.has_log() { "logs" } else { "explain" }),
            ..self.problem(ProblemType::JobFailed, "job", format!("job {name} failed"))
        })
    }

    fn failing_entry(&self) -> Option<ProblemView> {
        let entry = &self.state.services.get(&self.root.name)?.entry;
        let error = entry.dns_problem.as_ref().or(entry.floating_problem.as_ref())?;
        let summary = format!("the entry point of {} cannot be updated", self.root.name);
        Some(ProblemView {
            details: vec![error.clone()],
            ..self.problem(ProblemType::EntryPoint, "entry", summary)
        })
    }
}
