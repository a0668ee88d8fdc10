//! Builds the views that operators are shown, from the state and from what only the leader knows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::compat;
use muster_model::ids::{HostId, MemberId, Name, OperationId, Revision};
use muster_model::observed::{Condition, Impairment};
use muster_model::reason::{Reason, UNTYPED};
use muster_model::time::Timestamp;
use muster_model::view::{
    CoordinatorView, EventView, Health, HealthWord, HostView, Liveness, MemberView, OperationState,
    OperationView, PlatformView, ServiceView,
};

use crate::describe::creating::is_creating;
use crate::facts::secrets::not_set;
use crate::facts::settings;
use crate::facts::survivability::promises;
use crate::facts::{child_peers, kind_of, peers_of, placed_layout, policy_of, restore, service_facts};
use crate::kind::{Endpoint, ServiceFacts};
use crate::placement::scheduler::choose;
use crate::placement::shared_volumes::separated;
use crate::reconcile::{may_start, rests, surplus_status};
use crate::state::{DrillReport, FAILURE_KEY, Host, Impaired, Member, Operation, Phase, Service, State};
use crate::status::detail::details;
use crate::status::reason;

/// What the leader knows beyond the replicated state.
#[derive(Debug, Clone, Default)]
pub struct Local {
    pub now: Timestamp,
    pub coordinators: Vec<CoordinatorView>,
    /// Liveness from heartbeats. A host without an entry is shown as in the state.
    pub liveness: BTreeMap<HostId, Liveness>,
}

/// The whole platform, without its [problems](crate::problems); absent before `init`.
#[must_use]
pub fn platform(state: &State, local: &Local) -> Option<PlatformView> {
    let platform = state.platform.as_ref()?;
    Some(PlatformView {
        platform: platform.name.clone(),
        index: state.index,
        at: local.now,
        coordinators: local.coordinators.clone(),
        hosts: state.hosts.iter().map(|(id, host)| self::host(state, local, id, host)).collect(),
        services: services(state, local),
        operations: operations(state, false),
        backup: crate::describe::backups::platform(state, local.now).map(Box::new),
        drills: crate::describe::drill_schedules::views(state, local.now),
        notices: Vec::new(),
        advice: None,
        problems: Vec::new(),
        updates: crate::updates::pending(state),
        entry_points: crate::describe::entry::views(state),
        stale: None,
    })
}

/// The running operations and, with `ended_too`, the finished ones.
#[must_use]
pub fn operations(state: &State, ended_too: bool) -> Vec<OperationView> {
    let wanted = state.operations.iter().filter(|(_, op)| ended_too || op.outcome.is_none());
    let kept = wanted.map(|(id, op)| operation(*id, op));
    // Reports of drills outlive their operations.
    let forgotten = |drill: &&Arc<DrillReport>| ended_too && !state.operations.contains_key(&drill.operation);
    state.drills.iter().filter(forgotten).map(|drill| of_report(drill)).chain(kept).collect()
}

fn of_report(drill: &DrillReport) -> OperationView {
    let passed = drill.report["passed"] == true;
    let mut view = OperationView {
        id: drill.operation,
        kind: "drill".to_owned(),
        service: drill.service.clone(),
        state: if passed { OperationState::Done } else { OperationState::Failed },
        step: String::new(),
        code: drill.report["code"].as_str().unwrap_or(UNTYPED).to_owned(),
        data: BTreeMap::new(),
        signals: serde_json::from_value(drill.report["signals"].clone()).unwrap_or_default(),
        remedy: None,
        started: drill.at,
        ended: Some(drill.at),
        log: Vec::new(),
        result: Some(drill.report.clone()),
        failure: None,
    };
    compat::view::read_operation(&mut view);
    view
}

#[must_use]
pub fn operation(id: OperationId, op: &Operation) -> OperationView {
    let needs = op.needs_operator.as_ref();
    let step = needs.map_or(&op.status, |needs| &needs.reason);
    let evidence = op.result.as_ref().and_then(|result| result.get(FAILURE_KEY));
    let has_stopped = matches!(op.state(), OperationState::NeedsOperator | OperationState::RolledBack);
    let mut view = OperationView {
        id,
        kind: op.kind.name().to_owned(),
        service: op.service.clone(),
        state: op.state(),
        step: step.to_string(),
        code: step.code().to_owned(),
        data: step.data(),
        signals: step.signals(),
        remedy: needs.map(|needs| needs.remedy.clone()),
        started: op.started,
        ended: op.outcome.map(|(at, _)| at),
        log: op.log.clone(),
        result: op.result.clone().filter(|_| evidence.is_none()),
        failure: evidence.filter(|_| has_stopped).and_then(|it| serde_json::from_value(it.clone()).ok()),
    };
    compat::view::read_operation(&mut view);
    let failure = op.outcome.and(op.drill.as_ref()).and_then(|drill| drill.failure.as_ref());
    let of_pause = needs.and_then(|needs| needs.signal(id));
    for signal in failure.into_iter().flat_map(Reason::signals).chain(of_pause) {
        if !view.has(signal) {
            view.signals.push(signal);
        }
    }
    view
}

