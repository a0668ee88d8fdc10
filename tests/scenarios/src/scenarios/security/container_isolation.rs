//! What a compromised container can reach: privileges, kernel settings, the host, and the network outside.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::plan::Rendered;
use muster_model::view::PlatformView;
use muster_testbed::Host;
use serde_json::{Value, json};

use super::exposure::{Planted, listening, plan, process};
use crate::connects::{from_network_of, listener_in};
use crate::platform::Platform;
use crate::scenarios::hosts::replacement::wait_whole;
use crate::scenarios::network::audiences::container;
use crate::suite::Scenario;

pub const INSIDE: Scenario = Scenario {
    name: "inside",
    what: "containers run unprivileged, and apps reach no host socket, disk, kernel setting, metadata service or undeclared host port",
    runs: 3,
    act: inside,
    ..Scenario::DEFAULT
};

const WHOLE: Duration = Duration::from_secs(180);
const DOCKER: Duration = Duration::from_secs(60);
/// The address of cloud metadata services, which hold a server's credentials.
const METADATA: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)), 80);
/// The network with `egress: allow`.
const OUTWARD: &str = "proxy";

/// Scripts that run as the app's user. Each prints what it could access, so it passes with no output.
const PROBES: &[(&str, &str)] = &[
    ("no socket", "find / '(' -path /proc -o -path /sys ')' -prune -o -type s -print"),
    ("no disk", "find /dev -type b"),
    ("image read-only", "grep '^[^ ]* / [^ ]* rw' /proc/mounts"),
    (
        "kernel settings read-only",
        "for file in /proc/sysrq-trigger $(find /proc/sys -type f); do (: >> $file) && echo $file; done",
    ),
];

/// The number of passes of each probe, and the failures.
#[derive(Default)]
struct Found {
    right: BTreeMap<&'static str, usize>,
    wrong: Vec<String>,
}

impl Found {
    fn add(&mut self, probe: &'static str, who: &str, right: bool, seen: &str) {
        if right {
            *self.right.entry(probe).or_default() += 1;
        } else {
            self.wrong.push(format!("{who}: {probe}: {seen}"));
        }
    }
}

fn inside(platform: &Platform) -> Result<Value> {
    let begin = Instant::now();
    wait_whole(platform, platform.settings.service.as_str(), None, WHOLE)?;
    let status = platform.status()?;
    let metadata = metadata(platform)?;
    let mut found = Found::default();
    let probed = probe_all(platform, &status, &mut found);
    drop(metadata);
    metadata_address(platform, "del")?;
    probed?;
    ensure!(found.wrong.is_empty(), "{} probes are wrong: {:#?}", found.wrong.len(), found.wrong);
    Ok(json!({
        "probes": found.right, "wrong": 0, "took_s": begin.elapsed().as_secs_f64(),
    }))
}

/// Checks every member's privileges, and what each app can access.
fn probe_all(platform: &Platform, status: &PlatformView, found: &mut Found) -> Result<()> {
    let ports = listening(platform)?;
    for service in &status.services {
        // A retiring member is no longer in its host's plan.
        for member in service.members.iter().filter(|member| member.state != "retiring") {
            let host = platform.testbed.host(member.host.as_str())?;
            let who = format!("{} on {}", member.slot, host.name());
            let id = container(&host, member)?;
            let process = process(&host, &id)?;
            let plan = plan(&host)?;
            let planned = plan.members.iter().find(|one| one.member == member.member);
            rights(&process, &planned.context("a member without a plan")?.rendered, &who, found)?;
            if service.kind.as_str() == "app" {
                reach(&host, &id, &who, found)?;
                let leaves = member.addresses.keys().any(|network| network.as_str() == OUTWARD);
                ways_out(platform, status, &process, &ports, leaves, &who, found)?;
            }
        }
    }
    Ok(())
}

