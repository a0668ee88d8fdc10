//! Gives database members the leases that their kinds ask for, and moves those to grantors that are up (ADR 64).

use muster_model::capabilities::MEMBER_LEASES;
use muster_model::ids::{HostId, MemberId};

use crate::facts::{kind_of, leases};
use crate::kind::Fencing;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Member, State};

/// At most one command per service.
pub fn lease(state: &State) -> Vec<Command> {
    let commands = state.services.iter().filter_map(|(name, service)| {
        let kind = kind_of(service)?.fencing()?;
        let acts = state.members_of(name).into_values().filter_map(|(id, row)| change(state, kind, id, row));
        fenced(state, name, acts.collect())
    });
    commands.collect()
}

fn change(state: &State, kind: &dyn Fencing, member: MemberId, row: &Member) -> Option<Act> {
    // Safety: a host that is down enforces the lease that it has, so that is the one whose expiry counts.
    let host =
        state.hosts.get(&row.host).filter(|host| host.is_up() && !leases::is_revoked(state, member, row))?;
    let is_wanted = MEMBER_LEASES.is_available(state.format, &host.facts)
        && row.rendering.as_ref().is_some_and(|it| kind.wants_lease(&it.rendered));
    let has_peer = |id: &HostId| state.members_on(id).any(|(_, peer)| peer.is_of(&row.slot.service));
    let wanted =
        || leases::choose(state, &row.host, row.lease.as_deref().cloned(), leases::term(state)?, has_peer);
    // With a single grantor, the loss of that host would stop a healthy primary.
    let lease =
        is_wanted.then(wanted).flatten().filter(|it| it.grantors.len() == leases::GRANTORS).map(Box::new);
    (lease != row.lease).then_some(Act::Lease { member, lease })
}
