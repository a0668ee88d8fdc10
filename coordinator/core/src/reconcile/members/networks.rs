//! Reserves addresses in the networks that members are about to join, and releases those in networks that they have left.

use muster_model::ids::{MemberId, Name};
use muster_model::plan::Attachment;

use super::revision::start_revision;
use crate::apply::apply;
use crate::facts::{kind_of, layout_of, policy_of};
use crate::placement::scheduler::missing_addresses;
use crate::reconcile::fenced;
use crate::state::command::{Act, Command, LogMeta};
use crate::state::format::FORMAT_4;
use crate::state::{Member, Phase, Service, State};

/// At most one command per service. Each reservation is applied to a copy, so that the next one gets other addresses.
pub fn networks(state: &State) -> Vec<Command> {
    if state.format < FORMAT_4 {
        return Vec::new();
    }
    let (mut copy, mut commands) = (None, Vec::new());
    let meta = LogMeta { index: state.index, at: state.at };
    for (name, service) in
        state.services.iter().filter(|(_, row)| row.removing.is_none() && policy_of(row).changes_networks)
    {
        let Some(newest) = layout_of(name, service) else { continue };
        let mut acts = Vec::new();
        for (id, member) in
            state.members.of(name).filter(|(_, row)| matches!(row.phase, Phase::Active | Phase::Incoming))
        {
            let first = start_networks(state, service, member);
            let needed = first.as_ref().unwrap_or(&newest.networks);
            let Some(act) = reserve(copy.as_ref().unwrap_or(state), id, member, needed) else { continue };
            let trial = copy.get_or_insert_with(|| state.clone());
            if fenced(trial, name, vec![act.clone()])
                .is_some_and(|command| apply(trial, &command, meta).is_ok())
            {
                acts.push(act);
            }
        }
        commands.extend(fenced(state, name, acts));
    }
    commands
}

/// The networks of a member that starts at an earlier revision.
fn start_networks(state: &State, service: &Service, member: &Member) -> Option<Vec<Name>> {
    if member.started {
        return None;
    }
    let spec = service.spec_at(start_revision(state, member)?)?;
    Some(kind_of(service)?.layout(&member.slot.service, spec).networks)
}

fn reserve(state: &State, id: MemberId, member: &Member, needed: &[Name]) -> Option<Act> {
    let old_container_may_run = member.started && member.seen().is_none();
    let is_kept = |held: &&Attachment| {
        old_container_may_run
            || needed.contains(&held.network)
            || member.pending.as_ref().is_some_and(|pending| pending.addresses.contains(held))
    };
    let (new, blocks) = missing_addresses(state, member, needed).ok()?;
    let addresses: Vec<Attachment> = member.reserved.iter().filter(is_kept).cloned().chain(new).collect();
    (addresses != member.reserved).then_some(Act::Reserve { member: id, addresses, blocks })
}