/// Checks the user, capabilities and limits of a container's main process in `/proc`.
fn rights(process: &str, rendered: &Rendered, who: &str, found: &mut Found) -> Result<()> {
    let status = fs::read_to_string(format!("{process}/status"))?;
    let of = |key: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':'));
        line.map(|line| line.split_whitespace().collect::<Vec<_>>()).with_context(|| format!("no {key}"))
    };
    let users = of("Uid")?;
    let declared = rendered.user.uid.to_string();
    let own = declared != "0" && users.iter().all(|user| *user == declared);
    found.add("declared user, not root", who, own, &users.join(" "));
    for set in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"] {
        let has = of(set)?.concat();
        let none = has.chars().all(|digit| digit == '0');
        found.add(
            "declared capabilities",
            who,
            none || !rendered.capabilities.is_empty(),
            &format!("{set} {has}"),
        );
    }
    let gains = of("NoNewPrivs")?.concat();
    found.add("no new privileges", who, gains == "1", &gains);
    // A core dump would write the member's memory, with its passwords, to its data directory.
    let limits = fs::read_to_string(format!("{process}/limits"))?;
    let core = limits.lines().find_map(|line| line.strip_prefix("Max core file size")).context("no limit")?;
    let core: Vec<&str> = core.split_whitespace().take(2).collect();
    found.add("no core dump", who, core == ["0", "0"], &format!("soft and hard limit {}", core.join(" ")));
    Ok(())
}

/// Runs `PROBES` in a container.
fn reach(host: &Host, id: &str, who: &str, found: &mut Found) -> Result<()> {
    for &(probe, script) in PROBES {
        // The final marker proves that the probe completed.
        let script = format!("{{ {script}; }} 2>/dev/null; echo end");
        let said = host.docker(&["exec", id, "sh", "-c", &script], DOCKER)?;
        let got = said.trim().strip_suffix("end").with_context(|| format!("{who}: {probe} did not end"))?;
        found.add(probe, who, got.is_empty(), got);
    }
    Ok(())
}

/// Checks that an app reaches no host port except the coordinators' with egress, and never the metadata service.
fn ways_out(
    platform: &Platform,
    status: &PlatformView,
    process: &str,
    ports: &BTreeSet<u16>,
    leaves: bool,
    who: &str,
    found: &mut Found,
) -> Result<()> {
    let mut must: BTreeSet<SocketAddr> = BTreeSet::new();
    if leaves {
        for coordinator in &status.coordinators {
            must.insert(coordinator.endpoint.parse()?);
        }
    }
    let mut all = BTreeSet::from([METADATA]);
    for host in platform.hosts()? {
        all.extend(ports.iter().map(|port| SocketAddr::new(host.address().into(), *port)));
    }
    let mut open = from_network_of(process, &all, &must)?;
    let metadata = open.remove(&METADATA);
    found.add("ports of hosts", who, open == must, &format!("{open:?} answer, declared are {must:?}"));
    found.add("no metadata", who, !metadata, "it answers");
    Ok(())
}

/// Starts a mock metadata service on the testbed's router, and checks that every host reaches it.
fn metadata(platform: &Platform) -> Result<Planted> {
    metadata_address(platform, "replace")?;
    let network = format!("/run/netns/{}", router(platform));
    let planted = Planted(vec![listener_in(&network, METADATA.port())?]);
    for host in platform.hosts()? {
        let process = format!("/proc/{}", host.pid().context("it is off")?);
        let here = from_network_of(&process, &BTreeSet::from([METADATA]), &BTreeSet::from([METADATA]))?;
        ensure!(!here.is_empty(), "{} does not reach the metadata that was planted", host.name());
    }
    Ok(planted)
}

/// The namespace between the emulated hosts.
pub(crate) fn router(platform: &Platform) -> String {
    format!("{}.wan", platform.testbed.config().prefix)
}

/// Adds the metadata address to the router, or removes it.
fn metadata_address(platform: &Platform, verb: &str) -> Result<()> {
    let address = format!("{}/32", METADATA.ip());
    let mut ip = Command::new("ip");
    let out = ip.args(["-n", &router(platform), "addr", verb, &address, "dev", "lo"]).output()?;
    ensure!(out.status.success(), "ip addr {verb} {address}: {}", String::from_utf8_lossy(&out.stderr));
    Ok(())
}
