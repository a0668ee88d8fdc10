//! Skips the guard for stops where it could never pass: members that are not serving, and deliberate full stops.

use muster_model::ids::MemberId;
use muster_model::time::{Millis, Timestamp};

use crate::facts::service_facts;
use crate::kind::{Kind, MemberFacts, ServiceFacts};
use crate::reconcile::fenced;
use crate::reconcile::operations::operate::serves_not;
use crate::reconcile::operations::step::Turn;
use crate::state::command::{Act, Command};
use crate::state::{Member, State};

/// How long a member must be out of service before its guard is skipped. Longer than an election.
const LONG: Millis = Millis::seconds(30);

/// Skips the guards that block the restart of members that serve nothing. One command per service.
pub fn unguard(state: &State, now: Timestamp) -> Vec<Command> {
    let refused = |(_, row): &(MemberId, &Member)| row.refused().is_some() && !row.unguarded;
    let commands = state.services.keys().filter_map(|name| {
        let mut members = state.members_of(name).into_values().filter(refused).peekable();
        members.peek()?;
        let facts = service_facts(state, name, now)?;
        let useless = members.filter(|(id, _)| is_useless(state, &facts, *id, now));
        fenced(state, name, useless.map(|(member, _)| Act::Unguard { member }).collect())
    });
    commands.collect()
}

/// The acts that restart a member. Its guard is skipped if it serves nothing, or if its kind intends the outage.
pub fn order(
    turn: &Turn<'_>,
    facts: &ServiceFacts<'_>,
    kind: &dyn Kind,
    member: MemberId,
    act: Option<Act>,
) -> Vec<Act> {
    let unguarded = kind.stops_on_purpose(facts, member) || is_useless(turn.state, facts, member, turn.now);
    act.into_iter().chain(unguarded.then_some(Act::Unguard { member })).collect()
}

fn is_useless(state: &State, facts: &ServiceFacts<'_>, member: MemberId, now: Timestamp) -> bool {
    let long = |row: &&MemberFacts| row.host_up && now.since(row.seen_since) >= LONG;
    facts.members.iter().filter(long).any(|row| row.member == member) && serves_not(state, facts, member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::kind_of;
    use crate::state::OperationKind;
    use crate::state::command::CommandKind;
    use crate::tests::{World, all_ready, name, spec};

    /// A service whose only member has exited, and whose agent refuses to stop it.
    fn ended() -> (World, MemberId) {
        let mut world = World::new(1);
        world.apply_spec(&spec(serde_json::json!({ "web": { "kind": "app", "image": "web:1" } })));
        world.run_until("ready", |state| state.members.len() == 1 && all_ready(state));
        let member = *world.state.members.keys().next().expect("there is one");
        let row = world.state.members.get_mut(member).expect("there is one");
        row.observed_at = world.now;
        let seen = row.observed.as_mut().expect("it was seen");
        (seen.running, seen.refused) = (false, "another one leads".to_owned());
        (world, member)
    }

    #[test]
    fn only_a_refused_stop_of_one_that_has_long_served_nothing_loses_its_guard() {
        let (world, member) = ended();
        let long = world.now.after(LONG);
        let loses = |now, change: &dyn Fn(&mut Member)| {
            let mut state = world.state.clone();
            change(state.members.get_mut(member).expect("there is one"));
            !unguard(&state, now).is_empty()
        };
        assert!(loses(long, &|_| ()));
        assert!(!loses(Timestamp(long.0 - 1), &|_| ()), "it may wait for an election");
        assert!(!loses(long, &|row| row.unguarded = true), "it has lost it already");
        let not_refused = |row: &mut Member| row.observed.iter_mut().for_each(|seen| seen.refused.clear());
        assert!(!loses(long, &not_refused));
        let runs = |row: &mut Member| row.observed.iter_mut().for_each(|seen| seen.running = true);
        assert!(!loses(long, &runs));
    }

    #[test]
    fn a_member_long_out_of_service_restarts_without_its_guard() {
        let (mut world, member) = ended();
        let (service, kind) = (name("web"), OperationKind::Restart { slot: None });
        let what = CommandKind::StartOperation { service: service.clone(), kind, seen: None };
        let id = world.must(what).operation.expect("it starts one");
        let acts = |now| {
            let turn = Turn { state: &world.state, id, operation: world.operation(id.0), now };
            let facts = service_facts(&world.state, &service, now).expect("it is there");
            let kind = kind_of(&world.state.services[&service]).expect("a known kind");
            order(&turn, &facts, kind, member, Some(Act::Restart { member }))
        };
        assert_eq!(acts(world.now), [Act::Restart { member }]);
        assert_eq!(acts(world.now.after(LONG)), [Act::Restart { member }, Act::Unguard { member }]);
    }
}
