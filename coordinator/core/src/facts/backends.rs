//! Determines which members of a routed service receive requests.

use muster_model::ids::{MemberId, Name};

use super::{peer, policy_of};
use crate::kind::Peer;
use crate::kinds::gateway::Settings;
use crate::kinds::gateway::routes::is_gateway;
use crate::state::{Host, Member, Phase, Service, State};

/// The members that gateways send new requests to, by slot.
///
/// These are the members that serve, without those that are being drained. If none is known to serve, they are all that
/// might, and the gateways' own health checks decide. A standby is none until it is known to be ready, because its takeover
/// can be undone until then.
#[must_use]
pub fn backends(state: &State, service: &Name) -> Vec<Peer> {
    let takes_part = |member: &Member| matches!(member.phase, Phase::Active | Phase::Outgoing);
    let members = state.members.of(service);
    let mut candidates: Vec<(MemberId, &Member)> = members
        .filter(|(_, member)| {
            member.started && member.drain.is_none() && member.origin.is_none() && takes_part(member)
        })
        .collect();
    let preferred: [fn(&State, &Member) -> bool; 2] = [may_receive, host_works];
    if let Some(fits) = preferred.iter().find(|fits| candidates.iter().any(|(_, member)| fits(state, member)))
    {
        candidates.retain(|(_, member)| fits(state, member));
    }
    candidates.sort_by_key(|(id, member)| (member.slot.index, *id));
    candidates.into_iter().filter_map(|(id, member)| peer(state, id, member)).collect()
}

/// Whether the members of a service are drained before they are stopped: it is an app with routes, or a gateway with a
/// managed entry point.
#[must_use]
pub fn is_routed(service: &Service) -> bool {
    !service.spec.routes.is_empty() && policy_of(service).independent_members
        || is_gateway(&service.spec) && Settings::of(&service.spec).entry.is_managed()
}

/// Whether a member is known to be ready in the container that it is planned to have.
#[must_use]
pub fn serves(state: &State, member: &Member) -> bool {
    member.started && host_works(state, member) && member.seen().is_some_and(|seen| seen.ready)
}

/// Whether a member serves, or has run and only awaits the first report of a restarted agent.
#[must_use]
pub fn may_receive(state: &State, member: &Member) -> bool {
    let stayed_up = |host: &Host| host.works() && host.since <= member.observed_at;
    let unreported = member.started && member.observed.is_none() && member.last_start.is_some();
    serves(state, member) || unreported && state.hosts.get(&member.host).is_some_and(stayed_up)
}

fn host_works(state: &State, member: &Member) -> bool {
    state.hosts.get(&member.host).is_some_and(Host::works)
}
