//! Checks of the host: required tools, kernel settings, addresses, coordinators, clock and disk.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ipnet::Ipv4Net;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::finding::Finding;
use crate::container::runtime::networks::EngineNetwork;
use crate::network::command::run;
use crate::network::filter::Ruleset;
use crate::network::names::DEVICE;
use crate::network::routes::{self, Route};
use crate::storage::disk::Disk;

/// Timeout for connecting to a coordinator.
const CONNECT: Duration = Duration::from_secs(3);

/// A clock before this moment (2026-01-01) was never set.
const YEAR_MIN_S: u64 = 1_767_225_600;

/// A clock after this moment (2100-01-01) is wrong too.
const YEAR_MAX_S: u64 = 4_102_444_800;

/// The default VPC of an AWS account, and the prefix length of its subnet in each availability zone.
const AWS_DEFAULT_VPC: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(172, 31, 0, 0), 16);
const AWS_ZONE_PREFIX: u8 = 20;

const OTHER_SUBNETS: &str = "`muster platform create` chooses free subnets. To choose them manually, set `networks:` in \
    the spec before members are placed and `mesh.subnet` before the first host joins, and check them with `--subnets`";

/// `nft` and `iptables`.
pub async fn programs() -> Vec<Finding> {
    // `-c` validates the rules without loading them.
    let nft = match run("nft", &["-c", "-f", "-"], &Ruleset::default().inet()).await {
        Ok(_) => Finding::ok("nftables", "the kernel accepts Muster's rules"),
        Err(error) => Finding::fail(
            "nftables",
            error.to_string(),
            "install the package nftables and run `muster-agent doctor` as root; if a rule is rejected, \
             use the distribution's kernel",
        ),
    };
    let iptables = match run("iptables", &["-V"], "").await {
        Ok(version) => Finding::ok("iptables", version.trim().to_owned()),
        Err(error) => Finding::fail("iptables", error.to_string(), "install the package iptables"),
    };
    vec![nft, iptables]
}

/// Bridge filtering and forwarding.
pub async fn kernel() -> Vec<Finding> {
    let table = "table bridge muster-doctor { chain c { type filter hook forward priority 0; \
                 meta ibrname \"muster0\" ip frag-off 0 accept; }; }";
    let frames = run("nft", &["-c", "-f", "-"], table).await.is_ok();
    let bridged = std::fs::read_to_string("/proc/sys/net/bridge/bridge-nf-call-iptables").ok();
    let bridge = match (bridged.as_deref().map(str::trim), frames) {
        (Some("1"), true) => {
            Finding::ok("bridge filter", "nftables family bridge, and bridge-nf-call-iptables = 1")
        }
        (Some("1"), false) => Finding::ok("bridge filter", "bridge-nf-call-iptables = 1"),
        (_, true) => Finding::ok("bridge filter", "nftables family bridge"),
        (Some(_), false) => Finding::ok("bridge filter", "bridge-nf-call-iptables is 0; the agent sets it"),
        (None, false) => Finding::fail(
            "bridge filter",
            "members on the same bridge cannot be isolated from each other",
            "run `modprobe br_netfilter`, or install a kernel with nftables for family bridge",
        ),
    };
    let forward = std::fs::read_to_string("/proc/sys/net/ipv4/ip_forward").unwrap_or_default();
    let forward = if forward.trim() == "1" {
        Finding::ok("ip_forward", "1")
    } else {
        Finding::warn(
            "ip_forward",
            "0; Docker and the agent set it",
            "check that no sysctl file resets it to 0",
        )
    };
    vec![bridge, forward]
}

/// Finds foreign routes and Docker networks that overlap the platform's subnets.
pub async fn overlaps(subnets: &[Ipv4Net], networks: &[EngineNetwork]) -> Vec<Finding> {
    let check = "subnets";
    let routes = match routes::read().await {
        Ok(routes) => routes,
        Err(error) => return vec![Finding::fail(check, error.to_string(), "install the package iproute2")],
    };
    let mine = |network: &&EngineNetwork| network.platform().is_some();
    let bridges = networks.iter().filter(mine).filter_map(EngineNetwork::bridge).map(str::to_owned);
    let ours: BTreeSet<String> = bridges.chain([DEVICE.to_owned()]).collect();
    subnet_findings(subnets, networks, &routes, &ours)
}

fn subnet_findings(
    subnets: &[Ipv4Net],
    networks: &[EngineNetwork],
    routes: &[Route],
    ours: &BTreeSet<String>,
) -> Vec<Finding> {
    let (check, remedy) = ("subnets", OTHER_SUBNETS);
    let mut findings = Vec::new();
    for subnet in subnets {
        if let Some((net, device)) = routes::overlap(routes, *subnet, ours) {
            findings.push(Finding::fail(
                check,
                format!("{subnet} overlaps the route to {net} through {device}"),
                remedy,
            ));
        }
        let touches = |net: &Ipv4Net| net.contains(subnet) || subnet.contains(net);
        for other in networks
            .iter()
            .filter(|network| network.platform().is_none() && network.subnets.iter().any(touches))
        {
            findings.push(Finding::fail(
                check,
                format!("{subnet} overlaps Docker network {}", other.name),
                remedy,
            ));
        }
    }
    findings.extend(default_vpc(subnets, routes, ours));
    if findings.is_empty() {
        findings.push(Finding::ok(
            check,
            format!("{} subnets, none overlaps another route or network", subnets.len()),
        ));
    }
    findings
}