/// The history from an index on, oldest first.
pub fn events(state: &State, from: u64) -> impl Iterator<Item = &Arc<EventView>> {
    state.events.iter().filter(move |event| event.index.0 >= from)
}

/// How clients connect to a service; `${secret:NAME}` stands where the password goes.
#[must_use]
pub fn endpoints(state: &State, name: &Name, user: Option<&str>) -> Vec<Endpoint> {
    let Some(service) = state.services.get(name) else { return Vec::new() };
    let Some(kind) = kind_of(service) else { return Vec::new() };
    let mut others = child_peers(state, name);
    others.extend(kind.uses(&service.spec).into_iter().map(|used| (used.clone(), peers_of(state, &used))));
    kind.endpoints(name, &service.spec, &peers_of(state, name), &others, user)
}

fn host(state: &State, local: &Local, id: &HostId, host: &Host) -> HostView {
    let agreed = if host.is_up() { Liveness::Ready } else { Liveness::Down };
    let conditions = conditions(state, host);
    HostView {
        id: id.clone(),
        name: host.name.clone(),
        address: host.address.to_string(),
        zone: host.zone.clone(),
        labels: host.labels.clone(),
        liveness: match state.awaited.hosts.contains(id) && host.is_up() {
            true => Liveness::Suspect,
            false => local.liveness.get(id).copied().unwrap_or(agreed),
        },
        since: host.since,
        scheduling: host.scheduling,
        rests: rests(state, id),
        run: host.boot.as_ref().map(|boot| boot.0.clone()).unwrap_or_default(),
        facts: (*host.facts).clone(),
        members: u32::try_from(state.members_on(id).count()).unwrap_or(u32::MAX),
        conditions,
        disk: crate::describe::disk_space::host(state, host),
        former_name: host.former_name.clone(),
    }
}

/// A host's conditions, starting with the cause for which it is out of service.
fn conditions(state: &State, host: &Host) -> Vec<Condition> {
    let mut conditions = host.conditions.clone();
    conditions.sort();
    // Every other host sees the packet loss of an impaired one.
    if state
        .hosts
        .values()
        .filter_map(|it| it.impaired.as_ref())
        .any(|it| it.cause == Impairment::LossyNetwork)
    {
        conditions.retain(|it| it.code != Impairment::LossyNetwork.code());
    }
    let Some(Impaired { cause, services, held }) = &host.impaired else { return conditions };
    let reported = conditions.extract_if(.., |it| it.code == cause.code()).next();
    let what = reported.as_ref().map_or_else(|| cause.text(), |it| &it.text);
    let names: Vec<&str> = services.iter().filter(|name| !held.contains(name)).map(Name::as_str).collect();
    let affected =
        if names.is_empty() { String::new() } else { format!(", with its members of {}", names.join(", ")) };
    let text =
        format!("{what}, so it is out of service{affected}; it returns automatically after the fault ends");
    conditions.insert(0, Condition { code: cause.code().to_owned(), text });
    conditions
}

/// Owners by name, each followed by its children. Internal services are not shown.
fn services(state: &State, local: &Local) -> Vec<ServiceView> {
    let owners = state.services.iter().filter(|(_, s)| s.parent.is_none() && s.internal.is_none());
    let names = owners.flat_map(|(name, _)| state.family(name).map(|(name, _)| name));
    names.filter_map(|name| service(state, local, name)).collect()
}

