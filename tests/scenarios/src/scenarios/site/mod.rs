//! What a whole site needs to survive a lost host: an entry point that follows health, and volumes that outlive their host.

mod bind;
mod entry;
mod health;
mod imported;
mod ipv6;
mod standby;
mod unreachable;
mod visitor;
pub mod volumes;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::StandbyView;
use muster_testbed::Host;

use crate::clock::wait;
use crate::platform::Platform;
use crate::scenarios::network::audiences::container;
use crate::suite::{Effect, Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "entry-dns",
        what: "BIND's records follow the gateways and leave foreign ones alone; DNS-01 issues a wildcard; apps reach the public name; route options work; a closed port 80 and a wrong A record fail `doctor` and reach a receiver",
        images: &["traefik"],
        runs: 3,
        act: entry::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "entry-ipv6",
        what: "over IPv6, a visitor gets the site with an ACME certificate and under its own address; AAAA records follow health",
        images: &["traefik"],
        runs: 3,
        effect: Effect::Spends,
        act: ipv6::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "true-health",
        what: "health is reported correctly for an unusable floating address, flushed firewall rules, warnings, too little memory for Redis and missing reports",
        images: &["mariadb-11", "redis-8", "traefik"],
        act: health::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "volume-move",
        what: "replace and drain move a shared volume without loss, and one command fails over to its standby",
        tier: Tier::Commit,
        runs: 3,
        act: volumes::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "standby-upkeep",
        what: "freezes leave an app ready; maintenance moves it and leaves nothing behind; a move sends no holes; a lost host with a full disk costs at most 5 s of writes",
        act: standby::run,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "site-floating",
        what: "imported WordPress and SQLite apps on a floating address survive the loss of each host, and a partition",
        images: &["mariadb-11", "traefik", "wordpress"],
        medians: &[("longest_gap_s", 15.0)],
        act: imported::on_floating_address,
        ..Scenario::DEFAULT
    },
    Scenario {
        name: "site-dns",
        what: "imported WordPress and SQLite apps behind managed DNS records with a TTL of 5 s survive the loss of each host, and a partition",
        images: &["mariadb-11", "traefik", "wordpress"],
        medians: &[("longest_gap_s", 20.0)],
        act: imported::by_dns,
        ..Scenario::DEFAULT
    },
];

pub const SOON: Duration = Duration::from_secs(180);

/// The host and the container of a service's first member.
pub fn place_of(platform: &Platform, service: &str) -> Result<(Host, String)> {
    let view = platform.wait_healthy(service, SOON)?;
    let member = view.members.iter().find(|member| member.ready).context("no ready member")?;
    let host = platform.testbed.host(member.host.as_str())?;
    container(&host, member).map(|name| (host, name))
}

/// Runs a script in that container.
pub fn shell(platform: &Platform, service: &str, script: &str) -> Result<String> {
    let (host, name) = place_of(platform, service)?;
    host.docker(&["exec", &name, "sh", "-ec", script], SOON)
}

/// Waits for a standby copy that shows a later instant than the present one.
pub fn fresh_standby(platform: &Platform, service: &str) -> Result<StandbyView> {
    let now = crate::clock::now_ms();
    wait("a fresh standby copy", 3 * SOON, || {
        let standby = platform.service(service)?.standby.pop().context("no standby")?;
        ensure!(standby.as_of.is_some_and(|at| at.0 > now + 1_000), "{standby:?}");
        Ok(standby)
    })
}

pub fn remove(platform: &Platform, services: &[&str]) -> Result<()> {
    services.iter().try_for_each(|name| {
        platform.cli.run(&["--yes", "service", "remove", name, "--destroy-data"]).map(drop)
    })
}
