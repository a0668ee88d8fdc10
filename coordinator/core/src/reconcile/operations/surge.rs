//! Updates a routed app without an interruption: a new member starts beside the old one, and takes its slot once it is ready.
//!
//! Until then the old member is untouched, so a failed, cancelled or rolled back update only has to retire the new one.

use std::ops::ControlFlow;

use muster_model::ids::{HostId, MemberId, Name};
use muster_model::spec::Strategy;
use muster_model::time::{Millis, Timestamp};

use super::container;
use super::host_loss::is_skipped;
use super::reason::{step, update};
use super::step::{Turn, gets_revision};
use crate::apply::apply;
use crate::facts::backends::{is_routed, serves};
use crate::facts::{layout_of, placed_layout, soak};
use crate::placement::scheduler::choose;
use crate::reconcile::members::traffic::{self, Progress};
use crate::state::command::{Act, Advance, Command, CommandKind, LogMeta};
use crate::state::{DrainChange, Host, Member, OperationKind, Phase, Rendering, State, Step};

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

/// Starts the successors of all outdated members at once, if the app's strategy says so. A rollback without room for them
/// continues one member at a time.
pub fn begin_blue_green(turn: &Turn<'_>) -> ControlFlow<Option<Advance>> {
    let members = turn.state.members_of(&turn.operation.service).into_values();
    let outdated = members.filter(|(_, row)| row.pending.is_some() && !is_skipped(turn.state, row));
    let outdated: Vec<MemberId> = outdated.map(|(id, _)| id).collect();
    let applies = !outdated.is_empty() && outdated.iter().all(|id| starts_first(turn.state, *id));
    if !applies || turn.policy().strategy != Some(Strategy::BlueGreen) {
        return ControlFlow::Continue(());
    }
    match begin(turn, &outdated) {
        Ok(next) => ControlFlow::Break(next),
        Err(why) if turn.operation.kind == OperationKind::Update => {
            ControlFlow::Break(Some(turn.fail(&update::no_room_for_all(why))))
        }
        Err(_) => ControlFlow::Continue(()),
    }
}

/// Places the successors of outdated members, or waits for capacity. The error says why there is none.
pub fn begin(turn: &Turn<'_>, ids: &[MemberId]) -> Result<Option<Advance>, String> {
    let (state, name, span) = (turn.state, &turn.operation.service, turn.policy().deadline.0);
    let old: Vec<(MemberId, &Member)> = state.members.of(name).filter(|(id, _)| ids.contains(id)).collect();
    let acts = match place_beside(state, name, &old) {
        Ok(acts) => acts,
        Err(why) => {
            let leaving = state.members.of(name).find_map(|(_, member)| match member.phase {
                Phase::Retiring { since, .. } if state.hosts.get(&member.host)?.is_up() => {
                    Some((member, since))
                }
                _ => None,
            });
            let (leaving, since) = leaving.ok_or(why)?;
            return Ok(match container::stopping(turn, leaving, since) {
                Some(why) => turn.show(&step::waiting_for_member(&leaving.slot.to_string(), &why)),
                None => turn.wait(span, &update::awaiting_room(&leaving.slot)),
            });
        }
    };
    let slots = Vec::from_iter(old.iter().map(|(_, row)| row.slot.to_string())).join(", ");
    let step = Step::Surge { member: state.next_member, good_since: None };
    let next = turn.to(step, Some(span), update::starting_beside(&slots)).with_acts(name, acts);
    Ok(Some(Advance { todo: old.iter().any(|(_, row)| gets_revision(row)).then(|| ids.to_vec()), ..next }))
}

/// Places the successors on a copy of the state, as if they had their slots already. They must be spread as widely as before.
fn place_beside(state: &State, name: &Name, old: &[(MemberId, &Member)]) -> Result<Vec<Act>, String> {
    let layout = state.services.get(name).and_then(|service| layout_of(name, service));
    let layout = layout.ok_or_else(|| step::service_gone().to_string())?;
    let members_on = |state: &State, host: &HostId| {
        state.members_of(name).values().filter(|(_, row)| row.host == *host).count()
    };
    let most = old.iter().map(|(_, row)| members_on(state, &row.host)).max().unwrap_or_default();
    // The scheduler counts the resources of an outgoing member as used.
    let mut after = state.clone();
    for (id, _) in old {
        after.members.get_mut(*id).into_iter().for_each(|row| row.phase = Phase::Outgoing);
    }
    let place = |(_, row): &(MemberId, &Member)| {
        let (slot, member) = (row.slot.index, after.next_member);
        let choice = choose(&after, name, &layout, slot).map_err(|why| why.to_string())?;
        if members_on(&after, &choice.host) >= most {
            return Err("only hosts that already run another member have room".to_owned());
        }
        let (host, addresses, blocks) = (choice.host, choice.addresses, choice.blocks);
        let act = Act::PlaceIncoming { slot, member, host, addresses, blocks };
        let acts = vec![act.clone(), Act::Promote { member }];
        let what = CommandKind::Service { service: name.clone(), seen: after.fence(name), acts };
        let placed =
            apply(&mut after, &Command::internal(what), LogMeta { index: state.index, at: state.at });
        placed.map(|_| act).map_err(|why| why.to_string())
    };
    old.iter().map(place).collect()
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

/// Waits until all incoming members have been ready for the soak time, then gives them their slots. The step names the first
/// that is not ready.
pub fn watch(turn: &Turn<'_>, id: MemberId, good_since: Option<Timestamp>) -> Option<Advance> {
    let (state, name) = (turn.state, &turn.operation.service);
    let incoming = Vec::from_iter(state.members.of(name).filter(|(_, row)| row.phase == Phase::Incoming));
    if let Some(obsolete) = incoming.iter().map(|(id, _)| *id).chain([id]).find(|id| is_obsolete(state, *id))
    {
        return Some(turn.to(Step::Choose, None, update::successor_obsolete(obsolete)));
    }
    let &(member, new) = incoming.iter().min_by_key(|(_, row)| serves(state, row))?;
    let title = format!("the new {} on {}", new.slot, state.host_name(&new.host));
    let mark = |good_since, status| {
        Some(Advance { step: Some(Step::Surge { member, good_since }), status, ..turn.same() })
    };
    let waiting = || {
        let detail = match new.observed.as_ref() {
            Some(seen) if !seen.detail.is_empty() => seen.detail.clone(),
            Some(seen) if seen.running => "not ready".to_owned(),
            _ => container::unreported(new).to_string(),
        };
        update::awaiting_successor(&title, &detail)
    };
    match (serves(state, new), good_since) {
        (true, Some(since))
            if incoming.iter().all(|(_, row)| soak::has_passed(state, row, since, turn.now)) =>
        {
            let acts = incoming.iter().flat_map(|(id, row)| hand_over(state, *id, row)).collect();
            Some(turn.to(Step::Choose, None, step::member_settled(&title)).with_acts(name, acts))
        }
        (true, Some(_)) => None,
        (true, None) => mark(Some(turn.now), step::member_soaking(&title)),
        (false, None) if member == id => turn.wait(turn.policy().deadline.0, &waiting()),
        (false, _) => mark(None, waiting()),
    }
}

/// The old member leaves the gateways in the log entry in which the new one enters them.
fn hand_over(state: &State, id: MemberId, new: &Member) -> impl Iterator<Item = Act> {
    let old =
        state.members_of(&new.slot.service).remove(&new.slot.index).filter(|(_, old)| old.drain.is_none());
    let drain = old.map(|(member, _)| Act::Drain { member, change: DrainChange::Begin { operation: None } });
    [Act::Promote { member: id }].into_iter().chain(drain)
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
