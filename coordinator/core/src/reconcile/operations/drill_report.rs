//! What a drill measured, as the report that is stored and printed.

mod phases;

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};
use serde_json::{Value, json};

use self::phases::{Hit, Outage};
use crate::facts::{kind_of, service_facts};
use crate::model::drill::{DrillProgress, DrillSpec, Fault, Target, Thresholds};
use crate::state::{FenceTimes, Operation, State};

/// The most lines in a timeline.
const TIMELINE_MAX: usize = 100;
/// Characters of each line. An event can quote a container's log.
const EVENT_LEN_MAX: usize = 300;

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
    let mut missed = misses(&summary, &spec.thresholds);
    // A `kill-host` file of 0.1 has thresholds for its own service only.
    let applies_to_others = spec.thresholds.other_services.unwrap_or(spec.fault != Fault::KillHost);
    for (name, other) in progress.others.iter().filter(|_| applies_to_others) {
        let own = misses(other.summary.as_ref().unwrap_or(&Value::Null), &spec.thresholds);
        missed.extend(own.iter().map(|miss| format!("{name}: {miss}")));
    }
    if progress.fault_at.is_some() && progress.healthy_at.is_none() {
        missed.push(format!("not healthy within {}", spec.observe));
    }
    let passed = missed.is_empty() && progress.failure.is_none();
    let target = progress.target.and_then(|id| state.members.get(&id)).map(|m| m.slot.to_string());
    let hit = match spec.fault.is_host_fault() {
        true => progress.target_host.as_ref().map(Hit::Host),
        false => target.as_deref().map(Hit::Member),
    };
    let cause = Cause { state, started: operation.started, hit };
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
        "acted": acted(state, operation, spec, progress, cause.fence(&operation.service)),
        "writer": summary,
        "timeline": timeline(state, operation, progress),
        "thresholds": { "rto_ms": spec.thresholds.rto.map(|limit| limit.0), "lost": spec.thresholds.lost },
        "passed": passed,
        "missed": missed,
        "failure": progress.failure.as_ref().map(Reason::text),
    });
    cause.explain(&operation.service, &summary, &mut value);
    if !progress.others.is_empty() {
        let others = progress.others.iter();
        value["services"] = others.map(|(name, other)| cause.other(name, other.summary.as_ref())).collect();
    }
    if !progress.unmeasured.is_empty() {
        let entry = |(name, why): (&Name, &Reason)| json!({ "service": name, "code": why.code(), "reason": why.text() });
        value["unmeasured"] = progress.unmeasured.iter().map(entry).collect();
    }
    if let Some(failure) = &progress.failure {
        value["code"] = failure.code().into();
        value["signals"] = json!(failure.signals());
    }
    (value, passed)
}

/// The thresholds that one writer's summary misses.
fn misses(summary: &Value, thresholds: &Thresholds) -> Vec<String> {
    let slow = thresholds.rto.zip(rto(summary)).filter(|(limit, rto)| *rto > limit.0.0);
    let slow = slow.map(|(limit, rto)| format!("RTO of {} exceeds {limit}", Millis(rto)));
    let lost = match summary["lost"].as_u64() {
        Some(lost) if lost > thresholds.lost => Some(format!("{lost} acknowledged writes were lost")),
        Some(_) => None,
        None => Some("the writes were not verified".to_owned()),
    };
    let unavailable = summary["unavailable"].as_u64().filter(|count| *count > 0);
    let unavailable = unavailable
        .map(|count| format!("{count} acknowledged writes are unavailable, but not known to be lost"));
    slow.into_iter().chain(lost).chain(unavailable).collect()
}

/// A drill's fault, as the cause of each affected service's outage.
struct Cause<'a> {
    state: &'a State,
    /// When the drill started.
    started: Timestamp,
    hit: Option<Hit<'a>>,
}

