//! Updates a routed app without an interruption: a new member starts beside the old one, and takes its slot once it is ready.
//!
//! Until then the old member is untouched, so a failed, cancelled or rolled back update only has to retire the new one.

use std::ops::ControlFlow;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::reason::Reason;
use muster_model::time::{Millis, Timestamp};

use super::reason::{step, update};
use super::step::{Turn, gets_revision};
use crate::facts::backends::{is_routed, serves};
use crate::facts::{layout_of, placed_layout};
use crate::placement::scheduler::choose;
use crate::reconcile::members::traffic::{self, Progress};
use crate::state::command::{Act, Advance};
use crate::state::{DrainChange, Host, Member, Phase, Rendering, State, Step};

/// Whether a member's replacement starts before the member stops: its app is routed, and neither has volumes or published
/// ports.
pub fn starts_first(state: &State, id: MemberId) -> bool {
    let is_alone = |rendering: &Rendering| {
        let rendered = &rendering.rendered;
        let has_volumes = !rendered.volumes.is_empty() || !rendered.options.shared_volumes.is_empty();
        has_volumes || rendered.ports.iter().any(|port| port.publish.is_some())
    };
    state.members.get(&id).is_some_and(|member| {
        let routed = state.services.get(&member.slot.service).is_some_and(is_routed);
        routed && !member.rendering.iter().chain(&member.pending).any(is_alone)
    })
}

/// Places the successor of an outdated member, or waits for capacity. The error says why the member must stop first
/// instead.
pub fn begin(turn: &Turn<'_>, id: MemberId) -> Result<Option<Advance>, Reason> {
    let Some(old) = turn.state.members.get(&id) else { return Ok(None) };
    let (name, span) = (&old.slot.service, turn.policy().deadline.0);
    let act = match place_beside(turn.state, id, old) {
        Ok(act) => act,
        Err(why) => {
            let is_up = |host: &HostId| turn.state.hosts.get(host).is_some_and(Host::is_up);
            let mut members = turn.state.members.of(name);
            let leaving = members.find(|(_, member)| !member.is_planned() && is_up(&member.host));
            let (_, leaving) = leaving.ok_or(why)?;
            return Ok(turn.wait(span, &update::awaiting_room(&leaving.slot)));
        }
    };
    let step = Step::Surge { member: turn.state.next_member, good_since: None };
    let next = turn.to(step, Some(span), update::starting_beside(&old.slot)).with_acts(name, vec![act]);
    Ok(Some(Advance { todo: gets_revision(old).then(|| vec![id]), ..next }))
}

fn place_beside(state: &State, id: MemberId, old: &Member) -> Result<Act, Reason> {
    let (name, slot) = (&old.slot.service, old.slot.index);
    let layout = state.services.get(name).and_then(|service| layout_of(name, service));
    // The scheduler counts the resources of an outgoing member as used.
    let mut beside = state.clone();
    beside.members.get_mut(id).into_iter().for_each(|row| row.phase = Phase::Outgoing);
    let choice = choose(&beside, name, &layout.ok_or_else(step::service_gone)?, slot);
    let choice = choice.map_err(|why| update::no_room_beside(&old.slot, why))?;
    let others_on = |host: &HostId| {
        state.members_of(name).values().filter(|(other, row)| *other != id && row.host == *host).count()
    };
    if others_on(&choice.host) > others_on(&old.host) {
        return Err(update::no_room_beside(
            &old.slot,
            "only hosts that already run another member have room",
        ));
    }
    let (host, addresses, blocks) = (choice.host, choice.addresses, choice.blocks);
    Ok(Act::PlaceIncoming { slot, member: state.next_member, host, addresses, blocks })
}

/// Whether an incoming member is of no use any more: the spec changed, or its host or its slot is gone.
pub fn is_obsolete(state: &State, id: MemberId) -> bool {
    let Some(new) = state.members.get(&id).filter(|new| new.phase == Phase::Incoming) else { return true };
    let old = state.members_of(&new.slot.service).remove(&new.slot.index);
    let host_works = state.hosts.get(&new.host).is_some_and(Host::works);
    let revision = |member: &Member| member.rendering.as_ref().map(|rendering| rendering.revision);
    // A lost member's slot is empty for a moment, and its replacement has nothing pending until it has started.
    let is_outdated = match old {
        Some((_, old)) => old.pending.is_some() || !old.started || revision(old) < revision(new),
        None => {
            placed_layout(state, &new.slot.service).is_some_and(|it| it.indexes().contains(&new.slot.index))
        }
    };
    new.pending.is_some() || !host_works || !is_outdated
}

/// Waits until the incoming member has been ready for the soak time, then gives it the slot.
pub fn watch(turn: &Turn<'_>, id: MemberId, good_since: Option<Timestamp>) -> Option<Advance> {
    let Some(new) = turn.state.members.get(&id).filter(|_| !is_obsolete(turn.state, id)) else {
        return Some(turn.to(Step::Choose, None, update::successor_obsolete(id)));
    };
    let (policy, title) =
        (turn.policy(), format!("the new {} on {}", new.slot, turn.state.host_name(&new.host)));
    let mark = |good_since, status| {
        Some(Advance { step: Some(Step::Surge { member: id, good_since }), status, ..turn.same() })
    };
    let waiting = || {
        let detail =
            new.observed.as_ref().map(|seen| seen.detail.as_str()).filter(|detail| !detail.is_empty());
        update::awaiting_successor(&title, detail.unwrap_or("not ready"))
    };
    match (serves(turn.state, new), good_since) {
        (true, Some(since)) if turn.now.since(since) >= policy.soak.0 => {
            let next = turn.to(Step::Choose, None, step::member_settled(&title));
            Some(next.with_acts(&new.slot.service, vec![Act::Promote { member: id }]))
        }
        (true, Some(_)) => None,
        (true, None) => mark(Some(turn.now), step::member_soaking(&title)),
        (false, Some(_)) => mark(None, waiting()),
        (false, None) => turn.wait(policy.deadline.0, &waiting()),
    }
}

/// The time that a step has if it includes a drain.
fn drain_span(turn: &Turn<'_>) -> Millis {
    Millis(turn.policy().deadline.0.0.saturating_add(traffic::period(turn.state, &turn.operation.service).0))
}

/// Waits until the members that the service no longer needs have left it.
pub fn await_departures(turn: &Turn<'_>, name: &Name) -> ControlFlow<Option<Advance>> {
    if turn.state.members.of(name).any(|(_, member)| member.phase == Phase::Incoming) {
        return ControlFlow::Break(None);
    }
    match traffic::departure(turn.state, name, turn.now) {
        Some(why) => ControlFlow::Break(turn.wait(drain_span(turn), &why)),
        None => ControlFlow::Continue(()),
    }
}

/// Takes a member out of the gateways, and continues once it may be stopped.
pub fn drain(turn: &Turn<'_>, id: MemberId) -> ControlFlow<Option<Advance>> {
    let Some(member) = turn.state.members.get(&id) else { return ControlFlow::Continue(()) };
    let progress = traffic::progress(turn.state, id, member, turn.now);
    let is_due = progress == Progress::Due;
    match progress.reason(member) {
        None => ControlFlow::Continue(()),
        Some(why) if is_due => {
            let act = Act::Drain { member: id, change: DrainChange::Begin { operation: Some(turn.id) } };
            let next = turn.to(Step::Choose, Some(drain_span(turn)), why);
            ControlFlow::Break(Some(next.with_acts(&member.slot.service, vec![act])))
        }
        Some(why) => ControlFlow::Break(turn.wait(drain_span(turn), &why)),
    }
}
