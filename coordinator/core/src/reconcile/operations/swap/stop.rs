//! Stops a service and its children before their data is replaced.

use std::ops::ControlFlow;

use muster_model::ids::{HostId, MemberId, Name};

use super::{STEP_SPAN, has_data, is_up, reason, serving};
use crate::facts::{kind_of, service_facts};
use crate::reconcile::jobs::abort;
use crate::reconcile::operations::step::Turn;
use crate::state::command::{Act, Advance};
use crate::state::{ChildOrder, Member, Phase, RunEnd, State};

/// Whether nothing of a member runs or will be started.
fn has_stopped(member: &Member) -> bool {
    member.rendering.is_none()
        || member.is_halted()
        || matches!(member.phase, Phase::Retiring { lost: true, .. })
}

/// The hosts that are down, and on which a member with data may still be running.
#[must_use]
pub fn unreachable(state: &State, root: &Name) -> Vec<HostId> {
    let members = state.family(root).filter(|(name, _)| has_data(state, name));
    let members = members.flat_map(|(name, _)| state.members.of(name)).map(|(_, member)| member);
    let running = members.filter(|member| !is_up(state, member) && !has_stopped(member));
    let mut hosts: Vec<HostId> = running.map(|member| member.host.clone()).collect();
    hosts.sort();
    hosts.dedup();
    hosts
}

/// Continues once every member is confirmed to have stopped, except those on `lost` hosts.
///
/// Proxies stop first, then replicas, then primaries, then etcd. So no failover happens on the way, and the primary has
/// every acknowledged write. The members start again if the operation ends.
pub fn family(turn: &Turn<'_>, lost: &[HostId]) -> ControlFlow<Option<Advance>> {
    let (state, root) = (turn.state, turn.root());
    let cancel =
        |job: &Name| Some((job.clone(), vec![abort(&state.services.get(job)?.job, RunEnd::Cancelled)?]));
    let acts: Vec<(Name, Vec<Act>)> = state.children(root).filter_map(|(job, _)| cancel(job)).collect();
    if !acts.is_empty() {
        return ControlFlow::Break(Some(Advance { acts, ..turn.same() }));
    }
    let leader = service_facts(state, root, turn.now).zip(state.services.get(root).and_then(kind_of));
    let leads =
        |member: &Member| leader.as_ref().is_some_and(|(facts, kind)| kind.leads(facts, member.slot.index));
    let mut left: Vec<(u8, MemberId, &Member)> = Vec::new();
    for (name, row) in serving(state, root) {
        let is_awaited = |it: &Member| is_up(state, it) || has_data(state, name) && !lost.contains(&it.host);
        for (id, member) in state.members.of(name).filter(|(_, it)| it.is_planned() && is_awaited(it)) {
            let wave = match row.parent.as_ref().map(|parent| parent.order) {
                Some(ChildOrder::AfterOwner) => 0,
                None if !leads(member) => 1,
                None => 2,
                Some(ChildOrder::BeforeOwner) => 3,
            };
            if !member.parked || !has_stopped(member) {
                left.push((wave, id, member));
            }
        }
    }
    let Some(wave) = left.iter().map(|(wave, ..)| *wave).min() else { return ControlFlow::Continue(()) };
    left.retain(|(own, ..)| *own == wave);
    let slots: Vec<String> = left.iter().map(|(.., member)| member.slot.to_string()).collect();
    let status = reason::stopping(&slots.join(", "));
    let stop = |(_, member, row): &(u8, MemberId, &Member)| {
        // It starts again at the newest revision.
        let acts = vec![Act::Stop { member: *member }, Act::Pend { member: *member, rendering: None }];
        (!row.parked).then(|| (row.slot.service.clone(), acts))
    };
    let acts: Vec<(Name, Vec<Act>)> = left.iter().filter_map(stop).collect();
    ControlFlow::Break(match acts.is_empty() {
        true => turn.wait(STEP_SPAN, &status),
        false => Some(Advance { acts, status, deadline: None, ..turn.same() }),
    })
}
