//! A connected and inspected host, with the name, address and roles that it will have.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::Result;
use futures::future::join_all;
use muster_model::ids::Name;
use muster_model::view::HostView;

use super::address::{self, Candidates};
use super::facts::Facts;
use super::{COORDINATOR_PORT, all};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::setup::record::Record;
use crate::ssh::destination::HostArgument;
use crate::ssh::remote::Remote;

/// One host of the command line.
pub struct Server {
    /// The connection.
    pub remote: Remote,
    /// Its state before any change.
    pub facts: Facts,
    /// Its name in the platform.
    pub name: Name,
    /// Where other hosts reach it.
    pub address: Ipv4Addr,
    /// Its failure domain. By default, each host is its own.
    pub zone: Option<String>,
    /// The labels that it joins with.
    pub labels: std::collections::BTreeMap<String, String>,
    /// It is, or becomes, a coordinator.
    pub is_coordinator: bool,
}

impl Server {
    /// Where its coordinator listens.
    #[must_use]
    pub fn endpoint(&self) -> String {
        let existing = self.facts.coordinator.as_ref().map(|coordinator| coordinator.advertise.to_string());
        existing.unwrap_or_else(|| format!("{}:{COORDINATOR_PORT}", self.address))
    }

    /// The host's argument with one more setting, for hints.
    #[must_use]
    pub fn with_setting(&self, setting: &str) -> String {
        with_setting(&self.remote, setting)
    }
}

fn with_setting(remote: &Remote, setting: &str) -> String {
    remote
        .destination()
        .map_or_else(|| format!("--local={setting}"), |destination| format!("{destination},{setting}"))
}

/// Logs in to each host in turn, since each may prompt, and then inspects all at once.
///
/// # Errors
/// A host cannot be reached or inspected; all of them are named.
pub async fn inspect(
    hosts: &[HostArgument],
    config: Option<&Path>,
    console: &Console,
) -> Result<Vec<(Remote, Facts)>> {
    let mut remotes = Vec::new();
    for host in hosts {
        if let Some(destination) = &host.destination {
            console.note(format!("Connecting to {destination}"));
        }
        remotes.push(Remote::connect(host.destination.as_ref(), config, console).await);
    }
    let remotes = all(remotes)?;
    let facts = all(join_all(remotes.iter().map(Facts::read)).await)?;
    Ok(remotes.into_iter().zip(facts).collect())
}

/// Gives each inspected host its name and address. One that has joined keeps what the platform knows (`joined`).
///
/// # Errors
/// A name or an address cannot be detected, or the operator's differs from the one that the host joined with.
pub async fn identify(
    hosts: &[HostArgument],
    inspected: Vec<(Remote, Facts)>,
    joined: &[HostView],
) -> Result<Vec<Server>> {
    let view_of = |facts: &Facts| {
        joined.iter().find(|view| facts.agent.as_ref().is_some_and(|agent| agent.host == view.id))
    };
    let joined_address = |facts: &Facts| {
        let coordinator = || address::ipv4(facts.coordinator.as_ref()?.advertise.ip());
        view_of(facts).and_then(|view| view.address.parse().ok()).or_else(coordinator)
    };
    let candidates = hosts.iter().zip(&inspected).map(|(host, (remote, facts))| {
        Candidates::of(
            remote,
            host.overrides.address.or_else(|| joined_address(facts)),
            facts.addresses.clone(),
        )
    });
    let addresses = address::choose(&join_all(candidates).await);
    let servers = hosts.iter().zip(inspected).zip(addresses).map(|((host, (remote, facts)), address)| {
        let refuse = |message: String, hint: String| {
            anyhow::Error::from(
                Failure::new(Exit::Refused, format!("{}: {message}", remote.label())).hint(hint),
            )
        };
        let missing = |what: &str, setting: &str| {
            refuse(
                format!("cannot detect its {what}"),
                format!("specify it: {}", with_setting(&remote, setting)),
            )
        };
        let fixed = |value: String| {
            let hint = "omit the setting, or see docs/guides/hosts.md".to_owned();
            refuse(format!("it has joined as {value}, which this command does not change"), hint)
        };
        let joined_name = facts.agent.as_ref().map(|agent| agent.name.clone());
        let name = (host.overrides.name.clone().or_else(|| joined_name.clone()))
            .or_else(|| facts.coordinator.as_ref().map(|coordinator| coordinator.name.clone()))
            .or_else(|| address::name_of(&facts.hostname))
            .ok_or_else(|| missing("name", "name=NAME"))?;
        let address = address.ok_or_else(|| missing("IPv4 address", "address=IP"))?;
        if let Some(joined) = joined_name.filter(|joined| *joined != name) {
            return Err(fixed(joined.to_string()));
        }
        if let Some(joined) = joined_address(&facts).filter(|joined| *joined != address) {
            return Err(fixed(joined.to_string()));
        }
        let (zone, joined_zone) =
            (host.overrides.zone.clone(), view_of(&facts).map(|view| view.zone.clone()));
        if let Some(joined) =
            joined_zone.as_ref().filter(|joined| zone.as_ref().is_some_and(|zone| zone != *joined))
        {
            return Err(fixed(format!("part of zone {joined}")));
        }
        let zone = zone.or_else(|| joined_zone.filter(|zone| zone != name.as_str()));
        let is_coordinator = facts.coordinator.is_some();
        Ok(Server {
            remote,
            facts,
            name,
            address,
            zone,
            labels: host.overrides.labels.clone(),
            is_coordinator,
        })
    });
    all(servers.collect())
}

