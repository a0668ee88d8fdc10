//! Connects to the machines of an existing platform.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use muster_model::ids::{HostId, Name};
use muster_model::view::{CoordinatorDetail, HostView};

use super::facts::Facts;
use super::server;
use crate::app::App;
use crate::client::Client;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::setup::record::Record;
use crate::ssh::destination::{Destination, HostArgument, Overrides};
use crate::ssh::remote::Remote;

/// A machine with an agent or a coordinator of the platform.
pub struct Machine {
    /// The name of its host or coordinator.
    pub name: Name,
    /// The open connection.
    pub remote: Remote,
    /// What is installed there.
    pub facts: Facts,
}

/// Connects to the given and the remembered destinations, and finds every agent and coordinator among them by its id.
///
/// # Errors
/// A destination is unknown or does not work.
pub async fn connect(
    app: &App,
    client: &Client,
    (given, ssh_config): (&[Destination], Option<&Path>),
    hosts: &[HostView],
    coordinators: &[CoordinatorDetail],
) -> Result<Vec<Machine>> {
    let path = app.context_path()?;
    let mut record = Record::load(&path)?;
    record.use_ssh_config(ssh_config)?;
    let id = client.platform_id().await?;
    let mut machines: Vec<Machine> = Vec::new();
    let given: Vec<Option<Destination>> = given.iter().cloned().map(Some).collect();
    inspect(app, &record, given, &id, &mut machines).await?;
    let named = coordinators.iter().filter_map(|one| one.name.as_ref());
    let names: BTreeSet<&Name> = hosts.iter().map(|host| &host.name).chain(named).collect();
    let missing = names.into_iter().filter(|name| machines.iter().all(|machine| machine.name != **name));
    let remembered = missing.filter_map(|name| record.hosts.get(name).cloned()).collect();
    inspect(app, &record, remembered, &id, &mut machines).await?;

    let has_agent = |id: &HostId| {
        machines.iter().any(|one| one.facts.agent.as_ref().is_some_and(|agent| agent.host == *id))
    };
    let has_node =
        |id| machines.iter().any(|one| one.facts.coordinator.as_ref().is_some_and(|own| own.node == id));
    let hosts = hosts.iter().filter(|host| !has_agent(&host.id));
    let coordinators = coordinators.iter().filter(|one| !has_node(one.id));
    let endpoints = coordinators.clone().filter_map(|one| Some(clean(one.endpoint.rsplit_once(':')?.0)));
    let addresses = BTreeSet::from_iter(hosts.clone().map(|host| clean(&host.address)).chain(endpoints));
    let hosts = hosts.map(|host| format!("host {} ({})", host.name, clean(&host.address)));
    let unknown: Vec<String> =
        hosts.chain(coordinators.map(|one| format!("coordinator {}", clean(&one.endpoint)))).collect();
    if !unknown.is_empty() {
        let message = format!("no SSH destination is known for {}", unknown.join(", "));
        let options = String::from_iter(addresses.iter().map(|address| format!(" --ssh root@{address}")));
        let hint = format!("pass the destinations once, with the user that you log in as:{options}");
        return Err(Failure::new(Exit::Refused, message).hint(hint).into());
    }
    record.hosts.extend(machines.iter().map(|one| (one.name.clone(), one.remote.destination().cloned())));
    if let Err(error) = record.store(&path) {
        app.console.note(format!("warning: the SSH destinations are not remembered: {error}"));
    }
    machines.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(machines)
}

async fn inspect(
    app: &App,
    record: &Record,
    destinations: Vec<Option<Destination>>,
    platform_id: &str,
    machines: &mut Vec<Machine>,
) -> Result<()> {
    let argument = |destination| HostArgument { destination, overrides: Overrides::default() };
    let hosts: Vec<HostArgument> = destinations.into_iter().map(argument).collect();
    for (remote, facts) in server::inspect(&hosts, record.ssh_config.as_deref(), &app.console).await? {
        let agent = facts.agent.as_ref().map(|agent| agent.name.clone());
        let name = agent.or_else(|| Some(facts.coordinator.as_ref()?.name.clone()));
        let name = name.filter(|_| facts.platforms().all(|(_, id)| id == platform_id)).ok_or_else(|| {
            Failure::new(Exit::Refused, format!("{} is not a host of this platform", remote.label()))
                .hint("`muster host ls` lists the hosts; `muster host add` adds one")
        })?;
        if machines.iter().all(|known| known.facts.machine != facts.machine) {
            machines.push(Machine { name, remote, facts });
        }
    }
    Ok(())
}
