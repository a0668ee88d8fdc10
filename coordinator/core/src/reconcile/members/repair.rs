//! Updates members that are not ready to their newest revision, even during another operation.
//! That operation may be waiting for them, as MariaDB members wait for their arbitrator.

use muster_model::ids::{MemberId, Name};
use muster_model::time::{Millis, Timestamp};

use crate::facts::{kind_of, layout_of, service_facts, settings};
use crate::kind::MemberFacts;
use crate::model::observed::Observed;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Member, Service, State};

/// The time within which a starting member normally serves.
const STARTUP_GRACE: Millis = Millis::seconds(30);
/// The time within which an exited container normally runs again.
const RESTART_GRACE: Millis = Millis::seconds(10);

/// At most one command per service.
pub fn repair(state: &State, now: Timestamp) -> Vec<Command> {
    let free = |service: &Service| service.removing.is_none() && !service.is_held();
    let outdated = |name: &Name| state.members.of(name).any(|(_, row)| waits(row));
    let services = state.services.iter().filter(|(name, service)| free(service) && outdated(name));
    let services = services.filter(|(name, _)| !settings::are_held(state, name));
    services
        .filter_map(|(name, service)| {
            let acts = of_a_child(state, name, service, now);
            fenced(state, name, acts.or_else(|| of_a_new_service(state, name, service, now))?)
        })
        .collect()
}

/// Whether the member is started and has a pending rendering.
fn waits(row: &Member) -> bool {
    row.started && row.pending.is_some()
}

/// Updates the only member of a stateless child service once it has not served for a while.
fn of_a_child(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Vec<Act>> {
    let layout = layout_of(name, service)?;
    let alone = service.parent.is_some() && layout.slots == 1 && !layout.has_data;
    let member = alone.then(|| stuck(state, name, now))??;
    Some(vec![Act::Adopt { member }])
}

/// Updates all failing members of a service that was never formed and has no ready member, as with a mistyped image. In a
/// rolling update, the first member would wait for the others.
fn of_a_new_service(state: &State, name: &Name, service: &Service, now: Timestamp) -> Option<Vec<Act>> {
    let serves = |row: &Member| row.observed.as_ref().is_some_and(|seen| seen.ready);
    let new = !service.formed && kind_of(service)?.is_made_once(name, &service.spec);
    if !new || state.members.of(name).any(|(_, row)| serves(row)) {
        return None;
    }
    let facts = service_facts(state, name, now)?;
    // A member that has just started may be about to form the cluster with the others.
    let fails = |member: &MemberFacts| {
        let long = |span| now.since(member.seen_since) >= span;
        let failed = |seen: &Observed| match seen.running {
            true => seen.role.is_none() && long(STARTUP_GRACE),
            false => long(RESTART_GRACE),
        };
        member.missing || member.seen.as_ref().is_some_and(failed)
    };
    let members = facts.members.iter().filter(|member| fails(member)).map(|member| member.member);
    let members = members.filter(|id| state.members.get(id).is_some_and(waits));
    Some(members.map(|member| Act::Adopt { member }).collect())
}

fn stuck(state: &State, name: &Name, now: Timestamp) -> Option<MemberId> {
    let waiting = state.members_of(name).into_values().find_map(|(id, row)| waits(row).then_some(id))?;
    let facts = service_facts(state, name, now)?;
    let member = facts.members.iter().find(|member| member.member == waiting)?;
    let fails = member.missing || member.seen.as_ref().is_some_and(|seen| !seen.ready);
    (fails && now.since(member.seen_since) >= STARTUP_GRACE).then_some(waiting)
}

#[cfg(test)]
mod tests {
    use crate::tests::{World, name, spec};

    use super::*;

    /// Re-creating a NATS server that has only exited briefly could remove it just as the cluster forms.
    #[test]
    fn a_member_of_a_new_service_that_ended_a_moment_ago_keeps_what_it_has() {
        let mut world = World::new(3);
        world.apply_spec(&spec(serde_json::json!({ "bus": { "kind": "nats" } })));
        world.run_until("seen", |s| s.members.len() == 3 && s.members.values().all(|m| m.observed.is_some()));
        world.state.services.get_mut(&name("bus")).unwrap().formed = false;
        let mut changed = |running: bool| {
            for row in world.state.members.values_mut() {
                (row.pending, row.observed_at) = (row.rendering.clone(), world.now);
                let seen = row.observed.as_mut().unwrap();
                (seen.running, seen.ready, seen.role) = (running, false, None);
            }
            let due = |span: Millis| !repair(&world.state, world.now.after(span)).is_empty();
            [Millis(RESTART_GRACE.0 - 1), RESTART_GRACE, Millis(STARTUP_GRACE.0 - 1), STARTUP_GRACE].map(due)
        };
        assert_eq!(changed(false), [false, true, true, true]);
        assert_eq!(changed(true), [false, false, false, true]);
    }

    #[test]
    fn an_arbitrator_that_does_not_serve_gets_its_newest_revision_while_its_owner_waits_for_it() {
        let mut world = World::new(4);
        world.apply_spec(&spec(serde_json::json!({ "shop": { "kind": "mariadb", "members": 2 } })));
        let arbitrator = name("shop-arbitrator");
        world.run_until("ready", |s| !s.members_of(&arbitrator).is_empty() && crate::tests::all_ready(s));
        let id = world.state.members_of(&arbitrator)[&1].0;
        let row = world.state.members.get_mut(id).unwrap();
        row.pending = row.rendering.clone();
        assert!(repair(&world.state, world.now.after(STARTUP_GRACE)).is_empty(), "its turn comes");
        let row = world.state.members.get_mut(id).unwrap();
        row.observed.as_mut().unwrap().ready = false;
        row.observed_at = world.now;
        assert!(repair(&world.state, world.now).is_empty(), "it may only start");
        let [command] = &repair(&world.state, world.now.after(STARTUP_GRACE))[..] else {
            panic!("it stays as it is")
        };
        world.command(command).unwrap();
        assert!(world.state.members[&id].pending.is_none());
    }
}
