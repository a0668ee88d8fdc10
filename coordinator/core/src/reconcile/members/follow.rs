//! Moves a member to the host of the volumes that it mounts, by retiring it so that its slot is placed again.
//! Auxiliary members leave a draining host in the same way, because an operation would hold their owner.

use muster_model::ids::Name;
use muster_model::view::Scheduling;

use crate::facts::{has_secrets, layout_of, mass_failure_hold, policy_of};
use crate::kind::Affinity;
use crate::placement::scheduler::{beside, choose};
use crate::placement::shared_volumes::{absent_owner, mounts_retired, owners};
use crate::reconcile::fenced;
use crate::state::command::{Act, Command};
use crate::state::{Member, Service, State};

/// At most one command per service. It does not wait for operations: the replacement of an application may be waiting
/// for its job.
pub fn follow(state: &State) -> Vec<Command> {
    if mass_failure_hold(state).is_some() {
        return Vec::new();
    }
    let wanted = state.services.iter().filter(|(_, service)| service.removing.is_none());
    wanted.filter_map(|(name, service)| fenced(state, name, vec![stranded(state, name, service)?])).collect()
}

fn auxiliary(state: &State, name: &Name, service: &Service) -> Option<Act> {
    let why = |member: &Member| match policy_of(service).affinity {
        // The agent cannot quarantine a volume while this container mounts it.
        Affinity::Bound => {
            let is_beside = beside(state, service, member.slot.index) == Some(&member.host);
            (!is_beside || mounts_retired(state, member)).then_some("the member that it belongs to has left")
        }
        Affinity::Anywhere | Affinity::Coordinator => {
            state.hosts.get(&member.host).filter(|host| host.scheduling == Scheduling::Draining)?;
            choose(state, name, &layout_of(name, service)?, member.slot.index).ok()?;
            Some("its host is being drained")
        }
        Affinity::Near | Affinity::PlacedNear | Affinity::PlacedAt(_) => None,
    };
    state.members_of(name).into_values().find_map(|(member, row)| {
        Some(Act::Retire { member, why: why(row)?.to_owned(), destroy: false, lost: false })
    })
}

fn stranded(state: &State, name: &Name, service: &Service) -> Option<Act> {
    if policy_of(service).auxiliary {
        return auxiliary(state, name, service);
    }
    let owners = owners(service);
    owners.first()?;
    // Its own volumes would stay behind, which only an operator may decide.
    let layout = layout_of(name, service).filter(|layout| !layout.has_data)?;
    // As long as the volumes that it runs with exist, it stays until it can start on the other host.
    let can_move =
        |member: &Member| has_secrets(state, name) && choose(state, name, &layout, member.slot.index).is_ok();
    state.members_of(name).into_values().find_map(|(id, member)| {
        let owner = absent_owner(state, &owners, &member.host)?;
        let why = format!("it mounts volumes of {owner}, which is not on this host");
        (mounts_retired(state, member) || can_move(member)).then_some(Act::Retire {
            member: id,
            why,
            destroy: false,
            lost: false,
        })
    })
}