impl Cause<'_> {
    /// The service's latest fence, if this fault caused it.
    fn fence(&self, service: &Name) -> Option<&FenceTimes> {
        let Some(Hit::Host(host)) = self.hit else { return None };
        let fence = self.state.services.get(service)?.last_fence.as_ref()?;
        (fence.host == *host && fence.lost_at >= self.started).then_some(fence)
    }

    /// Adds `phases` and `fallback` to a service's entry, where they apply.
    fn explain(&self, service: &Name, summary: &Value, entry: &mut Value) {
        let fence = self.fence(service);
        let outage = self.hit.zip(Outage::of(summary));
        if let Some(phases) =
            outage.and_then(|(hit, gap)| phases::phases(self.state, service, hit, fence, gap))
        {
            entry["phases"] = json!(phases);
        }
        if let Some(why) = fence.and_then(|fence| fence.fallback.as_ref()) {
            entry["fallback"] = json!({ "code": why.code(), "text": why.text() });
        }
    }

    /// The entry of another service that a host drill measured.
    fn other(&self, service: &Name, summary: Option<&Value>) -> Value {
        let summary = summary.unwrap_or(&Value::Null);
        let mut entry = json!({
            "service": service,
            "rto_ms": rto(summary),
            "lost": summary["lost"],
            "writer": { "protocol": summary["protocol"], "acked": summary["acked"], "unknown": summary["unknown"] },
        });
        self.explain(service, summary, &mut entry);
        entry
    }
}

/// The recovery time that the writer reported, or else its longest write gap.
fn rto(summary: &Value) -> Option<u64> {
    let longest = || summary["gaps"].as_array()?.iter().filter_map(|gap| gap["ms"].as_u64()).max();
    summary["rto_ms"].as_u64().or_else(longest)
}

/// What is known of the target after the drill, and of the fault.
#[derive(Debug, Clone, Copy)]
struct Measurements {
    fault: Fault,
    /// The role that the drill targeted.
    target: Target,
    /// The members of this service have no roles.
    alike: bool,
    /// Whether the target is the primary; `None` if there is no primary or the target is unknown.
    leads: Option<bool>,
    /// The target's agent has released its leader lock since the fault.
    released: bool,
    /// Its host was fenced, and the promotion was not left to the engine.
    fenced: bool,
}

impl Measurements {
    /// The mechanism that restored writes.
    const fn acted(self) -> &'static str {
        match (self.fault, self.target, self.leads) {
            (Fault::FullOutage, ..) => "cold start",
            (Fault::KillGatewayHost, ..) => "the other members",
            (Fault::KillCoordinator, ..) | (Fault::StopAgent, _, Some(true)) => "nothing needed",
            (Fault::StopAgent, ..) if self.alike => "nothing needed",
            // Losing a replica does not stop writes.
            (_, Target::Replica | Target::SyncStandby, _) => "nothing needed",
            (_, Target::Leader, None | Some(false)) if self.fenced => "fenced failover",
            (..) if self.alike => "the other members",
            (_, Target::Leader, _) if self.released => "release",
            (_, Target::Leader, None) => "not known",
            (Fault::KillContainer, Target::Leader, Some(true)) => "restart in place",
            (_, Target::Leader, Some(true)) => "it leads again",
            (_, Target::Leader, Some(false)) => "the engine's own timeout",
        }
    }
}

/// Infers the mechanism that restored writes from the target's role, its agent's report and the current primary.
fn acted(
    state: &State,
    operation: &Operation,
    spec: &DrillSpec,
    progress: &DrillProgress,
    fence: Option<&FenceTimes>,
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
        // A fenced primary is restarted when its host returns, long after the failover.
        released: fence.is_none()
            && seen.zip(progress.releases).is_some_and(|(seen, before)| seen.releases > before),
        fenced: fence.is_some_and(|fence| fence.isolated_at.is_some() && fence.fallback.is_none()),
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
    // A command that cuts the power may return after the outage.
    let outage = progress.summary.as_ref().and_then(Outage::of).filter(|gap| gap.from >= operation.started);
    let from = outage.map_or(from, |gap| from.min(gap.from));
    let root = state.root(&operation.service);
    let hosts = |about: &str| state.hosts.values().any(|host| host.name.as_str() == about);
    let service = |about: &str| Name::new(about.split('/').next().unwrap_or_default());
    let ours = |about: &str| service(about).is_ok_and(|name| state.root(&name) == root) || hosts(about);
    let lines = state.events.iter().filter(|event| event.at >= from && ours(&event.about));
    let clipped = |text: &str| -> String { text.chars().take(EVENT_LEN_MAX).collect() };
    lines.take(TIMELINE_MAX).map(|event| (event.at, event.about.clone(), clipped(&event.text))).collect()
}

#[cfg(test)]
mod tests;
