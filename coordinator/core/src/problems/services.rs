//! The problems of services. Those of a child service count as its owner's.

use std::collections::BTreeMap;

use muster_model::observed::FailureCause;
use muster_model::spec::BACKUP_SERVICE;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{Handling, HealthWord, MemberView, OperationState, ProblemType, ServiceView};

use super::check::{Found, Platform, checks};
use super::hosts;
use crate::describe::creating::RESTARTS_MAX;
use crate::describe::planned::is_rolling;
use crate::describe::warnings;
use crate::facts::{clones, needed_secrets, policy_of};
use crate::kinds::backup::is_backup;
use crate::model::backup::{REHEARSAL_ROLE, RESTORE_ROLE, VERIFY_ROLE};
use crate::observe::findings::OUT_OF_MEMORY;
use crate::state::{Host, Service, State};
use crate::status::view::held;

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

/// The services that are not being removed, each with its children.
fn groups<'a>(platform: &Platform<'a>) -> impl Iterator<Item = Group<'a>> {
    let &Platform { state, view, now, .. } = platform;
    let all = view.services.chunk_by(|_, next| next.owner.is_some());
    let all = all.map(move |parts| Group { state, root: &parts[0], parts, now });
    all.filter(move |group| state.services.get(&group.root.name).is_some_and(|row| row.removing.is_none()))
}

/// Those that have started, and have not been stopped.
fn running<'a>(platform: &Platform<'a>) -> impl Iterator<Item = Group<'a>> {
    groups(platform).filter(|group| !group.root.stopped && !group.root.creating)
}

checks!(
    fn crash_loop(platform: &Platform<'_>, found: &mut Found) {
        for group in running(platform) {
            let looping = group.members().find_map(|(member, _)| {
                let cause = &member.failure.as_ref()?.cause;
                let is_recent = member.running_since.is_none_or(|at| group.now.since(at) < STABLE);
                (member.restarts >= RESTARTS_MAX && is_recent && matches!(cause, FailureCause::Exited { .. }))
                    .then_some((member, cause))
            });
            let Some((MemberView { slot, host, restarts, .. }, exit)) = looping else { continue };
            let summary = format!("{} is in a crash loop", slot.service);
            found
                .problem(ProblemType::CrashLoop, &group.root.name, summary, format!("muster logs {slot}"))
                .details([format!("{slot} on {host} {exit}, and has been restarted {restarts} times")])
                .handling(if group.is_updating() { Handling::Planned } else { Handling::NeedsOperator });
        }
    }

    fn failover(platform: &Platform<'_>, found: &mut Found) {
        for group in running(platform) {
            let name = &group.root.name;
            let change = group.state.services.get(name).and_then(|row| row.primaries.last_failover);
            let Some(change) = change.filter(|change| group.now.since(change.at) < FAILOVER_SHOWN) else {
                continue;
            };
            let old = group
                .members()
                .filter(|(member, _)| member.slot.service == *name && member.slot.index == change.from);
            let lost = old
                .map(|(_, host)| host)
                .find(|host| hosts::has_failed(host) || host.returned && host.since >= change.at);
            let summary = format!("{name} failed over from {name}/{} to {name}/{}", change.from, change.to);
            found
                .problem(ProblemType::Failover, name, summary, group.status_command())
                .since(change.at)
                .handling(Handling::Repairing)
                .cause(lost.map(hosts::id));
        }
    }

    fn service(platform: &Platform<'_>, found: &mut Found) {
        for group in running(platform) {
            if let Some(part) = group.unhealthy_part() {
                group.report_health(part, found);
            }
        }
    }

    /// One problem for each type of warning, whose code starts the ID.
    fn member_warning(platform: &Platform<'_>, found: &mut Found) {
        for group in groups(platform) {
            let (name, mut by_code) = (&group.root.name, BTreeMap::<_, Vec<_>>::new());
            for (member, warning) in group.parts.iter().flat_map(|part| warnings::of(group.state, &part.name))
            {
                by_code.entry(warning.code()).or_default().push((member, warning));
            }
            let crash_loop = found.get(&format!("crash-loop/{name}")).map(|it| it.id.clone());
            for (code, all) in by_code {
                let (slot, warning) = (&all[0].0.slot, all[0].1);
                let entry = match code {
                    OUT_OF_MEMORY => found
                        .problem(
                            ProblemType::OutOfMemory,
                            name,
                            format!("{slot} ran out of memory"),
                            format!("muster logs {slot}"),
                        )
                        .cause(crash_loop.clone()),
                    _ => found.problem(
                        ProblemType::EngineWarning,
                        name,
                        format!("{slot}: {warning}"),
                        group.status_command(),
                    ),
                };
                entry.id(format!("{code}/{name}")).details(
                    all.into_iter().map(|(member, warning)| warnings::line(group.state, member, warning)),
                );
            }
        }
    }

    /// What keeps members from being started or updated, unless the service's health already says so.
    fn waiting(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        // `muster-backup` waits for every secret that its sidecars wait for, and a held owner for its children.
        let repeats = |row: &Service| {
            row.parent
                .as_ref()
                .is_some_and(|parent| policy_of(row).auxiliary || state.held.contains(&parent.owner))
        };
        for (name, _) in state.services.iter().filter(|(_, row)| row.removing.is_none() && !repeats(row)) {
            let reasons = held(state, name);
            if !reasons.is_empty() && found.get(&format!("service/{name}")).is_none() {
                found
                    .advice(name, format!("{name} is waiting"), format!("muster status {name}"))
                    .details(reasons);
            }
        }
    }

    fn secrets(Platform { state, view, .. }: &Platform<'_>, found: &mut Found) {
        let missing = needed_secrets(state);
        if !missing.is_empty() {
            let summary = format!("generating secrets: {}", missing.join(", "));
            found.advice(&view.platform, summary, "muster secret ls").handling(Handling::Planned);
        }
    }
);

