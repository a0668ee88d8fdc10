//! Changes to the entry point of a gateway.

use std::net::IpAddr;
use std::sync::Arc;

use muster_model::ids::Name;

use super::{Refusal, event, unknown};
use crate::state::command::LogMeta;
use crate::state::{Entry, State};

muster_model::reasons! {
    "entry-changed" fn changed(hosts: &str) => "sending clients to {hosts}";
    "entry-published" fn published(addresses: &str) => "DNS now lists {addresses}";
    "entry-provider-failed" fn failed(error: &str) => "cannot update the entry point: {error}";
}

pub fn set(state: &mut State, name: &Name, new: &Arc<Entry>, meta: LogMeta) -> Result<(), Refusal> {
    let service = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    let old = std::mem::replace(&mut service.entry, Arc::clone(new));
    let hosts: Vec<String> = new.hosts.iter().map(|host| state.host_name(host)).collect();
    let addresses: Vec<String> = new.published.iter().map(ToString::to_string).collect();
    let notes = [
        (old.hosts != new.hosts && !hosts.is_empty()).then(|| changed(&hosts.join(", "))),
        (old.published != new.published && new.published.iter().any(IpAddr::is_ipv4))
            .then(|| published(&addresses.join(", "))),
        new.dns_problem.as_deref().filter(|_| old.dns_problem.is_none()).map(failed),
        new.floating_problem.as_deref().filter(|_| old.floating_problem.is_none()).map(failed),
    ];
    notes.iter().flatten().for_each(|note| event(state, meta, name.as_str(), note));
    Ok(())
}
