//! Whether a service is starting for the first time, so that people are shown `creating` and not `down`.

use std::collections::BTreeSet;

use muster_model::ids::{Name, Revision, Slot};
use muster_model::time::{Millis, Timestamp};

use crate::apply::{MEMBER_READY, SERVICE_CREATED};
use crate::facts::{placed_layout, policy_of};
use crate::state::{Host, Member, State};

/// A first start that takes longer than this has failed.
const CREATING_MAX: Millis = Millis::seconds(600);
/// How long an agent may give the same reason for not creating a container.
const MISSING_MAX: Millis = Millis::seconds(120);
/// A container that was restarted this often is in a crash loop.
pub(crate) const RESTARTS_MAX: u32 = 3;

/// Whether the service, with its owner and children, is starting for the first time and nothing has failed.
///
/// This ends permanently once every member has been ready. Only the event history records that, so a service whose
/// creation is no longer in the history does not count as new.
pub fn is_creating(state: &State, name: &Name, now: Timestamp) -> bool {
    let root = state.root(name);
    if !state.services.get(root).is_some_and(|row| row.revision == Revision(1) && row.removing.is_none()) {
        return false;
    }
    let Some(were_ready) = ready_since_creation(state, root, now) else { return false };
    let mut starting = false;
    for (service, _) in state.family(root).filter(|(_, row)| !policy_of(row).sidecar) {
        let members = state.members_of(service);
        for index in placed_layout(state, service).map(|layout| layout.indexes()).unwrap_or_default() {
            let member = members.get(&index).map(|(_, member)| *member);
            let ready = member.and_then(Member::seen).is_some_and(|seen| seen.ready);
            let was_ready =
                were_ready.contains(Slot { service: service.clone(), index }.to_string().as_str());
            if was_ready && !ready
                || member.is_some_and(|member| has_failed(state, member, now))
                || members.get(&index).is_some_and(|(id, _)| state.disk_stop(*id).is_some())
            {
                return false;
            }
            starting |= !ready;
        }
    }
    starting
}

/// The slots that have been ready since the service was created; `None` unless that was recently.
fn ready_since_creation<'a>(state: &'a State, root: &Name, now: Timestamp) -> Option<BTreeSet<&'a str>> {
    let mut ready = BTreeSet::new();
    for event in state.events.iter().rev().take_while(|event| now.since(event.at) < CREATING_MAX) {
        match event.code.as_str() {
            SERVICE_CREATED if event.about == root.as_str() => return Some(ready),
            MEMBER_READY => ready.extend([event.about.as_str()]),
            _ => {}
        }
    }
    None
}

fn has_failed(state: &State, member: &Member, now: Timestamp) -> bool {
    !state.hosts.get(&member.host).is_some_and(Host::works)
        || member.has_lost_data()
        || member.observed.as_ref().is_some_and(|seen| !seen.ready && seen.restarts >= RESTARTS_MAX)
        || member.is_missing() && now.since(member.observed_at) >= MISSING_MAX
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::tests::{World, all_ready, name, postgres, spec};

    fn creating(state: &State, service: &str) -> bool {
        is_creating(state, &name(service), state.at)
    }

    fn applied() -> World {
        let mut world = World::new(3);
        world.apply_spec(&spec(postgres()));
        world
    }

    #[test]
    fn a_new_service_and_its_children_are_creating_until_all_members_are_ready() {
        let mut world = applied();
        let mut rounds = 0;
        while creating(&world.state, "pg-main") {
            assert!(world.state.services.keys().all(|service| creating(&world.state, service.as_str())));
            assert!(rounds < 1_000, "it never ends");
            world.round();
            rounds += 1;
        }
        assert!(rounds > 1 && all_ready(&world.state), "it ended after {rounds} rounds");
    }

    #[test]
    fn a_service_that_was_healthy_and_lost_everything_is_not_creating() {
        let web = json!({ "web": { "kind": "app", "image": "web:1", "replicas": 2 } });
        for (service, services) in [("pg-main", postgres()), ("web", web)] {
            let mut world = World::new(3);
            world.apply_spec(&spec(services));
            assert!(creating(&world.state, service));
            world.run_until("all are ready", |state| !creating(state, service));
            assert!(all_ready(&world.state));
            let mut state = world.state;
            state.members.values_mut().for_each(|member| member.observed = None);
            assert!(!creating(&state, service), "no member reports");
            state.members.retain(|_, _| false);
            assert!(!creating(&state, service), "no member is left");
            Arc::make_mut(&mut state.events).clear();
            assert!(!creating(&state, service), "the history has moved on");
        }
    }

    #[test]
    fn a_first_start_fails_with_a_lost_host_or_after_a_time_limit() {
        let mut world = applied();
        let late = Timestamp(world.state.at.0 + CREATING_MAX.0);
        assert!(!is_creating(&world.state, &name("pg-main"), late));
        world.run_until("members are placed", |state| state.members.len() >= 3);
        assert!(creating(&world.state, "pg-main"));
        world.down(1);
        assert!(!creating(&world.state, "pg-main"));
    }
}