impl Group<'_> {
    fn status_command(&self) -> String {
        format!("muster status {}", self.root.name)
    }

    /// A worker starts and ends in normal operation, and its task reports its failure.
    fn unhealthy_part(&self) -> Option<&ServiceView> {
        let is_worker = |name| {
            let parent = self.state.services.get(name).and_then(|row| row.parent.as_ref());
            parent.is_some_and(|it| [VERIFY_ROLE, RESTORE_ROLE, REHEARSAL_ROLE].contains(&it.role.as_str()))
        };
        self.parts.iter().find(|part| part.health.word != HealthWord::Healthy && !is_worker(&part.name))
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

    fn report_health(&self, part: &ServiceView, found: &mut Found) {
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
            None if found.get(&format!("disk-stop/{name}")).is_some() => Handling::NeedsOperator,
            _ if is_planned && lost.is_none() => Handling::Planned,
            None if !is_starting && !is_failing_over => Handling::NeedsOperator,
            _ => Handling::Repairing,
        };
        let is_waiting = !held(self.state, &part.name).is_empty();
        // `muster-backup` waits for every secret that a service's backup containers wait for, and names them.
        let is_sidecar =
            part.name != *name && self.state.services.get(&part.name).is_some_and(|row| is_backup(&row.spec));
        let backups = (is_waiting && is_sidecar).then(|| format!("service/{BACKUP_SERVICE}"));
        let (code, what) = match word {
            HealthWord::Unknown if is_waiting => (ProblemType::ServiceDown, "cannot start"),
            HealthWord::Down => (ProblemType::ServiceDown, "is down"),
            HealthWord::Unknown => (ProblemType::ServiceDown, "does not respond"),
            HealthWord::Critical => (ProblemType::ServiceDegraded, "tolerates no further failure"),
            HealthWord::Healthy | HealthWord::Degraded => (ProblemType::ServiceDegraded, "is degraded"),
        };
        let other = ["disk-stop", "crash-loop", "failover"]
            .into_iter()
            .find_map(|check| found.get(&format!("{check}/{name}")));
        let other = other.map(|it| it.cause.as_ref().unwrap_or(&it.id).clone());
        found
            .problem(code, name, format!("{} {what}", part.name), self.status_command())
            .urgent(code == ProblemType::ServiceDown)
            .since(since)
            .details(part.health.reasons.iter().filter(|_| backups.is_none()))
            .handling(handling)
            .cause(lost.map(hosts::id).or(backups).or(other).or_else(|| returned().map(hosts::id)));
    }
}
