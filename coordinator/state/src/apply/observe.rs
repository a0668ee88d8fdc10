//! Applies an agent's observations of its members.

use muster_model::ids::{Generation, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;

use super::host::require_current_boot;
use super::{Refusal, event, reason, unknown};
use crate::model::observed::Observed;
use crate::state::command::{LogMeta, Observation};
use crate::state::format::FORMAT_4;
use crate::state::{Member, Phase, Start, State};

/// The names that engines give to the primary's role.
pub(super) const PRIMARY_ROLES: [&str; 2] = ["leader", "master"];

pub fn observe(state: &mut State, seen: &Observation, meta: LogMeta) -> Result<(), Refusal> {
    let host = state.hosts.get(&seen.host).ok_or_else(|| unknown("host", &seen.host))?;
    require_current_boot(host, &seen.boot)?;
    if host.impaired.is_some() {
        // It was proposed just before the host was taken out of service.
        return Ok(());
    }
    for (id, observed) in &seen.members {
        note_member(state, seen, *id, observed.as_ref(), meta);
    }
    for id in &seen.gone {
        remove_gone_member(state, seen, *id, meta);
    }
    for answer in &seen.answers {
        let row = state.tasks.get_mut(&answer.id).filter(|row| row.host == seen.host);
        if let Some(row) = row.filter(|row| row.answer.is_none()) {
            // The agent's clock may be ahead, so cap the time at the entry's.
            row.answer = Some((answer.at.min(meta.at), answer.outcome.clone()));
        }
    }
    Ok(())
}

fn note_member(
    state: &mut State,
    seen: &Observation,
    id: MemberId,
    observed: Option<&Observed>,
    meta: LogMeta,
) {
    // Plan counters of different incarnations are not comparable.
    let same = state.platform.as_ref().is_some_and(|p| p.incarnation == seen.generation.incarnation);
    let under = if same { seen.generation.counter } else { 0 };
    if let Some(observed) = observed.filter(|_| state.members.get(&id).is_some_and(|m| m.host == seen.host)) {
        super::primaries::note(state, id, observed, meta.at);
        note_warnings(state, id, observed, meta);
    }
    let Some(member) = state.members.get_mut(id).filter(|m| m.host == seen.host) else { return };
    if member.observed.as_ref() == observed && member.seen_under == under {
        return;
    }
    // Timers count from `observed_at`: newer log lines and findings must not reset them.
    if let (Some(stored), Some(new)) = (&mut member.observed, observed)
        && *stored != *new
        && stored.differs_only_in_diagnostics(new)
    {
        stored.clone_from(new);
        member.seen_under = under;
        return;
    }
    member.seen_under = under;
    let text = difference(member, observed);
    note_start(member, observed, meta.at);
    if state.format >= FORMAT_4 {
        note_unresponsive_primary(member, observed);
    }
    if member.is_planned() && observed.is_some_and(|seen| seen.ready) {
        member.origin = None;
    }
    member.observed = observed.cloned();
    member.observed_at = meta.at;
    let service: Name = member.slot.service.clone();
    let about = member.slot.to_string();
    if let Some(service) = state.services.get_mut(&service) {
        service.version = meta.index;
    }
    super::primaries::note_vacancies(state, &service, meta.at);
    if let Some(text) = text {
        event(state, meta, &about, &text);
    }
}

/// A warning is an event when it starts, and not when its numbers change.
fn note_warnings(state: &mut State, id: MemberId, new: &Observed, meta: LogMeta) {
    let Some(member) = state.members.get(&id) else { return };
    let known = || member.observed.iter().flat_map(|seen| &seen.findings.warnings);
    let is_new = |warning: &&Reason| known().all(|old| old.code() != warning.code());
    let started: Vec<&Reason> = new.findings.warnings.iter().filter(is_new).collect();
    let about = member.slot.to_string();
    for warning in started {
        event(state, meta, &about, warning);
    }
}

/// A primary on a stalled disk stops reporting its role before its host is taken out of service. The fence needs its last
/// observation, which is valid only for the same run of the container.
fn note_unresponsive_primary(member: &mut Member, new: Option<&Observed>) {
    let last =
        member.observed.as_ref().filter(|seen| super::primaries::has_role(seen)).cloned().map(Box::new);
    let unresponsive = new.filter(|new| new.running && new.role.is_none());
    let last = last.or_else(|| member.last_primary.take());
    member.last_primary =
        last.filter(|last| unresponsive.is_some_and(|new| new.started_at == last.started_at));
}

/// Records a container's start, unless the same start was observed before.
fn note_start(member: &mut Member, new: Option<&Observed>, at: Timestamp) {
    let Some(host_time) = new.filter(|new| new.running).and_then(|new| new.started_at) else { return };
    if member.last_start.is_none_or(|last| last.host_time != host_time) {
        member.last_start = Some(Start { host_time, first_seen: at, counts_from: Timestamp::default() });
    }
}

/// The event for a change in a member's status, if the change is significant.
fn difference(member: &Member, new: Option<&Observed>) -> Option<Reason> {
    let new = new?;
    let old = member.observed.as_ref();
    let was = |f: fn(&Observed) -> bool| old.is_some_and(f);
    let mut parts = Vec::new();
    if new.running && (!was(|o| o.running) || old.is_some_and(|o| o.started_at != new.started_at)) {
        parts.push("running".to_owned());
    }
    if !new.running && was(|o| o.running) {
        parts.push(if new.stopped { "stopped" } else { "not running" }.to_owned());
    }
    if old.is_some_and(|o| new.releases > o.releases) {
        parts.push("released the primary role".to_owned());
    }
    let new_role = new.role.as_deref().filter(|_| old.is_none_or(|o| o.role != new.role));
    if let Some(role) = new_role {
        parts.push(format!("role {role}"));
    }
    if new.ready != was(|o| o.ready) {
        parts.push(if new.ready { "ready" } else { "not ready" }.to_owned());
    }
    if new.writes == Some(false) && old.is_none_or(|o| o.writes != new.writes) {
        parts.push("write check fails".to_owned());
    }
    let changes = (!parts.is_empty()).then(|| parts.join(", "))?;
    let change = match new_role.is_some_and(|role| PRIMARY_ROLES.contains(&role)) {
        true => reason::member_became_primary(&changes),
        false => reason::member_changed(&changes),
    };
    Some(if new.ready && !was(|o| o.ready) { reason::member_ready(&change) } else { change })
}

/// Deletes a retiring member, but only on a report from its own host's agent under a plan that omits the member.
fn remove_gone_member(state: &mut State, seen: &Observation, id: MemberId, meta: LogMeta) {
    let Some(member) = state.members.get(&id).filter(|m| m.host == seen.host) else { return };
    let Phase::Retiring { dropped_at: Some(dropped), .. } = member.phase else { return };
    let incarnation = state.platform.as_ref().map_or(0, |p| p.incarnation);
    if seen.generation < (Generation { incarnation, counter: dropped }) {
        return;
    }
    let about = member.slot.to_string();
    let service = member.slot.service.clone();
    state.members.remove(id);
    if let Some(service) = state.services.get_mut(&service) {
        service.version = meta.index;
    }
    let host = state.host_name(&seen.host);
    event(state, meta, &about, &reason::member_removed(id, &host));
}
