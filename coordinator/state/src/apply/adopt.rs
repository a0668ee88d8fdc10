//! Adopts a service that was found on hosts after a recovery, with all its parts or not at all.

use std::sync::Arc;

use muster_model::ids::MemberId;

use super::{Refusal, acts, event, reason, refusals, unfit, unknown};
use crate::state::command::{Adoption, LogMeta, Rejected};
use crate::state::{Member, Service, State};

/// The limit for adopted member IDs. No real platform reaches it, and it leaves IDs for new members.
const NUMBER_MAX: MemberId = MemberId(u64::MAX / 2);

/// Adopts a service that was found on hosts. Works on a copy, so that a rejection changes nothing.
pub fn service(state: &mut State, found: &Adoption, meta: LogMeta) -> Result<(), Refusal> {
    let mut next = state.clone();
    for (name, row) in &found.services {
        if next.services.contains_key(name) {
            return Err(Rejected::Exists { what: "service".to_owned(), name: name.to_string() }.into());
        }
        next.services.insert(name.clone(), Service { version: meta.index, ..row.clone() });
    }
    write(&mut next, found, meta);
    for (host, block) in &found.blocks {
        acts::take_blocks(&mut next, host, std::slice::from_ref(block))?;
    }
    for (id, row) in &found.members {
        member(&mut next, *id, row)?;
    }
    next.secrets.extend(found.secrets.clone());
    super::claims::refresh(&mut next, meta);
    event(&mut next, meta, found.service.as_str(), &reason::service_adopted());
    *state = next;
    Ok(())
}

/// Adds the service to the platform's spec too; otherwise it would count as removed from the spec.
fn write(state: &mut State, found: &Adoption, meta: LogMeta) {
    let Some(platform) = &mut state.platform else { return };
    let mut whole = (*platform.spec).clone();
    if let Some(row) = found.services.get(&found.service) {
        whole.services.insert(found.service.clone(), (*row.spec).clone());
    }
    whole.networks.extend(found.networks.clone());
    whole.secrets.extend(found.declared.clone());
    platform.spec = Arc::new(whole);
    platform.spec_index = meta.index;
}

fn member(state: &mut State, id: MemberId, row: &Member) -> Result<(), Refusal> {
    if state.members.contains_key(&id) {
        return Err(unfit(&refusals::member_id_in_use(id)));
    }
    if id > NUMBER_MAX {
        return Err(unfit(&refusals::member_id_invalid(id)));
    }
    if !state.services.contains_key(&row.slot.service) {
        return Err(unknown("service", &row.slot.service));
    }
    let host = state.hosts.get(&row.host).ok_or_else(|| unknown("host", &row.host))?;
    acts::refuse_taken(state, &row.host, host.name.as_str(), &row.addresses)?;
    state.members.insert(id, row.clone());
    state.next_member = state.next_member.max(id.next());
    Ok(())
}
