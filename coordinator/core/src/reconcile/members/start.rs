//! Starts members, in the order that their kind asks for.

use muster_model::ids::{MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::Timestamp;

use super::dependencies::awaited_prerequisite;
use super::reason;
use super::revision::{replacement_revision, start_revision};
use crate::facts::{has_secrets, jobs, kind_of, service_facts, settings};
use crate::plan::draft::Source;
use crate::reconcile::fenced;
use crate::reconcile::reason::{service_being_removed, unknown_kind};
use crate::state::ChildOrder;
use crate::state::command::{Act, Command};
use crate::state::{Member, Phase, Service, State};

/// One command per service with members that may start.
pub fn start(state: &State, now: Timestamp) -> Vec<Command> {
    let wanted =
        state.services.iter().filter(|(_, service)| !service.stopped && jobs::policy(service).is_none());
    let commands = wanted.filter_map(|(name, _)| {
        let acts = ready(state, name, now).into_iter().map(|member| Act::Start { member }).collect();
        fenced(state, name, acts)
    });
    commands.collect()
}

/// The members that may start now. Each is checked as if the earlier ones had started, because a kind may admit only one at
/// a time.
fn ready(state: &State, name: &Name, now: Timestamp) -> Vec<MemberId> {
    let waits = |row: &Member| !row.started && !row.parked;
    let is_up = |row: &Member| state.hosts.get(&row.host).is_some_and(|host| host.is_up());
    // Restart outgoing members that were stopped, because their data may still be needed.
    let runs_on =
        |row: &Member| row.phase == Phase::Outgoing && row.rendering.is_some() && waits(row) && is_up(row);
    let incoming = state.members.of(name).filter(|(_, row)| row.phase == Phase::Incoming);
    let members = state.members_of(name).into_values().chain(incoming);
    let prepared = members.filter(|(_, row)| waits(row) && is_prepared(state, name, row, now).is_ok());
    let outgoing = state.members.of(name).filter(|(_, row)| runs_on(row));
    let mut found: Vec<(MemberId, &Member)> = prepared.chain(outgoing).collect();
    let kind = state.services.get(name).and_then(kind_of).filter(|_| !found.is_empty());
    let known = kind.and_then(|kind| Some((kind, service_facts(state, name, now)?)));
    let Some((kind, mut facts)) = known else { return Vec::new() };
    found.retain(|(id, row)| {
        let may = kind.may_start(&facts, row.slot.index).is_ok();
        let mut rows = facts.members.iter_mut().chain(&mut facts.outgoing);
        if let Some(fact) = rows.find(|fact| may && fact.member == *id) {
            (fact.started, fact.stopped) = (true, false);
        }
        may
    });
    found.into_iter().map(|(id, _)| id).collect()
}

/// Checks whether a member may start.
pub fn may_start(state: &State, name: &Name, member: &Member, now: Timestamp) -> Result<(), Reason> {
    is_prepared(state, name, member, now)?;
    let facts = service_facts(state, name, now).zip(state.services.get(name).and_then(kind_of));
    let Some((facts, kind)) = facts else {
        return Err(unknown_kind());
    };
    kind.may_start(&facts, member.slot.index)
}

/// Checks the start conditions that apply to all kinds.
fn is_prepared(state: &State, name: &Name, member: &Member, now: Timestamp) -> Result<(), Reason> {
    let Some(service) = state.services.get(name).filter(|service| service.removing.is_none()) else {
        return Err(service_being_removed());
    };
    if !state.hosts.get(&member.host).is_some_and(|host| host.is_up()) {
        return Err(reason::host_down(&state.host_name(&member.host)));
    }
    if !has_secrets(state, name) && replacement_revision(state, member).is_none() {
        return Err(crate::facts::secrets::not_set(state, name)
            .pop()
            .unwrap_or_else(reason::awaiting_secrets));
    }
    if let Some(why) = crate::facts::restore::awaited(state, name) {
        return Err(why);
    }
    let phase = if member.phase == Phase::Incoming { Phase::Incoming } else { Phase::Active };
    let Some((id, _)) = state.members.of(name).find(|(_, row)| row.slot == member.slot && row.phase == phase)
    else {
        return Err(reason::retiring());
    };
    // After an undone takeover, no lease stops a standby that was started, so a silent host proves nothing.
    let may_run = |row: &Member| {
        row.slot == member.slot
            && matches!(row.phase, Phase::Retiring { lost: false, .. })
            && state.hosts.get(&row.host).is_some_and(|host| host.is_up() || row.started)
    };
    if let Some((_, row)) = member.resumes.and_then(|_| state.members.of(name).find(|(_, row)| may_run(row)))
    {
        return Err(reason::awaiting_standby_stop(&state.host_name(&row.host)));
    }
    let fallback = start_revision(state, member);
    // The spec of a single server does not say how another one joins it.
    let is_single = |revision| {
        let layout =
            kind_of(service).zip(service.spec_at(revision)).map(|(kind, spec)| kind.layout(name, spec));
        layout.is_some_and(|layout| layout.slots == 1 && layout.has_data)
    };
    let must_wait = fallback.is_none_or(|revision| {
        member.slot.index > 1 && settings::check_of(service).is_some() && is_single(revision)
    });
    if let Some(why) = must_wait.then(|| awaited_prerequisite(state, name, now)).flatten() {
        return Err(why);
    }
    let source = Source::new(state, name, fallback.unwrap_or(service.revision));
    let inputs = source.and_then(|source| Some(source.draft(id, member)?.inputs()));
    if inputs.is_none() || member.rendering.as_ref().map(|r| &r.inputs) != inputs.as_ref() {
        return Err(reason::awaiting_configuration());
    }
    in_order(state, name, service)
}

/// Enforces the start order between an owner and its children.
fn in_order(state: &State, name: &Name, service: &Service) -> Result<(), Reason> {
    if crate::facts::policy_of(service).auxiliary {
        return Ok(());
    }
    if let Some(parent) = service.parent.as_ref().filter(|p| p.order == ChildOrder::AfterOwner) {
        let owner = state.members_of(&parent.owner);
        if !owner.values().any(|(_, member)| member.started) {
            return Err(reason::starts_first(&parent.owner));
        }
    }
    let expected = kind_of(service).map(|kind| kind.children(name, &service.spec)).unwrap_or_default();
    for child in expected.into_iter().filter(|child| child.order == ChildOrder::BeforeOwner) {
        let found =
            state.children(name).find(|(_, c)| c.parent.as_ref().is_some_and(|p| p.role == child.role));
        let started = found.is_some_and(|(child, _)| {
            let members = state.members_of(child);
            !members.is_empty() && members.values().all(|(_, member)| member.started)
        });
        if !started {
            return Err(reason::starts_first(format!("{name}-{}", child.role)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use muster_model::time::Millis;

    use super::*;
    use crate::tests::{World, all_ready, name, spec};

    #[test]
    fn of_two_new_members_that_take_a_copy_the_second_waits_for_the_first() {
        let mut world = World::new(5);
        let shop = name("shop");
        let with =
            |members: u32| spec(serde_json::json!({ "shop": { "kind": "mariadb", "members": members } }));
        world.apply_spec(&with(3));
        world.run_until("three", |state| state.members_of(&shop).len() == 3 && all_ready(state));
        world.run_for(Millis::seconds(20));
        world.apply_spec(&with(5));
        let count = |state: &State, fits: fn(&Member) -> bool| {
            state.members_of(&shop).values().filter(|(_, row)| fits(row)).count()
        };
        let mut most = 0;
        for _ in 0..100 {
            world.lead();
            most = most.max(count(&world.state, |row| row.started && row.seen().is_none()));
            world.agents();
            world.now = world.now.after(Millis(500));
        }
        assert_eq!((count(&world.state, |row| row.started), most), (5, 1));
    }
}
