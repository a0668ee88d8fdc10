//! Looks up a host, and sets its scheduling state.

use anyhow::Result;
use muster_model::ids::{HostId, Name};
use muster_model::view::{HostView, PlatformView};
use muster_proto::control::SetSchedulingRequest;

use crate::client::{CALL_RETRY, Client};
use crate::exit::{Exit, Failure};

pub fn find<'a>(view: &'a PlatformView, name: &Name) -> Result<&'a HostView> {
    let is_it = |host: &&HostView| host.name == *name || host.id.as_str() == name.as_str();
    view.hosts.iter().find(is_it).ok_or_else(|| {
        let known = view.hosts.iter().map(|host| host.name.as_str());
        let hint = match muster_spec::nearest(name.as_str(), known) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "`muster host ls` lists the hosts".to_owned(),
        };
        Failure::new(Exit::Error, format!("no host `{name}`")).code("not-found").hint(hint).into()
    })
}

/// Resolves a host's name or id to its name. The API accepts only names.
pub async fn named(client: &Client, host: &Name) -> Result<Name> {
    if HostId::new(host.as_str()).is_err() {
        return Ok(host.clone());
    }
    Ok(find(&client.status(CALL_RETRY).await?, host)?.name.clone())
}

pub async fn set(client: &Client, name: &Name, scheduling: &str, accept_outage: bool) -> Result<u64> {
    let request = SetSchedulingRequest {
        caller: client.caller(),
        host: name.to_string(),
        scheduling: scheduling.to_owned(),
        accept_outage,
    };
    let changed =
        client.call(CALL_RETRY, async |mut control| control.set_scheduling(request.clone()).await).await?;
    Ok(changed.index)
}
