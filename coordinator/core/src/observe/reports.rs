//! Turns an agent's report into commands. Only changes are proposed, quantized by the kinds, to keep the Raft log small.

use std::sync::Arc;

use muster_model::ids::{Generation, HostId, MemberId};
use muster_model::observed::{
    ContainerState, ENGINE_NOT_ANSWERING, MemberStatus, Report, SHUTTING_DOWN, TaskAnswer,
};
use muster_model::plan::PORTS_UNREACHABLE;

use super::failures::with_failure;
use super::findings;
use crate::facts::disk_space;
use crate::kinds::{self, gateway::routes::is_gateway};
use crate::model::observed::Observed;
use crate::state::command::{Command, CommandKind, Observation};
use crate::state::format::FORMAT_6;
use crate::state::{Host, Member, Phase, ShutdownChange, State};

/// The most members that an inventory lists; others appear once these are gone. A compromised host could report any number,
/// and every change of the list is a log entry.
const FOUND_MAX: usize = 50;

/// The commands that record a report's changes. It is ignored if its host is unknown, down, or has another boot ID. For an
/// impaired host, only the facts, the disk space and the plan's generation count.
#[must_use]
pub fn from_report(state: &State, id: &HostId, report: &Report) -> Vec<Command> {
    let present = |host: &&Host| host.receives_plans() && host.boot.as_ref() == Some(&report.boot);
    let Some(host) = state.hosts.get(id).filter(present) else { return Vec::new() };
    let mut commands = Vec::new();
    // First, because the other commands would make it stale.
    commands.extend(match host.is_up() {
        true => super::copies::changes(state, id, &report.copies),
        false => super::copies::accepted(state, id, report.generation),
    });
    commands.extend(facts(id, host, report));
    commands.extend(super::disk_space::urgent(state, id, host, report));
    if host.is_up() {
        commands.extend(observation(state, id, report));
        commands.extend(inventory(state, id, host, report));
        commands.extend(shutdown(state, id, host, report));
    }
    commands
}

/// Records that the host is shutting down, unless maintenance has already stopped its members.
fn shutdown(state: &State, id: &HostId, host: &Host, report: &Report) -> Option<Command> {
    let is_new = state.format >= FORMAT_6 && host.shutdown.is_none() && !host.resting;
    (is_new && report.conditions.iter().any(|it| it.code == SHUTTING_DOWN)).then(|| {
        let (host, boot) = (id.clone(), report.boot.clone());
        Command::internal(CommandKind::HostShutdown { host, boot, change: ShutdownChange::Announce })
    })
}

/// Records what runs on a host after a recovery, once its agent has a plan of the current incarnation.
fn inventory(state: &State, id: &HostId, host: &Host, report: &Report) -> Option<Command> {
    let known = host.inventory.as_ref()?;
    let incarnation = state.platform.as_ref()?.incarnation;
    // The agent has not inspected the container yet, or is creating it. Wait for the next report.
    let unsure =
        |status: &MemberStatus| status.state == ContainerState::Unknown && status.container_hash.is_empty();
    if report.generation.incarnation != incarnation
        || !report.engine.answering
        || report.members.iter().any(unsure)
    {
        return None;
    }
    let row = |status: &MemberStatus| state.members.get(&status.member).filter(|m| m.host == *id);
    // A container that differs from the recovered rendering must not be re-created: it would stop without ordering or a
    // guard, and an older version may not read its data. This also holds after a crash or a reboot.
    let as_known = |status: &MemberStatus, row: &Member| {
        let runs = matches!(status.state, ContainerState::Running { .. });
        let left = status.container_hash.is_empty() || (!runs && !row.started);
        left || row.rendering.as_ref().is_some_and(|r| r.container_hash == status.container_hash)
    };
    let found = report.members.iter().filter_map(|status| match row(status) {
        None => Some(format!("{} (member {})", status.slot, status.member)),
        Some(row) if as_known(status, row) => None,
        Some(_) => Some(format!("{} (member {}, of another revision)", status.slot, status.member)),
    });
    let found: Vec<String> = found.take(FOUND_MAX).collect();
    let found = (!found.is_empty()).then_some(found);
    (found.as_ref() != Some(known))
        .then(|| Command::internal(CommandKind::HostInventory { host: id.clone(), found }))
}

fn facts(id: &HostId, host: &Host, report: &Report) -> Option<Command> {
    // An agent that has just started reports before its first request to Docker has ended.
    let is_known =
        report.engine.answering || report.conditions.iter().any(|it| it.code == ENGINE_NOT_ANSWERING);
    let engine = if is_known { (report.engine.answering, report.engine.since) } else { host.engine };
    let same = *host.facts == report.facts && host.engine == engine && host.conditions == report.conditions;
    (!same).then(|| {
        Command::internal(CommandKind::HostFacts {
            host: id.clone(),
            boot: report.boot.clone(),
            facts: Arc::new(report.facts.clone()),
            engine,
            conditions: report.conditions.clone(),
        })
    })
}

