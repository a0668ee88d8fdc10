//! Waits until a service is healthy with its new data.

use std::ops::ControlFlow;

use muster_model::ids::{MemberId, Name};
use muster_model::reason::{MemberFlag, Reason, join};
use muster_model::time::Millis;
use muster_model::view::HealthWord;

use super::{STEP_SPAN, condition, has_data, is_up, reason, serving};
use crate::facts::{kind_of, prerequisites, restore, service_facts};
use crate::kinds::backup;
use crate::model::backup::Method;
use crate::reconcile::members::render::is_current;
use crate::reconcile::operations::step::Turn;
use crate::state::command::{Act, Advance};
use crate::state::{Member, OperationKind, Outcome, Phase, State};

/// An agent can report a volume as lost while it is still moving the directory into place.
const LOSS_GRACE: Millis = Millis::seconds(15);

/// A member of an app that did not get its volumes. Unlike a replica of a database, it cannot copy them from another.
fn without_volumes<'a>(state: &'a State, root: &'a Name) -> Option<&'a Member> {
    let method = state.services.get(root).and_then(|row| backup::method(&row.spec));
    let is_lost = |member: &&Member| {
        let seen = member
            .observed
            .as_ref()
            .filter(|_| is_up(state, member) && member.is_observed_under_current_plan());
        member.inherits.is_some()
            && seen.is_some_and(|seen| !seen.running && seen.has(MemberFlag::VolumeLost))
    };
    let mut members = state.members_of(root).into_values().map(|(_, member)| member);
    members.find(is_lost).filter(|_| method == Some(Method::Volumes))
}

/// Whether the members are not to start during this operation.
pub fn is_dormant(state: &State, root: &Name) -> bool {
    prerequisites::is_dormant(state, root) || restore::awaited(state, root).is_some()
}

/// Continues once the service serves with all members whose hosts are up, or is not meant to run yet.
pub fn healthy(turn: &Turn<'_>) -> ControlFlow<Option<Advance>> {
    let (state, root) = (turn.state, turn.root());
    if let Some(lost) = without_volumes(state, root) {
        let why = reason::volume_lost(&lost.slot, &state.host_name(&lost.host), &condition(state, lost));
        return ControlFlow::Break(match turn.now.since(lost.observed_at) >= LOSS_GRACE {
            true => Some(super::partial(turn, Outcome::Failed, &why)),
            false => turn.wait(STEP_SPAN, &why),
        });
    }
    if is_dormant(state, root) && !super::must_load(turn) {
        // An agent that has reported on a member has taken over its volumes.
        let mut members = state.members_of(root).into_values().map(|(_, member)| member);
        let unknown = members
            .find(|it| it.rendering.is_some() && is_up(state, it) && !it.is_observed_under_current_plan());
        return unknown.map_or(ControlFlow::Continue(()), |it| {
            ControlFlow::Break(turn.wait(STEP_SPAN, &awaiting(state, it)))
        });
    }
    let acts = restarts(turn);
    if !acts.is_empty() {
        return ControlFlow::Break(Some(Advance { acts, ..turn.same() }));
    }
    let Err(why) = readiness(turn) else { return ControlFlow::Continue(()) };
    // A replica's first copy has no deadline, because its duration depends on the size of the data.
    let is_serving = state.members_of(root).values().any(|(_, it)| it.seen().is_some_and(|seen| seen.ready));
    let copies = |it: &Member| it.seen().is_some_and(|seen| seen.running) && !it.has_data;
    let is_copying = is_serving && state.members_of(root).values().any(|(_, it)| copies(it));
    ControlFlow::Break(if is_copying { turn.show(&why) } else { turn.wait(STEP_SPAN, &why) })
}

/// Starts the members of a recalled set together, as after a power failure, and re-creates proxies whose backends moved.
fn restarts(turn: &Turn<'_>) -> Vec<(Name, Vec<Act>)> {
    let state = turn.state;
    let members = serving(state, turn.root()).flat_map(|(name, _)| state.members.of(name));
    let members: Vec<(MemberId, &Member)> = members.filter(|(_, it)| it.phase == Phase::Active).collect();
    let parked = || members.iter().filter(|(_, member)| member.parked);
    let recalled = matches!(turn.operation.kind, OperationKind::Recall { .. });
    let are_rendered = recalled && parked().all(|(id, member)| is_current(state, *id, member));
    let act = |(id, member): &(MemberId, &Member)| {
        let act = match member.parked {
            true => are_rendered.then_some(Act::Start { member: *id }),
            false => (member.pending.is_some() && !has_data(state, &member.slot.service))
                .then_some(Act::Adopt { member: *id }),
        };
        Some((member.slot.service.clone(), vec![act?]))
    };
    members.iter().filter_map(act).collect()
}

fn awaiting(state: &State, member: &Member) -> Reason {
    reason::awaiting_member(&member.slot, &state.host_name(&member.host), &condition(state, member))
}

fn readiness(turn: &Turn<'_>) -> Result<(), Reason> {
    let (state, root) = (turn.state, turn.root());
    for (name, row) in serving(state, root) {
        let Some((facts, kind)) = service_facts(state, name, turn.now).zip(kind_of(row)) else { continue };
        // Members that lost their data or host are replaced afterwards, as usual.
        let present = facts.members.iter().filter(|member| member.host_up && !member.lost);
        let mut unsettled = present.filter(|member| !kind.settled(&facts, member.member));
        if let Some(member) = unsettled.find_map(|it| state.members.get(&it.member)) {
            return Err(awaiting(state, member));
        }
        let health = kind.health(&facts);
        let is_unformed = kind.is_made_once(name, &row.spec) && !row.formed;
        if health.word >= HealthWord::Down || is_unformed {
            return Err(reason::awaiting_service(name, &join(&health.reasons)));
        }
        if name == root && super::must_load(turn) && !kind.has_accounts(&facts) {
            return Err(reason::awaiting_service(name, "its users are being created"));
        }
    }
    Ok(())
}