#[must_use]
pub fn service(state: &State, local: &Local, name: &Name) -> Option<ServiceView> {
    let row = state.services.get(name)?;
    let facts = service_facts(state, name, local.now);
    let pending = facts.as_ref().and_then(|facts| pending(state, row, facts));
    let health =
        facts.as_ref().zip(kind_of(row)).map(|(facts, kind)| super::writes::health(state, kind, facts));
    let unknown =
        || Health { word: HealthWord::Unknown, reasons: vec![reason::kind_not_supported(&row.spec.kind)] };
    let mut health = health.unwrap_or_else(unknown);
    let unplaced = not_placed(state, name);
    let held = held(state, name);
    let creating = unplaced.is_none() && held.is_empty() && is_creating(state, name, local.now);
    if row.removing.is_some() {
        health.reasons.insert(0, reason::removal_in_progress());
    } else if state.held.contains(state.root(name)) && state.members.of(name).next().is_none() {
        // It has no members on purpose, and one reason says so for all its parts.
        health.reasons = if row.parent.is_none() { held } else { Vec::new() };
    } else {
        if restore::incompleteness(state, name).is_some() {
            health.word = health.word.max(HealthWord::Degraded);
        }
        crate::status::reachability::add(state, name, &mut health);
        if health.word >= HealthWord::Critical {
            health.reasons.splice(..0, crate::status::outage::reasons(state, name, local.now));
        }
        health.reasons.splice(..0, held);
        health.reasons.extend(unplaced);
        if let Some(why) = surplus_status(state, name, local.now) {
            health.word = health.word.max(HealthWord::Degraded);
            health.reasons.push(reason::surplus_member_remains(why));
        }
    }
    if let Some(why) = awaited(state, name) {
        health = Health { word: HealthWord::Unknown, reasons: vec![why] };
    }
    let of_service = state.members.of(name);
    let mut members: Vec<MemberView> =
        of_service.map(|(id, row)| member(state, local, name, id, row)).collect();
    for member in members.iter_mut().filter(|member| member.role.is_some()) {
        member.primary = facts
            .as_ref()
            .zip(kind_of(row))
            .is_some_and(|(facts, kind)| kind.leads(facts, member.slot.index));
        member.caught_up.take_if(|_| member.primary);
    }
    members.sort_by(|a, b| (&a.slot, a.member).cmp(&(&b.slot, b.member)));
    let view = ServiceView {
        name: name.clone(),
        kind: crate::model::program::kind_name(&row.spec),
        version: crate::describe::engine_review::version(&row.spec),
        owner: row.parent.as_ref().map(|parent| parent.owner.clone()),
        revision: row.revision,
        health,
        creating,
        stopped: false,
        job: None,
        backup: None,
        standby: crate::describe::standby::views(state, name, local.now),
        per_host: crate::describe::host_access::coverage(state, name),
        pending,
        members,
        promises: if row.parent.is_none() { promises(state, name, local.now) } else { Vec::new() },
        details: crate::describe::warnings::lines(state, name)
            .chain(details(state, name, local.now))
            .collect(),
        operation: state.holder(name).filter(|(_, op)| op.service == *name).map(|(id, _)| id),
        endpoints: endpoint_map(endpoints(state, name, None)),
    };
    Some(crate::status::jobs::complete(
        state,
        crate::describe::backups::complete(state, view, local.now),
        local.now,
    ))
}

/// Why the stored health of a service cannot be shown yet. That of an owner includes its children's.
pub(crate) fn awaited(state: &State, name: &Name) -> Option<Reason> {
    let parts = state.children(name).filter(|(_, row)| !policy_of(row).auxiliary).map(|(child, _)| child);
    let members = parts.chain([name]).flat_map(|part| state.members.of(part));
    let hosts = members.map(|(_, row)| &row.host).filter(|host| state.awaited.hosts.contains(*host));
    let hosts: BTreeSet<String> = hosts.map(|host| state.host_name(host)).collect();
    (!hosts.is_empty()).then(|| reason::awaiting_reports(&Vec::from_iter(hosts).join(", ")))
}

/// What has to happen before the settings of a database are in effect.
fn pending(state: &State, service: &Service, facts: &ServiceFacts<'_>) -> Option<String> {
    if settings::are_held(state, facts.name) {
        return (!service.is_held()).then(|| "check of the new settings".to_owned());
    }
    let slots: Vec<String> = settings::awaiting_restart(service, facts).iter().map(u32::to_string).collect();
    match slots.is_empty() {
        false => Some(format!("restart of slot {} for a parameter change", slots.join(", "))),
        true => settings::unconfirmed(service).map(|_| "confirmation of the new settings".to_owned()),
    }
}

fn endpoint_map(endpoints: Vec<Endpoint>) -> BTreeMap<String, Vec<String>> {
    let mut map: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for endpoint in endpoints {
        map.entry(endpoint.role).or_default().push(endpoint.url);
    }
    map
}

