//! Warns about members that require an encrypted host and are on another one. They are never moved for it.

use crate::placement::scheduler::not_encrypted;
use crate::state::State;

/// One notice for each service and host.
pub(crate) fn notices(state: &State) -> Vec<String> {
    let mut notices = Vec::new();
    for (name, _) in state.services.iter().filter(|(_, row)| row.parent.is_none() && row.spec.place.encrypted)
    {
        for (id, host) in &state.hosts {
            let Some(why) = not_encrypted(host) else { continue };
            let here = state.members_on(id).map(|(_, member)| member);
            let here = here.filter(|member| member.is_planned() && state.root(&member.slot.service) == name);
            let slots: Vec<String> = here.map(|member| member.slot.to_string()).collect();
            if !slots.is_empty() {
                notices.push(format!(
                    "{name} requires encrypted hosts, but host {} with {} is {why}; see docs/guides/encryption-at-rest.md",
                    host.name,
                    slots.join(", ")
                ));
            }
        }
    }
    notices
}
