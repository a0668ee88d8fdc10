//! Whether a drill is safe to run now, what it targets, and which services it measures.

pub mod coordinators;
pub mod hosts;
mod reason;
pub mod writer;

use muster_model::ids::{HostId, MemberId};
use muster_model::reason::{Reason, join};
use muster_model::spec::Span;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::HealthWord;

use crate::facts::{kind_of, reason as general, service_facts};
use crate::kind::parts::{all_serve, title};
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::model::drill::{DrillSpec, Fault, Injector, Target};
use crate::state::format::FORMAT_4;
use crate::state::{OperationKind, State};

/// The minimum time before health is checked, because reports from before the fault may still arrive.
const OBSERVE_LEAST: Millis = Millis::seconds(5);

/// The delay from the fault until health counts as recovery. It covers the fault's duration, which is unknown for an
/// external fault, and the detection of a lost host.
#[must_use]
pub fn counts_after(drill: &DrillSpec, state: &State) -> Millis {
    let detection = state.spec().map(|spec| spec.detection).unwrap_or_default();
    let lasts = if drill.by == Injector::Outside { 0 } else { drill.hold.0.0 };
    let unnoticed = if drill.fault.kills_host() { 2 * detection.down_after().0 } else { 0 };
    Millis(OBSERVE_LEAST.0 + lasts + unnoticed)
}

/// Where a fault is injected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Aim {
    /// The member; absent if the target is a coordinator.
    pub member: Option<MemberId>,
    pub host: HostId,
    /// Its name in messages.
    pub title: String,
}

/// Why a drill can never run with the present spec. It does not depend on the members' state.
#[must_use]
pub fn unsupported(state: &State, spec: &DrillSpec, now: Timestamp) -> Option<Reason> {
    if let Some(problem) = spec.problem() {
        return Some(general::drill_file_invalid(&problem));
    }
    let least = counts_after(spec, state);
    if spec.observe.0 <= least {
        return Some(general::drill_observe_too_short(Span(least)));
    }
    let Some(service) = state.services.get(&spec.service) else {
        return Some(general::drill_service_not_found(&spec.service));
    };
    let facts = service_facts(state, &spec.service, now).zip(kind_of(service));
    let Some((facts, kind)) = facts else { return Some(general::drill_kind_unknown()) };
    if kind.drillable().is_none() && kind.routable().is_none() {
        return Some(general::drill_kind_unsupported(kind.name()));
    }
    if (spec.fault.needs_format_3() || kind.drillable().is_none()) && !state.pins_images()
        || (spec.fault.needs_format_4() || spec.load.is_some()) && state.format < FORMAT_4
    {
        return Some(reason::coordinators_too_old());
    }
    let Some(drillable) = kind.drillable() else {
        return spec
            .load
            .map(|_| reason::load_needs_database(&spec.service))
            .or_else(|| writer::main_request(state, spec).err());
    };
    if spec.fault == Fault::KillGatewayHost {
        return Some(reason::needs_app("`fault: kill-gateway-host`", &spec.service));
    }
    if spec.path.is_some() {
        return Some(reason::needs_app("`path`", &spec.service));
    }
    let frozen = || drillable.may_freeze(&facts).err().filter(|_| spec.fault == Fault::Freeze);
    drillable.writes_as(facts.spec).err().or_else(frozen)
}

/// Why the drill is unsafe or impossible now, if it is. Checked on request, at the start, and just before the fault.
#[must_use]
pub fn refusal(state: &State, spec: &DrillSpec, now: Timestamp) -> Option<Reason> {
    if let Some(why) = unsupported(state, spec, now) {
        return Some(why);
    }
    if let Some((_, host)) = state.hosts.iter().find(|(_, host)| !host.is_up()) {
        return Some(general::drill_host_down(&host.name));
    }
    if let Some((_, host)) = state.hosts.iter().find(|(_, host)| !host.engine.0) {
        return Some(general::drill_docker_not_responding(&host.name));
    }
    if let Some((id, operation)) = state.holder(&spec.service) {
        let own = matches!(&operation.kind, OperationKind::Drill(drill) if **drill == *spec);
        if !own && !operation.is_housekeeping() {
            return Some(general::drill_service_busy(id, operation.kind.title()));
        }
    }
    let facts = service_facts(state, &spec.service, now)?;
    if let Err(why) = all_serve(&facts) {
        return Some(why);
    }
    if spec.fault.hits_neighbours()
        && let Some(why) =
            aim(state, spec, now).ok().and_then(|aim| hosts::data_at_risk(state, &aim.host, now))
    {
        return Some(why);
    }
    let health = kind_of(state.services.get(&spec.service)?)?.health(&facts);
    if health.word != HealthWord::Healthy {
        return Some(general::drill_service_unhealthy(health.word, &join(&health.reasons)));
    }
    if let Some(why) = hosts::fenced(state, &spec.service).or_else(|| hosts::concurrent(state, spec)) {
        return Some(why);
    }
    // The leader records the group once the drill has started, and the drill then asks again.
    if spec.fault == Fault::KillCoordinator && state.raft_group.is_empty() {
        return None;
    }
    match aim(state, spec, now) {
        Ok(aim) => hosts::refusal(state, &aim.host, spec, now),
        Err(why) => Some(why),
    }
}

/// Where the fault would be injected now.
///
/// # Errors
/// There is no such target.
pub fn aim(state: &State, spec: &DrillSpec, now: Timestamp) -> Result<Aim, Reason> {
    match spec.fault {
        Fault::KillCoordinator => coordinators::leader(state),
        Fault::KillGatewayHost => hosts::gateway(state, spec, now),
        _ => {
            let kind = state.services.get(&spec.service).and_then(kind_of);
            let found = service_facts(state, &spec.service, now).zip(kind);
            let aim =
                found.and_then(|(facts, kind)| Some(Aim::at(&facts, target_of(&facts, kind, spec.target)?)));
            aim.ok_or_else(general::drill_target_not_found)
        }
    }
}

impl Aim {
    fn at(facts: &ServiceFacts<'_>, member: &MemberFacts) -> Self {
        Self { member: Some(member.member), host: member.host.clone(), title: title(facts, member) }
    }
}

/// Which acknowledged writes a drill can lose, as a clause; absent = none. It depends only on the spec: a host fault counts
/// every service, because any of them may share the target's host when the drill runs.
#[must_use]
pub fn may_lose_writes(state: &State, spec: &DrillSpec) -> Option<String> {
    let spares_primaries = match spec.fault {
        Fault::StopAgent | Fault::KillCoordinator => true,
        Fault::KillContainer | Fault::Freeze | Fault::HangProcess => spec.target != Target::Leader,
        _ => false,
    };
    let hit =
        state.services.iter().filter(|(name, _)| spec.fault.hits_neighbours() || **name == spec.service);
    let at_risk = hit.filter(|(_, row)| {
        kind_of(row).and_then(Kind::drillable).is_some_and(|kind| kind.may_lose_writes(&row.spec))
    });
    let names: Vec<String> = at_risk.map(|(name, _)| format!("`{name}`")).collect();
    (!spares_primaries && !names.is_empty())
        .then(|| format!("{} can lose acknowledged writes when a primary fails", names.join(", ")))
}

/// The member that a drill would target now.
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

/// Whether a member matches a drill's target. If no member has a role, each matches `Leader`, and also `Replica` if there
/// are several.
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