/// Why a service's members cannot be started or updated until an operator acts.
pub(crate) fn held(state: &State, name: &Name) -> Vec<Reason> {
    let apart = separated(state, name).into_iter();
    let apart = apart.map(|(member, owner)| reason::volumes_on_other_host(&member.slot, &owner));
    let data = restore::hold(state, name).or_else(|| restore::incompleteness(state, name));
    data.into_iter().chain(not_set(state, name)).chain(apart).collect()
}

/// The scheduler's reason why the first empty slot cannot be filled.
fn not_placed(state: &State, name: &Name) -> Option<Reason> {
    let layout = placed_layout(state, name)?;
    let filled = state.members_of(name);
    let empty = layout.indexes().into_iter().find(|slot| !filled.contains_key(slot))?;
    choose(state, name, &layout, empty).err().map(|why| reason::slot_unschedulable(&why))
}

fn member(state: &State, local: &Local, service: &Name, id: MemberId, row: &Member) -> MemberView {
    let host_up = state.hosts.get(&row.host).is_some_and(Host::works);
    let seen = row.seen().filter(|_| host_up && !state.awaited.hosts.contains(&row.host));
    let special = crate::status::jobs::condition(state, row);
    let (word, detail) = special
        .unwrap_or_else(|| condition(state, local, service, row, host_up, state.disk_stop(id).is_some()));
    MemberView {
        slot: row.slot.clone(),
        member: id,
        host: state.hosts.get(&row.host).map_or_else(|| service.clone(), |host| host.name.clone()),
        addresses: row.addresses.iter().map(|a| (a.network.clone(), a.address.to_string())).collect(),
        state: word.to_owned(),
        role: seen.and_then(|seen| seen.role.clone()),
        primary: false,
        caught_up: seen.filter(|seen| seen.running && seen.role.is_some()).map(|seen| seen.caught_up),
        ready: seen.is_some_and(|seen| seen.ready) && row.is_planned(),
        revision: row.rendering.as_ref().map_or(Revision(0), |r| r.revision),
        running_since: seen.filter(|seen| seen.running).and_then(|seen| seen.started_at),
        restarts: seen.map_or(0, |seen| seen.restarts),
        detail,
        failure: row.observed.as_ref().filter(|_| host_up).and_then(|seen| seen.failure.clone()),
        disk: crate::describe::disk_space::member(state, id, None),
    }
}

/// A member's status label, and what it waits for.
fn condition(
    state: &State,
    local: &Local,
    service: &Name,
    row: &Member,
    host_up: bool,
    is_out_of_space: bool,
) -> (&'static str, String) {
    if !row.is_planned() {
        let text = if host_up {
            "being removed from its host"
        } else {
            "waiting for its host to confirm the removal"
        };
        return (
            "retiring",
            if row.in_reserve { "kept until its successor has the data" } else { text }.to_owned(),
        );
    }
    if let Some(guard) = row.refused().filter(|_| state.hosts.get(&row.host).is_some_and(Host::is_up)) {
        return ("running", format!("not stopped: guard failed: {guard}"));
    }
    if state.hosts.get(&row.host).is_some_and(|host| host.resting) {
        return ("resting", "its host is in maintenance".to_owned());
    }
    if !host_up {
        return ("unknown", "its host is down".to_owned());
    }
    if state.awaited.hosts.contains(&row.host) {
        return ("unknown", "its host has not reported yet".to_owned());
    }
    if !row.started {
        let why = may_start(state, service, row, local.now).err().map(|why| why.to_string());
        return ("waiting", why.unwrap_or_default());
    }
    let next = match (&row.phase, &row.pending) {
        (Phase::Outgoing, _) => "will be removed when its replacement is ready",
        (_, Some(_)) => "update pending",
        _ => "",
    };
    match row.seen() {
        None => match &row.observed {
            Some(old) if old.running && !old.successor.is_empty() => {
                ("running", format!("still at revision {}: {}", old.revision, old.successor))
            }
            Some(old) if !old.detail.is_empty() => ("starting", old.detail.clone()),
            _ => ("starting", next.to_owned()),
        },
        Some(seen) => {
            let word = if seen.running {
                "running"
            } else if seen.stopped || is_out_of_space {
                "stopped"
            } else {
                "starting"
            };
            let parts = [seen.detail.as_str(), next];
            let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
            (word, parts.join("; "))
        }
    }
}