fn observation(state: &State, id: &HostId, report: &Report) -> Option<Command> {
    let known = |status: &&MemberStatus| state.members.get(&status.member).is_some_and(|m| m.host == *id);
    let members: Vec<(MemberId, Option<Observed>)> = report
        .members
        .iter()
        .filter(known)
        .filter_map(|status| {
            let row = state.members.get(&status.member)?;
            let mut seen = interpret(state, row, status, report.engine.answering)?;
            seen.findings = findings::of(state, row, status);
            let mut stops = report.disk.iter().flat_map(|disk| &disk.stopped);
            if let Some(stop) = stops.find(|stop| stop.member == status.member && !seen.running) {
                seen.detail = disk_space::describe(stop).to_string();
            }
            if seen.ready && is_unreachable_gateway(state, row, report) {
                (seen.ready, seen.caught_up) = (false, false);
                "its ports are unreachable: Docker's firewall rules are missing".clone_into(&mut seen.detail);
            }
            // A coordinator of 0.1 would not store it.
            let seen =
                if state.pins_images() { with_failure(seen, status, row.observed.as_ref()) } else { seen };
            let changed = !row.observed.as_ref().is_some_and(|stored| stored.is_same(&seen))
                || confirms(state, row, report.generation);
            changed.then_some((status.member, Some(seen)))
        })
        .collect();
    let gone = gone(state, id, report);
    let wanted = |answer: &&TaskAnswer| {
        let row = state.tasks.get(&answer.id);
        row.is_some_and(|row| row.host == *id && row.answer.is_none())
    };
    let answers: Vec<TaskAnswer> = report.answers.iter().filter(wanted).cloned().collect();
    if members.is_empty() && gone.is_empty() && answers.is_empty() {
        return None;
    }
    Some(Command::internal(CommandKind::Observe(Observation {
        host: id.clone(),
        boot: report.boot.clone(),
        generation: report.generation,
        members,
        gone,
        answers,
    })))
}

/// Other members with a published port stay ready: they still serve the platform, and a failover would cost more.
fn is_unreachable_gateway(state: &State, row: &Member, report: &Report) -> bool {
    report.conditions.iter().any(|it| it.code == PORTS_UNREACHABLE)
        && state.services.get(&row.slot.service).is_some_and(|service| is_gateway(&service.spec))
}

/// Whether this is the first report under the plan with the member's latest orders. It counts even if nothing changed.
fn confirms(state: &State, row: &Member, generation: Generation) -> bool {
    let incarnation = state.platform.as_ref().map_or(0, |platform| platform.incarnation);
    let knows = |told: u64| generation >= Generation { incarnation, counter: told } && row.seen_under < told;
    row.told.is_some_and(knows)
}

/// The member's status as its kind interprets it.
///
/// While Docker does not respond, a container that was running counts as running, and its probes, which do not need Docker,
/// decide the rest.
fn interpret(state: &State, row: &Member, status: &MemberStatus, engine: bool) -> Option<Observed> {
    let service = state.services.get(&row.slot.service)?;
    let revision = row.rendering.as_ref().map_or(service.revision, |r| r.revision);
    let spec = service.spec_at(revision).unwrap_or(&service.spec);
    let kind = kinds::kind(spec.kind.as_str())?;
    let Some(last) = row.observed.as_ref() else { return Some(kind.interpret(spec, status)) };
    if engine || !last.running {
        return Some(kind.carry_over(last, kind.interpret(spec, status)));
    }
    let status = MemberStatus {
        state: ContainerState::Running { since: last.started_at.unwrap_or_default() },
        container_hash: last.container_hash.clone(),
        restarts_done: last.restarts_done,
        restarts: last.restarts,
        ..status.clone()
    };
    Some(kind.carry_over(last, kind.interpret(spec, &status)))
}

/// The retiring members that the agent no longer reports, under a plan that omits them.
fn gone(state: &State, id: &HostId, report: &Report) -> Vec<MemberId> {
    if !report.engine.answering {
        return Vec::new();
    }
    let left = |member: MemberId| report.members.iter().any(|status| status.member == member);
    // Plan counters are comparable only within an incarnation.
    let incarnation = state.platform.as_ref().map_or(0, |platform| platform.incarnation);
    let dropped = state.members_on(id).filter(|(member, row)| match row.phase {
        Phase::Retiring { dropped_at: Some(counter), .. } => {
            report.generation >= Generation { incarnation, counter } && !left(*member)
        }
        Phase::Retiring { dropped_at: None, .. } | Phase::Active | Phase::Incoming | Phase::Outgoing => false,
    });
    dropped.map(|(member, _)| member).collect()
}
