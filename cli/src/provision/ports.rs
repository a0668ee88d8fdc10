//! Tests the paths to the coordinators, measures their round trip, and names the rules that open a closed port.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::Result;
use futures::future::join_all;
use muster_model::spec::MeshSpec;

use super::firewall::{Firewall, Port};
use super::problem::Problem;
use super::server::Server;
use super::{COORDINATOR_PORT, all};
use crate::ssh::remote::quote;

const CONNECT: Duration = Duration::from_secs(5);

/// How to open ports of a host, in its own firewall and in the provider's.
#[must_use]
pub fn how_to_open(host: &str, firewall: Option<&Firewall>, ports: &[Port]) -> String {
    let list: Vec<String> = ports.iter().map(|(number, protocol)| format!("{number}/{protocol}")).collect();
    let provider = format!(
        "allow incoming {} to {host} in the provider's firewall or security group",
        list.join(" and ")
    );
    match firewall {
        Some(firewall) => {
            format!("on {host}, as root: {}\nif there is one, also {provider}", firewall.command(ports))
        }
        None => provider,
    }
}

/// The outcome of connecting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// Accepted.
    Open,
    /// Nothing listens, or a firewall pretends so.
    Refused,
    /// No response, or an ICMP error.
    Blocked,
}

/// The path from a host, or from this machine, to a coordinator's port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path {
    /// The host that connected.
    pub from: String,
    /// The coordinator's address and port.
    pub to: String,
    /// The best outcome of several attempts.
    pub state: State,
    /// The shortest time to a response.
    pub round_trip: Option<Duration>,
}

/// Connects from every host to every endpoint. A host also connects to its own: its agent will, and NAT may prevent it.
///
/// # Errors
/// An SSH connection fails.
pub async fn from_hosts(servers: &[Server], endpoints: &[String]) -> Result<Vec<Path>> {
    let arguments: Vec<String> = endpoints.iter().map(|endpoint| quote(endpoint)).collect();
    let script = quote(include_str!("connect.sh"));
    let script =
        format!("if command -v bash >/dev/null; then bash -c {script} - {}; fi", arguments.join(" "));
    let outputs = join_all(servers.iter().map(|server| server.remote.run("test its network", &script))).await;
    let mut paths = Vec::new();
    for (server, output) in servers.iter().zip(all(outputs)?) {
        paths.extend(endpoints.iter().filter_map(|endpoint| parse(server.name.as_str(), endpoint, &output)));
    }
    Ok(paths)
}

fn parse(from: &str, to: &str, output: &str) -> Option<Path> {
    let attempts = output.lines().filter_map(|line| {
        let (state, micros) = line.strip_prefix(to)?.strip_prefix(' ')?.split_once(' ')?;
        let state = match state {
            "open" => State::Open,
            "refused" => State::Refused,
            _ => State::Blocked,
        };
        Some((state, micros.parse().ok().filter(|micros| *micros > 0).map(Duration::from_micros)))
    });
    let (state, round_trip) = attempts.min()?;
    Some(Path { from: from.to_owned(), to: to.to_owned(), state, round_trip })
}

/// Connects from this machine to every endpoint.
pub async fn from_here(endpoints: &[String]) -> Vec<Path> {
    let connect = async |endpoint: &String| {
        let state = match tokio::time::timeout(CONNECT, tokio::net::TcpStream::connect(endpoint)).await {
            Ok(Ok(_)) => State::Open,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => State::Refused,
            _ => State::Blocked,
        };
        Path { from: HERE.to_owned(), to: endpoint.clone(), state, round_trip: None }
    };
    join_all(endpoints.iter().map(connect)).await
}

/// [`Path::from`] of this machine.
const HERE: &str = "this machine";

/// One problem for each coordinator with a closed port. A refusal counts only if the coordinator is `listening`.
#[must_use]
pub fn closed(servers: &[Server], paths: &[Path], listening: bool) -> Vec<Problem> {
    let is_closed =
        |path: &&Path| path.state == State::Blocked || (listening && path.state == State::Refused);
    let mut sources = std::collections::BTreeMap::<&str, Vec<&str>>::new();
    for path in paths.iter().filter(is_closed) {
        sources.entry(&path.to).or_default().push(&path.from);
    }
    let problem = |(endpoint, sources): (&str, Vec<&str>)| {
        let server = servers.iter().find(|server| server.endpoint() == endpoint);
        let host = server.map_or(endpoint, |server| server.name.as_str());
        let port =
            endpoint.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(COORDINATOR_PORT);
        // Whatever closes this port probably closes the mesh's too.
        let ports = [(port, "tcp"), (MeshSpec::default().port, "udp")];
        let mut fix = how_to_open(host, server.and_then(|server| server.facts.firewall.as_ref()), &ports);
        if sources == [HERE] {
            fix.push_str("\nor pass --tunnel, so that `muster` reaches the coordinators through SSH");
        } else if let Some(server) = server.filter(|server| !server.facts.addresses.contains(&server.address))
        {
            let setting = server.with_setting("address=IP");
            fix.push_str(&format!(
                "\n{host} is behind NAT; if the hosts share a private network, use that: {setting}"
            ));
        }
        let message = format!("port {port}/tcp ({endpoint}) cannot be reached from {}", sources.join(", "));
        Problem::new(host, "ports", message, fix)
    };
    sources.into_iter().map(problem).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provision::server::tests::server;

    #[tokio::test]
    async fn open_and_refused_ports_both_give_a_round_trip() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let unused = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let endpoints = [listener.local_addr().unwrap().to_string(), unused.to_string()];
        let paths = from_hosts(&[server(1)], &endpoints).await.unwrap();
        assert!(paths.iter().all(|path| path.round_trip.is_some()), "{paths:?}");
        for paths in [paths, from_here(&endpoints).await] {
            assert_eq!(
                paths.iter().map(|path| path.state).collect::<Vec<_>>(),
                [State::Open, State::Refused]
            );
        }
    }

    #[test]
    fn a_closed_port_comes_with_the_rule_of_the_hosts_firewall() {
        let fix = |firewall: &str, state: &str, listening| {
            let mut host = server(1);
            host.facts.firewall = Firewall::parse(firewall);
            let path = parse("h2", "203.0.113.1:7400", &format!("203.0.113.1:7400 {state} 0\n")).unwrap();
            closed(&[host], &[path], listening).pop().map(|problem| problem.fix)
        };
        for (firewall, rule) in [
            ("ufw", "`ufw allow 7400/tcp && ufw allow 51820/udp`"),
            ("firewalld", "firewall-cmd --permanent --add-port=7400/tcp"),
            ("iptables", "iptables -I INPUT -p tcp --dport 7400 -j ACCEPT"),
            ("nftables inet filter input", "nft insert rule inet filter input tcp dport 7400 accept"),
            ("", "7400/tcp and 51820/udp to h1 in the provider's firewall"),
        ] {
            assert!(fix(firewall, "blocked", false).unwrap().contains(rule), "{firewall}");
        }
        assert_eq!(fix("ufw", "refused", false), None);
        assert!(fix("ufw", "refused", true).is_some());
    }
}
