//! What a drill measured, as the report that is stored and printed.

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use serde_json::{Value, json};

use crate::facts::{kind_of, service_facts};
use crate::model::drill::{DrillProgress, DrillSpec, Fault, Target};
use crate::state::{Operation, State};

/// Lines of the timeline.
const TIMELINE_MAX: usize = 100;

/// The report, and whether the thresholds were met.
#[must_use]
pub fn report(
    state: &State,
    operation: &Operation,
    spec: &DrillSpec,
    progress: &DrillProgress,
) -> (Value, bool) {
    let summary = progress.summary.clone().unwrap_or(Value::Null);
    let rto_ms = rto(&summary);
    let lost = summary["lost"].as_u64();
    let mut missed = Vec::new();
    let limit = spec.thresholds.rto.zip(rto_ms).filter(|(limit, rto)| *rto > limit.0.0);
    if let Some((limit, rto)) = limit {
        missed.push(format!("RTO of {} exceeds {limit}", Millis(rto)));
    }
    match lost {
        Some(lost) if lost > spec.thresholds.lost => {
            missed.push(format!("{lost} acknowledged writes were lost"));
        }
        Some(_) => {}
        None => missed.push("the writes were not verified".to_owned()),
    }
    if progress.fault_at.is_some() && progress.healthy_at.is_none() {
        missed.push(format!("not healthy within {}", spec.observe));
    }
    let passed = missed.is_empty() && progress.failure.is_none();
    let target = progress.target.and_then(|id| state.members.get(&id)).map(|m| m.slot.to_string());
    let mut value = json!({
        "drill": spec.name,
        "service": spec.service,
        "fault": spec.fault,
        "target": target,
        "host": progress.target_host.as_ref().map(|id| state.host_name(id)),
        "started": operation.started,
        "fault_at": progress.fault_at,
        "healthy_at": progress.healthy_at,
        "healthy_after_ms": progress.fault_at.zip(progress.healthy_at).map(|(from, to)| to.since(from)),
        "rto_ms": rto_ms,
        "lost": lost,
        "unacknowledged_present": summary["unacknowledged_present"],
        "acted": acted(state, operation, spec, progress),
        "writer": summary,
        "timeline": timeline(state, operation, progress),
        "passed": passed,
        "missed": missed,
        "failure": progress.failure.as_ref().map(Reason::text),
    });
    if let Some(failure) = &progress.failure {
        value["code"] = failure.code().into();
        value["signals"] = json!(failure.signals());
    }
    (value, passed)
}

/// The writer's own figure, or its longest gap.
fn rto(summary: &Value) -> Option<u64> {
    let longest = || summary["gaps"].as_array()?.iter().filter_map(|gap| gap["ms"].as_u64()).max();
    summary["rto_ms"].as_u64().or_else(longest)
}

/// What is known of the target after the drill, and of the fault.
#[derive(Debug, Clone, Copy)]
struct Measurements {
    fault: Fault,
    /// Whom it was meant for.
    target: Target,
    /// The members of this service have no roles.
    alike: bool,
    /// The target leads; absent = nobody does, or it is not known.
    leads: Option<bool>,
    /// Its agent released it since the fault.
    released: bool,
}

impl Measurements {
    /// What brought writes back.
    const fn acted(self) -> &'static str {
        match (self.fault, self.target, self.leads) {
            (Fault::FullOutage, ..) => "cold start",
            // Its loss does not stop writes.
            (_, Target::Replica | Target::SyncStandby, _) => "nothing needed",
            (..) if self.alike => "the other members",
            (_, Target::Leader, _) if self.released => "release",
            (_, Target::Leader, None) => "not known",
            (Fault::KillContainer, Target::Leader, Some(true)) => "restart in place",
            (Fault::Freeze | Fault::KillHost, Target::Leader, Some(true)) => "it leads again",
            (_, Target::Leader, Some(false)) => "the engine's own timeout",
        }
    }
}

