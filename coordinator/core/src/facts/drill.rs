//! Whether a drill is safe to run now, and which member it targets.

use muster_model::ids::{HostId, Name};
use muster_model::spec::{FailureDomain, Span};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;

use crate::facts::{kind_of, layout_of, service_facts};
use crate::facts::{reason, survivability};
use crate::kind::{Kind, MemberFacts, REPLACE_DATA_AFTER, ServiceFacts};
use crate::model::drill::{DrillSpec, Fault, Hand, Target};
use crate::state::{OperationKind, State};
use muster_model::reason::{Reason, join};

/// Health is not believed before this: reports of the time before the fault may still be on their way.
const OBSERVE_LEAST: Millis = Millis::seconds(5);

impl DrillSpec {
    /// Health counts only so long after the fault: one that lasts is over first (an outside hand's is not known here), and the
    /// platform must have noticed that a host is lost.
    #[must_use]
    pub fn counts_after(&self, state: &State) -> Millis {
        let detection = state.spec().map(|spec| spec.detection).unwrap_or_default();
        let lasts = if self.by == Hand::Outside { 0 } else { self.hold.0.0 };
        let unnoticed = if self.fault == Fault::KillHost { 2 * detection.down_after().0 } else { 0 };
        Millis(OBSERVE_LEAST.0 + lasts + unnoticed)
    }
}

/// Why a drill would be unsafe now, or cannot be done; absent = it may begin. Asked before it is started, when it
/// begins, and again immediately before the fault.
#[must_use]
pub fn refusal(state: &State, spec: &DrillSpec, now: Timestamp) -> Option<Reason> {
    if let Some(problem) = spec.problem() {
        return Some(reason::drill_file_invalid(&problem));
    }
    let least = spec.counts_after(state);
    if spec.observe.0 <= least {
        let least = Span(least);
        return Some(reason::drill_observe_too_short(least));
    }
    if let Some((_, host)) = state.hosts.iter().find(|(_, host)| !host.is_up()) {
        return Some(reason::drill_host_down(&host.name));
    }
    if let Some((_, host)) = state.hosts.iter().find(|(_, host)| !host.engine.0) {
        return Some(reason::drill_docker_not_responding(&host.name));
    }
    if let Some((id, operation)) = state.holder(&spec.service) {
        let own = matches!(&operation.kind, OperationKind::Drill(drill) if **drill == *spec);
        if !own && !operation.is_housekeeping() {
            return Some(reason::drill_service_busy(id, operation.kind.title()));
        }
    }
    let Some(service) = state.services.get(&spec.service) else {
        return Some(reason::drill_service_not_found(&spec.service));
    };
    let facts = service_facts(state, &spec.service, now).zip(kind_of(service));
    let Some((facts, kind)) = facts else { return Some(reason::drill_kind_unknown()) };
    let Some(drillable) = kind.drillable() else {
        return Some(reason::drill_kind_unsupported(kind.name()));
    };
    if let Err(why) = drillable.writes_as(facts.spec) {
        return Some(why);
    }
    if let Err(why) = crate::kind::parts::all_serve(&facts) {
        return Some(why);
    }
    let health = kind.health(&facts);
    if health.word != HealthWord::Healthy {
        return Some(reason::drill_service_unhealthy(health.word, &join(&health.reasons)));
    }
    let Some(target) = target_of(&facts, kind, spec.target) else {
        return Some(reason::drill_target_not_found());
    };
    match spec.fault {
        Fault::Freeze => drillable.may_freeze(&facts).err(),
        Fault::KillHost => neighbours(state, &target.host, spec, now),
        Fault::KillContainer | Fault::FullOutage => None,
    }
}

/// Why the other services with members on a host would not bear its loss.
fn neighbours(state: &State, host: &HostId, drill: &DrillSpec, now: Timestamp) -> Option<Reason> {
    let root = state.root(&drill.service);
    let mut others: Vec<&Name> = state.members_on(host).map(|(_, member)| &member.slot.service).collect();
    others
        .retain(|name| state.root(name) != root && state.services.get(*name).is_none_or(|row| !row.stopped));
    others.sort_unstable();
    others.dedup();
    others.into_iter().find_map(|name| {
        if let Some((id, operation)) = state.holder(name) {
            return Some(reason::drill_neighbour_busy(id, operation.kind.title(), name));
        }
        let health = kind_of(state.services.get(name)?)?.health(&service_facts(state, name, now)?);
        if health.word != HealthWord::Healthy {
            return Some(reason::drill_neighbour_unhealthy(name, health.word));
        }
        let survives = survivability::of_service(state, name, now, FailureDomain::Host)?;
        match survives.stops_writes.get(host) {
            Some(why) => Some(reason::drill_neighbour_would_stop(name, why)),
            None => given_up(state, name, drill.counts_after(state)),
        }
    })
}

/// Why a service would not wait for the data on a host that is away for so long: a new copy elsewhere is not undone.
fn given_up(state: &State, name: &Name, away: Millis) -> Option<Reason> {
    let row = state.services.get(name)?;
    let layout = layout_of(name, row)?;
    let after = row.spec.replace_after.unwrap_or(Span(REPLACE_DATA_AFTER));
    (layout.has_data && !layout.exclusive && after.0 <= away)
        .then(|| reason::drill_neighbour_would_replace(name, after, Span(away), state.root(name)))
}

/// The member that a drill would be done to now.
#[must_use]
pub fn target_of<'a>(
    facts: &'a ServiceFacts<'_>,
    kind: &dyn Kind,
    target: Target,
) -> Option<&'a MemberFacts> {
    let leader = kind.leader(facts);
    let fitting = facts.members.iter().filter(|member| fits(facts, kind, member, target));
    fitting.min_by_key(|member| (target == Target::Leader && Some(member.slot) != leader, member.slot))
}

/// Whether a member plays the part that a drill is aimed at. Where members have no roles, all are alike: each takes
/// writes, and each is one of several.
#[must_use]
pub fn fits(facts: &ServiceFacts<'_>, kind: &dyn Kind, member: &MemberFacts, target: Target) -> bool {
    let role = |member: &MemberFacts| member.seen.as_ref().and_then(|seen| seen.role.clone());
    let alike = facts.members.iter().all(|member| role(member).is_none());
    let leads = kind.leads(facts, member.slot);
    match target {
        Target::Leader => leads || alike,
        Target::Replica => facts.members.len() > 1 && (!leads || alike),
        Target::SyncStandby => role(member).as_deref() == Some("sync_standby"),
    }
}