/// Makes hosts coordinators until there are `count`, in their order but preferring zones that have none.
pub fn choose_coordinators(servers: &mut [Server], count: usize) {
    for new_zones_only in [true, false] {
        for index in 0..servers.len() {
            let chosen: Vec<&Server> = servers.iter().filter(|server| server.is_coordinator).collect();
            let zone = &servers[index].zone;
            let is_covered = zone.is_some() && chosen.iter().any(|server| server.zone == *zone);
            if chosen.len() < count && !(new_zones_only && is_covered) {
                servers[index].is_coordinator = true;
            }
        }
    }
}

/// Records how these hosts are reached; with `tunnel`, their coordinators too.
pub fn remember(record: &mut Record, servers: &[Server], tunnel: bool) {
    for server in servers {
        let destination = server.remote.destination().cloned();
        if let Some(destination) = destination.clone().filter(|_| tunnel && server.is_coordinator) {
            record.tunnels.insert(server.endpoint(), destination);
        }
        record.hosts.insert(server.name.clone(), destination);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::elf::{Architecture, tests::header};

    /// An empty amd64 host that passes every check.
    pub fn server(number: u8) -> Server {
        let facts = Facts {
            kernel: "Linux".to_owned(),
            machine: number.to_string(),
            architecture: Architecture::of(&header(62)),
            glibc: Some("2.36".to_owned()),
            has_systemd: true,
            has_wireguard: true,
            tools: ["apt-get".to_owned()].into(),
            ..Facts::default()
        };
        let (name, address) = (Name::new(format!("h{number}")).unwrap(), [203, 0, 113, number].into());
        let (remote, labels) = (Remote::unprivileged(), [].into());
        Server { remote, facts, name, address, zone: None, labels, is_coordinator: false }
    }

    #[test]
    fn coordinators_spread_over_zones() {
        let chosen = |zones: &[&str], count| {
            let zoned =
                |(number, zone): (u8, &&str)| Server { zone: Some((*zone).to_owned()), ..server(number) };
            let mut servers: Vec<Server> = (1..).zip(zones).map(zoned).collect();
            choose_coordinators(&mut servers, count);
            servers
                .iter()
                .filter(|one| one.is_coordinator)
                .map(|one| one.name.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(chosen(&["a", "a", "b", "c"], 3), ["h1", "h3", "h4"]);
        assert_eq!(chosen(&["a", "a", "a", "b"], 3), ["h1", "h2", "h4"]);
        assert_eq!(chosen(&["a", "b"], 1), ["h1"]);
    }
}