/// What brought writes back: from the target's role, what its agent reported, and who leads now.
fn acted(
    state: &State,
    operation: &Operation,
    spec: &DrillSpec,
    progress: &DrillProgress,
) -> Option<&'static str> {
    progress.fault_at?;
    let kind = state.services.get(&operation.service).and_then(kind_of)?;
    let facts = service_facts(state, &operation.service, state.at)?;
    let target = facts.members.iter().find(|member| Some(member.member) == progress.target);
    let led = facts.members.iter().any(|member| kind.leads(&facts, member.slot));
    let seen = target.and_then(|member| member.seen.as_ref());
    let seen = Measurements {
        fault: spec.fault,
        target: spec.target,
        alike: facts.members.iter().all(|member| member.seen.as_ref().is_none_or(|seen| seen.role.is_none())),
        leads: target.filter(|_| led).map(|member| kind.leads(&facts, member.slot)),
        released: seen.zip(progress.releases).is_some_and(|(seen, before)| seen.releases > before),
    };
    Some(seen.acted())
}

/// The history of the drill's service from just before the fault, oldest first.
fn timeline(
    state: &State,
    operation: &Operation,
    progress: &DrillProgress,
) -> Vec<(Timestamp, String, String)> {
    let from = progress.fault_at.map_or(operation.started, |at| Timestamp(at.0.saturating_sub(2_000)));
    let root = state.root(&operation.service);
    let hosts = |about: &str| state.hosts.values().any(|host| host.name.as_str() == about);
    let service = |about: &str| Name::new(about.split('/').next().unwrap_or_default());
    let ours = |about: &str| service(about).is_ok_and(|name| state.root(&name) == root) || hosts(about);
    let lines = state.events.iter().filter(|event| event.at >= from && ours(&event.about));
    lines.take(TIMELINE_MAX).map(|event| (event.at, event.about.clone(), event.text.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::OperationKind;
    use crate::state::command::{Act, CommandKind};
    use crate::tests::{World, name, spec};

    #[test]
    fn the_timeline_has_the_services_parts_and_nobody_of_a_similar_name() {
        let mut world = World::with_postgres();
        world.apply_spec(&spec(serde_json::json!({
            "pg-main": { "kind": "postgres" }, "pg-main-web": { "kind": "app", "image": "demo/web:1" } })));
        world.run_for(Millis::seconds(20));
        let kind = OperationKind::Restart { slot: None };
        let id =
            world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None }).operation;
        let operation = Operation { started: world.now, ..world.operation(id.unwrap().0).clone() };
        for service in ["pg-main-etcd", "pg-main-web"].map(name) {
            let (member, _) = world.state.members_of(&service)[&1];
            let (seen, acts) = (world.state.fence(&service), vec![Act::Restart { member }]);
            world.must(CommandKind::Service { service, seen, acts });
        }
        let lines = timeline(&world.state, &operation, &DrillProgress::default());
        let about: Vec<&str> = lines.iter().map(|(_, about, _)| about.as_str()).collect();
        assert_eq!(about, ["pg-main", "pg-main-etcd/1"]);
    }

    #[test]
    fn what_acted_follows_from_the_targets_role_and_what_its_agent_reported() {
        let seen =
            |fault, target, leads, released| Measurements { fault, target, alike: false, leads, released };
        let (kill, leader) = (Fault::KillContainer, Target::Leader);
        for (what, seen) in [
            ("restart in place", seen(kill, leader, Some(true), false)),
            ("release", seen(kill, leader, Some(false), true)),
            ("the engine's own timeout", seen(kill, leader, Some(false), false)),
            ("the engine's own timeout", seen(Fault::KillHost, leader, Some(false), false)),
            ("the engine's own timeout", seen(Fault::Freeze, leader, Some(false), false)),
            ("it leads again", seen(Fault::Freeze, leader, Some(true), false)),
            ("not known", seen(kill, leader, None, false)),
            ("nothing needed", seen(kill, Target::Replica, Some(false), false)),
            ("nothing needed", seen(Fault::KillHost, Target::SyncStandby, Some(false), false)),
            ("cold start", seen(Fault::FullOutage, leader, Some(true), false)),
            ("the other members", Measurements { alike: true, ..seen(kill, leader, None, false) }),
        ] {
            assert_eq!(seen.acted(), what, "{seen:?}");
        }
    }
}
