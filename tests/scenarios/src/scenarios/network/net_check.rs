//! `muster net check` on real tunnels must report each fault at its location, with a hint, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use muster_model::link::NetView;
use muster_model::network::Mesh;
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::security::exposure::plan;
use crate::suite::Scenario;

pub const NET_CHECK: Scenario = Scenario {
    name: "net-check",
    what: "`net check` reports exactly the fault for a partition, a closed UDP port, a small path MTU and disabled forwarding",
    runs: 3,
    act: net_check,
    ..Scenario::DEFAULT
};

/// Hosts probe their links, and WireGuard retries a handshake, every 5 s.
const SOON: Duration = Duration::from_secs(60);
/// WireGuard adds 60 bytes, so a path that allows only 20 more than the mesh's MTU drops full packets.
const NARROWER: u16 = 20;
const FORWARDING: &str = "/proc/sys/net/ipv4/ip_forward";

/// The expected findings, each with its hint.
#[derive(Default)]
struct Wrong {
    /// By source and destination host.
    ways: BTreeMap<(String, String), String>,
    /// A finding about one host.
    host: Option<(String, &'static str)>,
}

impl Wrong {
    /// Expects a finding in both directions between a host and each of the others. `remedy` gets the destination's name.
    fn between(host: &Host, others: &[&Host], remedy: impl Fn(&str) -> String) -> Self {
        let mut ways = BTreeMap::new();
        for other in others {
            for (from, to) in [(host.name(), other.name()), (other.name(), host.name())] {
                ways.insert((from.to_owned(), to.to_owned()), remedy(to));
            }
        }
        Self { ways, host: None }
    }
}

/// Runs `net check`, and requires a cell for each pair of hosts and exactly the expected findings.
fn look(platform: &Platform, mesh: &Mesh, wrong: &Wrong) -> Result<NetView> {
    let out = platform.cli.output(&["-o", "json", "net", "check"])?;
    let net: NetView = serde_json::from_slice(&out.stdout)
        .with_context(|| String::from_utf8_lossy(&out.stderr).into_owned())?;
    ensure!(out.status.code() == Some(i32::from(!net.is_good())), "{} with {net:?}", out.status);
    let hosts = platform.hosts()?;
    ensure!(net.cells.len() == hosts.len() * (hosts.len() - 1), "not one cell for each pair: {net:?}");
    for from in &hosts {
        for to in hosts.iter().filter(|to| to.name() != from.name()) {
            let (from, to) = (from.name(), to.name());
            let cell = net.cells.iter().find(|cell| cell.from.as_str() == from && cell.to.as_str() == to);
            let cell = cell.with_context(|| format!("no cell for {from} -> {to}"))?;
            let right = match wrong.ways.get(&(from.to_owned(), to.to_owned())) {
                Some(remedy) => cell.wrong.contains(remedy),
                None => {
                    cell.wrong.is_empty() && cell.round_trip_us.is_some() && cell.packet == Some(mesh.mtu)
                }
            };
            ensure!(right, "{from} -> {to}: {cell:?}");
        }
    }
    let right = match &wrong.host {
        Some((host, remedy)) => {
            net.hosts.iter().all(|row| row.host.as_str() == host)
                && net.hosts.iter().any(|row| row.wrong.contains(remedy))
        }
        None => net.hosts.is_empty(),
    };
    ensure!(right, "hosts: {:?}", net.hosts);
    Ok(net)
}

/// Injects a fault until it is reported, and then ends it until the report is clean.
fn shown(
    platform: &Platform,
    mesh: &Mesh,
    wrong: &Wrong,
    make: &dyn Fn() -> Result<()>,
    end: &dyn Fn() -> Result<()>,
) -> Result<Value> {
    let begin = Instant::now();
    let named = make().and_then(|()| wait("the fault named", SOON, || look(platform, mesh, wrong)));
    let named_after = begin.elapsed().as_secs_f64();
    let ended = end();
    let named = named?;
    ended?;
    let begin = Instant::now();
    wait("a clean matrix again", SOON, || look(platform, mesh, &Wrong::default()))?;
    let ways = named.cells.iter().map(|cell| &cell.wrong).filter(|wrong| !wrong.is_empty());
    let said: BTreeSet<&String> = ways.chain(named.hosts.iter().map(|host| &host.wrong)).collect();
    Ok(json!({
        "said": said, "named_after_s": named_after, "clean_after_s": begin.elapsed().as_secs_f64(),
    }))
}

/// Blocks a host's mesh port in both directions. Deleting the devices, which `muster-mesh` re-creates, ends the existing
/// sessions; a kernel device would survive a restart of that unit.
fn shut(platform: &Platform, host: &Host, port: u16) -> Result<()> {
    let address = host.address();
    platform.testbed.filter(&format!("ip daddr {address} udp dport {port}"))?;
    platform.testbed.filter(&format!("ip saddr {address} udp sport {port}"))?;
    platform.hosts()?.iter().try_for_each(|host| exec(host, &["ip", "link", "del", "muster0"]).map(drop))
}

/// Disables forwarding, and makes the setting read-only. Otherwise the agent would enable it within 5 s.
fn stop_forwarding(host: &Host) -> Result<()> {
    let script = format!(
        "echo 0 > {FORWARDING}; mount --bind {FORWARDING} {FORWARDING}; mount -o remount,bind,ro {FORWARDING}"
    );
    exec(host, &["sh", "-ec", &script]).map(drop)
}

fn net_check(platform: &Platform) -> Result<Value> {
    let hosts = platform.hosts()?;
    let leader = platform.leading_coordinator()?;
    // Cut a link between two followers, so that both agents still reach the leader.
    let quiet: Vec<&Host> = hosts.iter().filter(|host| host.name() != leader.name()).collect();
    let [host, other, ..] = quiet.as_slice() else { bail!("this needs three hosts") };
    let others: Vec<&Host> = hosts.iter().filter(|other| other.name() != host.name()).collect();
    let mesh = plan(host)?.network.mesh.context("the hosts have no mesh")?;
    let (port, mtu, address) = (mesh.port, mesh.mtu, host.address());
    let clean = wait("a clean matrix", SOON, || look(platform, &mesh, &Wrong::default()))?;
    let trips: Vec<u64> = clean.cells.iter().filter_map(|cell| cell.round_trip_us).collect();
    let mut samples =
        json!({ "ip_forward_at_boot": platform.testbed.config().forward, "round_trips_us": trips });
    let mut fault =
        |what: &str, wrong: Wrong, make: &dyn Fn() -> Result<()>, end: &dyn Fn() -> Result<()>| {
            samples[what] = shown(platform, &mesh, &wrong, make, end).with_context(|| what.to_owned())?;
            anyhow::Ok(())
        };
    let heal = || platform.testbed.heal();
    let cut = Wrong::between(host, &[*other], |to| format!("the link just failed, or {to} drops"));
    fault("way cut", cut, &|| platform.testbed.partition(host, other), &heal)?;
    let closed =
        Wrong::between(host, &others, |to| format!("open {port}/udp to {to} in the firewalls of both hosts"));
    fault("port shut", closed, &|| shut(platform, host, port), &heal)?;
    let narrow = Wrong::between(host, &others, |_| format!("raise the path MTU to {} bytes", mtu + 80));
    let large = format!("ip daddr {address} udp dport {port} ip length > {}", mtu + NARROWER);
    fault("large packets lost", narrow, &|| platform.testbed.filter(&large), &heal)?;
    let remedy = "`sysctl -w net.ipv4.ip_forward=1`";
    let off = Wrong { host: Some((host.name().to_owned(), remedy)), ..Wrong::default() };
    let writable = || exec(host, &["umount", FORWARDING]).map(drop);
    fault("forwarding off", off, &|| stop_forwarding(host), &writable)?;
    Ok(samples)
}