/// A host in the default VPC of AWS has a route only to its own zone's /20. The other zones are behind the default
/// route, so a subnet that hides them overlaps no route here.
fn default_vpc(subnets: &[Ipv4Net], routes: &[Route], ours: &BTreeSet<String>) -> Option<Finding> {
    let is_zone = |net: &Ipv4Net| net.prefix_len() == AWS_ZONE_PREFIX && AWS_DEFAULT_VPC.contains(net);
    let zone = routes::foreign_destinations(routes, ours).find(is_zone)?;
    let hides =
        |net: &&Ipv4Net| AWS_DEFAULT_VPC.contains(*net) && routes::overlap(routes, **net, ours).is_none();
    let inside: Vec<String> = subnets.iter().filter(hides).map(Ipv4Net::to_string).collect();
    let text = format!(
        "{zone} looks like a zone of the AWS default VPC ({AWS_DEFAULT_VPC}): this host could not reach VPC addresses in {}",
        inside.join(", ")
    );
    (!inside.is_empty()).then(|| Finding::warn("subnets", text, OTHER_SUBNETS))
}

/// Whether a coordinator accepts connections.
pub async fn coordinator(address: &str) -> Finding {
    let start = Instant::now();
    match timeout(CONNECT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => {
            Finding::ok("coordinator", format!("{address} responds in {} ms", start.elapsed().as_millis()))
        }
        Ok(Err(error)) => Finding::fail(
            "coordinator",
            format!("{address}: {error}"),
            "start the coordinator, or open its port",
        ),
        Err(_) => Finding::fail(
            "coordinator",
            format!("{address} did not respond within {} s", CONNECT.as_secs()),
            "open the coordinator's TCP port in every firewall on the path",
        ),
    }
}

/// Checks the clock, because certificate validation depends on it.
pub async fn clock() -> Finding {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    if !(YEAR_MIN_S..YEAR_MAX_S).contains(&now) {
        let remedy = "set the clock (`date -s`) and synchronize it with systemd-timesyncd or chrony";
        return Finding::fail("clock", format!("implausible system time: {now} s since 1970"), remedy);
    }
    let kept = run("timedatectl", &["show", "-p", "NTPSynchronized", "--value"], "").await;
    if kept.is_ok_and(|text| text.trim() == "yes") {
        return Finding::ok("clock", "synchronised");
    }
    Finding::warn(
        "clock",
        "plausible, but not reported as synchronized",
        "install systemd-timesyncd or chrony: a clock that is off by an hour makes certificates invalid",
    )
}

/// Free space where the agent keeps its state and the members' data.
pub fn disk(dir: &Path) -> Finding {
    let existing = dir.ancestors().find(|dir| dir.exists()).unwrap_or_else(|| Path::new("/"));
    let disk = Disk::new(existing);
    let fill = match disk.fill() {
        Ok(fill) if fill.bytes > 0 => fill,
        Ok(_) => {
            return Finding::warn(
                "disk",
                format!("{} reports a size of zero", existing.display()),
                "use a real disk",
            );
        }
        Err(error) => return Finding::fail("disk", error, "check the mount"),
    };
    let (space, gib, inodes) = (fill.free_percent(), fill.free >> 30, 100 - fill.inodes_percent());
    let text = format!(
        "{space} % ({gib} GiB) of the space and {inodes} % of the inodes free at {}",
        existing.display()
    );
    if fill.full() {
        Finding::fail("disk", text, "free up disk space; no new member starts on this host")
    } else if disk.condition(fill).is_some() {
        Finding::warn("disk", text, "free up disk space; below 15 % no new member is placed on this host")
    } else {
        Finding::ok("disk", text)
    }
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    #[tokio::test]
    async fn a_closed_port_of_a_coordinator_is_a_failure_and_an_open_one_is_not() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        assert_eq!(coordinator(&address).await.verdict, Verdict::Ok);
        drop(listener);
        assert_eq!(coordinator(&address).await.verdict, Verdict::Fail);
    }

    #[test]
    fn the_disk_of_a_directory_that_is_not_made_yet_is_that_of_its_parent() {
        let found = disk(Path::new("/tmp/no/such/dir"));
        assert!(found.finding.ends_with("free at /tmp"), "{}", found.finding);
    }

    #[test]
    fn subnets_in_other_zones_of_the_aws_default_vpc_are_reported() {
        let verdicts = |route: &str, subnets: &[&str]| -> Vec<Verdict> {
            let routes: Vec<Route> =
                serde_json::from_str(&format!(r#"[{{"dst":"{route}","dev":"ens5"}}]"#)).unwrap();
            let subnets: Vec<Ipv4Net> = subnets.iter().map(|net| net.parse().unwrap()).collect();
            subnet_findings(&subnets, &[], &routes, &BTreeSet::new())
                .iter()
                .map(|found| found.verdict)
                .collect()
        };
        let defaults = ["172.31.10.0/24", "172.31.20.0/24", "10.210.0.0/16"];
        assert_eq!(verdicts("172.31.0.0/20", &defaults), [Verdict::Fail, Verdict::Warn]);
        assert_eq!(verdicts("172.31.80.0/20", &defaults), [Verdict::Warn]);
        assert_eq!(verdicts("172.31.80.0/20", &["10.211.10.0/24"]), [Verdict::Ok]);
        assert_eq!(verdicts("172.31.1.1", &defaults), [Verdict::Ok], "a gateway alone is no VPC");
    }
}
