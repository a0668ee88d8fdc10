//! Changes to the copies of volumes.

use muster_model::ids::{MemberId, Name};
use muster_model::plan::CopyStage;
use muster_model::time::{Millis, Timestamp};

use super::acts::member;
use super::{Refusal, event, unknown};
use crate::state::command::LogMeta;
use crate::state::format::{FORMAT_5, FORMAT_6};
use crate::state::{Member, State, Superseded, VolumeCopy};

/// The most moves that a member remembers. What an earlier one has left stays kept data.
const SUPERSEDED_MAX: usize = 16;

muster_model::reasons! {
    "volume-copy-started" fn started(host: &str) => "copying its volumes to host {host}";
    "volume-copy-fencing" fn fencing(host: &str) => "fencing it, so that its standby on host {host} can take over";
    "volume-copy-unfenced" fn unfenced() => "no longer fenced; the standby does not take over";
    "volume-failover-undone" fn undone(host: &str) =>
        "host {host} returned before the standby had served; continuing there with the original volumes";
    "volume-moved" fn moved(from: &str) =>
        "its volumes have moved from host {from}";
    "volume-failover" fn failed_over(age: Millis, from: &str) =>
        "starting from its standby copy, which is {age} old; later changes stay on host {from} (see `muster data ls`)";
    "volume-from-standby" fn after_restore(age: Millis, from: &str) =>
        "starting from its standby copy, which is {age} old, because the restored disk of host {from} is older";
}

pub fn set(
    state: &mut State,
    name: &Name,
    id: MemberId,
    mut copy: Option<Box<VolumeCopy>>,
    age: Option<Millis>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    if let Some((copy, age)) = copy.as_mut().zip(age) {
        copy.as_of = Some(Timestamp(meta.at.0.saturating_sub(age.0)));
    }
    let row = member(state, name, id)?;
    let (old, about) = (std::mem::replace(&mut row.copy, copy.clone()), row.slot.to_string());
    let Some(new) = copy else { return Ok(()) };
    let host = state.host_name(&new.host);
    let note = match (
        old.filter(|old| old.host == new.host).map(|old| old.stage == CopyStage::Fencing),
        new.stage == CopyStage::Fencing,
    ) {
        (None, _) => started(&host),
        (Some(false), true) => fencing(&host),
        (Some(true), false) => unfenced(),
        _ => return Ok(()),
    };
    event(state, meta, &about, &note);
    Ok(())
}

pub fn take_over(
    state: &mut State,
    name: &Name,
    id: MemberId,
    from: MemberId,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let old = state.members.get(&from).ok_or_else(|| unknown("member", from))?;
    let (host, revision) = (state.host_name(&old.host), old.rendering.as_ref().map(|it| it.revision));
    // A restored disk has no later writes to return to.
    let restored = state.hosts.get(&old.host).and_then(|host| host.facts.restored.as_ref());
    let is_older = restored.is_some_and(|it| it.held.contains(&from));
    let note = match old.copy.as_ref().filter(|copy| !copy.is_sealed()).and_then(|copy| copy.as_of) {
        Some(as_of) if is_older => after_restore(meta.at.since(as_of), &host),
        Some(as_of) => failed_over(meta.at.since(as_of), &host),
        None => moved(&host),
    };
    let is_incomplete = old.copy.as_ref().is_some_and(|copy| !copy.is_sealed());
    let origin = (is_incomplete && state.format >= FORMAT_5).then(|| old.host.clone());
    let superseded = superseded(from, old, meta.at).filter(|_| state.format >= FORMAT_6);
    let new = member(state, name, id)?;
    (new.inherits, new.resumes, new.origin) = (Some(from), revision, origin);
    new.superseded = superseded.unwrap_or_default();
    let about = new.slot.to_string();
    event(state, meta, &about, &note);
    if !is_older {
        super::left_behind::record(state, from, meta);
    }
    Ok(())
}

/// What the successor of a member supersedes. After a failover, even with a last pass, that is nothing.
fn superseded(member: MemberId, old: &Member, at: Timestamp) -> Option<Vec<Superseded>> {
    let CopyStage::Sealing(seal) = old.copy.as_ref().filter(|copy| copy.is_sealed())?.stage else {
        return None;
    };
    let earlier = old.superseded.iter().skip((old.superseded.len() + 1).saturating_sub(SUPERSEDED_MAX));
    Some(earlier.cloned().chain([Superseded { member, host: old.host.clone(), seal, at }]).collect())
}

pub fn use_original(
    state: &mut State,
    name: &Name,
    id: MemberId,
    standby: MemberId,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let old = state.members.get(&standby).ok_or_else(|| unknown("member", standby))?;
    let (inherits, resumes) = (old.inherits, old.resumes);
    let new = member(state, name, id)?;
    (new.inherits, new.resumes) = (inherits, resumes);
    let (about, host) = (new.slot.to_string(), new.host.clone());
    state.left_behind.retain(|original, _| Some(*original) != inherits);
    let note = undone(&state.host_name(&host));
    event(state, meta, &about, &note);
    Ok(())
}
