//! Forwards published ports and outbound connections while Docker's own iptables rules are missing.
//!
//! Only a restart of Docker restores those. The substitutes are in chains of their own, come after the operator's
//! `DOCKER-USER`, and open only the ports of the host plan. If Docker's rules were in fact intact, they change nothing.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use muster_model::network::Protocol;
use muster_model::observed::Condition;
use muster_model::plan::{MemberPlan, PORTS_UNREACHABLE};
use muster_runtime::tasks::TaskGroup;
use tokio::time::{Instant, sleep, timeout};

use super::chain::{DOCKER_JUMP, uses_nftables};
use super::command::{CommandError, run as command};
use super::watch::Watch;
use super::{POLL, SETTLE, names};
use crate::shared::Shared;

/// Starts the name of each chain of this module.
const CHAIN: &str = "MUSTER-PUB";
/// How long a repair must fail before the ports count as unreachable. Muster's own rules are back sooner.
const GRACE: Duration = Duration::from_secs(10);
const IDLE: Duration = Duration::from_secs(120);
const RESTART: &str = "run `systemctl restart docker` (with live-restore no container stops)";

/// A published port of a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Port {
    protocol: &'static str,
    on_host: SocketAddrV4,
    target: SocketAddrV4,
}

/// What Docker's rules must provide.
#[derive(Debug, Default, PartialEq, Eq)]
struct Needs {
    has_networks: bool,
    ports: Vec<Port>,
    /// Docker runs without its userland proxy, so rules also forward the ports on loopback.
    forwards_loopback: bool,
}

/// The output of `iptables-save`.
struct Tables {
    filter: String,
    nat: String,
}

/// Runs until the group is cancelled. The rules stay when the agent stops.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(Box::pin(keep(&shared))).await;
    Ok(())
}

async fn keep(shared: &Shared) {
    let (mut watch, mut failing_since) = (Watch::default(), None);
    // An earlier agent may have left substitutes.
    let (mut was_lost, mut has_substitutes, mut repairs) = (false, true, Repairs::default());
    loop {
        watch.reset_nftables();
        // Without a list of containers or `iptables-save`, there is no evidence. Both faults are reported elsewhere.
        let Some((needs, is_lost)) = check(shared, was_lost).await else {
            sleep(POLL).await;
            continue;
        };
        was_lost = is_lost;
        let result = if is_lost || has_substitutes { repairs.run(&needs, is_lost).await } else { Ok(()) };
        has_substitutes = is_lost || result.is_err();
        let failure = result.err().filter(|_| is_lost);
        failing_since = failure.is_some().then(|| failing_since.unwrap_or_else(Instant::now));
        let lasting = failure.filter(|_| failing_since.is_some_and(|since| since.elapsed() >= GRACE));
        shared.say("published", conditions(is_lost, lasting));
        let until = Instant::now() + if failing_since.is_some() { SETTLE } else { POLL };
        // A container that has just started needs its rule at once.
        while Instant::now() < until && (!is_lost || self::needs(shared).as_ref() == Some(&needs)) {
            sleep(if is_lost { SETTLE / 4 } else { POLL }).await;
        }
        if !is_lost && uses_nftables().await {
            drop(timeout(IDLE, watch.changed()).await);
            sleep(SETTLE).await;
        }
    }
}

fn conditions(is_lost: bool, failure: Option<String>) -> Vec<Condition> {
    let lost = is_lost.then(|| Condition {
        code: "net-docker-rules-lost".to_owned(),
        text: format!(
            "Docker's own iptables rules were flushed, and Muster substitutes those of its members; {RESTART}"
        ),
    });
    let unreachable = failure.map(|error| Condition {
        code: PORTS_UNREACHABLE.to_owned(),
        text: format!("published ports are unreachable: {error}; {RESTART}"),
    });
    lost.into_iter().chain(unreachable).collect()
}

/// Whether Docker's rules are lost. Some are missing while a container or Docker starts or stops, so two checks must agree.
async fn check(shared: &Shared, was_lost: bool) -> Option<(Needs, bool)> {
    let once = async || {
        let (tables, needs) = (Tables::read().await.ok()?, needs(shared)?);
        let is_lost = tables.lack_rules(&needs) && !is_unmanaged();
        Some((needs, is_lost))
    };
    let first = once().await?;
    if was_lost || !first.1 {
        return Some(first);
    }
    sleep(SETTLE).await;
    once().await
}

/// Whether Docker is told to leave iptables alone. The operator's firewall then decides which ports are open.
fn is_unmanaged() -> bool {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let arguments = read(&format!("/proc/{}/cmdline", read("/var/run/docker.pid").trim()));
    disables_iptables(&read("/etc/docker/daemon.json"), &arguments)
}

fn disables_iptables(settings: &str, arguments: &str) -> bool {
    let settings: serde_json::Value = serde_json::from_str(settings).unwrap_or_default();
    let disables = |word: &str| {
        word.strip_prefix("--iptables=").is_some_and(|value| value.starts_with(['f', 'F', '0']))
            || word.ends_with("nftables")
    };
    settings["iptables"] == false
        || settings["firewall-backend"] == "nftables"
        || arguments.split('\0').any(disables)
}

/// Absent until the containers are known. Only a running one has shown that no other process uses its port.
fn needs(shared: &Shared) -> Option<Needs> {
    let (plan, running) = {
        let state = shared.state();
        if state.listed_at_turn.is_none() && state.seen.is_empty() {
            return None;
        }
        let running = state.seen.iter().filter(|it| it.running()).map(|it| (it.member, it.hash.clone()));
        (state.host.ledger.plan.clone(), running.collect::<Vec<_>>())
    };
    let plan = plan?;
    let runs =
        |it: &&MemberPlan| running.iter().any(|(id, hash)| *id == it.member && hash == it.container_hash());
    let bridges = || plan.network.networks.iter().map(|network| names::bridge(&network.name));
    let routes_loopback = |bridge: String| {
        let path = format!("/proc/sys/net/ipv4/conf/{bridge}/route_localnet");
        std::fs::read_to_string(path).is_ok_and(|value| value.trim() == "1")
    };
    Some(Needs {
        has_networks: bridges().any(|bridge| super::interface_exists(&bridge)),
        ports: plan.members.iter().filter(runs).flat_map(ports).collect(),
        forwards_loopback: bridges().any(routes_loopback),
    })
}

/// Docker forwards to the network of the container's default route, which is the first by name. Its userland proxy serves
/// the IPv6 addresses.
fn ports(member: &MemberPlan) -> impl Iterator<Item = Port> {
    let address = member.addresses.iter().min_by_key(|it| &it.network).map(|it| it.address);
    member.rendered.ports.iter().filter_map(move |port| {
        let SocketAddr::V4(on_host) = port.publish? else { return None };
        let protocol = if port.protocol == Protocol::Udp { "udp" } else { "tcp" };
        Some(Port { protocol, on_host, target: SocketAddrV4::new(address?, port.port) })
    })
}

/// Loads the substitutes, or removes them.
#[derive(Default)]
struct Repairs {
    /// An input that was accepted without a visible effect, as in a table that nft has defined. Repeating it adds duplicates.
    futile: Option<(String, Instant)>,
}

impl Repairs {
    async fn run(&mut self, needs: &Needs, is_lost: bool) -> Result<(), String> {
        let (filter, nat) = if is_lost { (filter_rules(), nat_rules(needs)) } else { Default::default() };
        let missing = async || {
            let tables = Tables::read().await.map_err(|error| error.to_string())?;
            Ok::<_, String>(changes("filter", &tables.filter, &filter) + &changes("nat", &tables.nat, &nat))
        };
        let input = missing().await?;
        if input.is_empty() {
            return Ok(());
        }
        // Safety: the allow lists of published ports are in that table.
        let forward = command("nft", &["list", "chain", "inet", "muster", "forward"], "").await;
        if is_lost && !forward.is_ok_and(|rules| rules.contains("allow_forward")) {
            return Err("Muster's own firewall rules are not loaded".to_owned());
        }
        if self.futile.as_ref().is_none_or(|(futile, at)| *futile != input || at.elapsed() >= IDLE) {
            command("iptables-restore", &["--noflush", "--wait", "5"], &input)
                .await
                .map_err(|error| error.to_string())?;
            let left = missing().await?;
            self.futile = (!left.is_empty()).then(|| (left, Instant::now()));
        }
        self.futile.as_ref().map_or(Ok(()), |_| Err("iptables cannot change this host's tables".to_owned()))
    }
}

/// Removes the substitutes.
pub(super) async fn forget() {
    if let Err(error) = Repairs::default().run(&Needs::default(), false).await {
        tracing::warn!(error, "cannot remove the substitutes for Docker's rules");
    }
}

impl Tables {
    async fn read() -> Result<Self, CommandError> {
        let filter = command("iptables-save", &["-t", "filter"], "").await?;
        Ok(Self { filter, nat: command("iptables-save", &["-t", "nat"], "").await? })
    }

    /// Every version of Docker has a rule for each published port in the chain `DOCKER` of both tables.
    fn lack_rules(&self, needs: &Needs) -> bool {
        let has = |saved: &str, port: &Port, number: u16| {
            let matches = format!(" -m {} --dport {number} ", port.protocol);
            rules_of(saved, "DOCKER").any(|rule| rule.contains(&matches))
        };
        let is_forwarded = |port: &Port| {
            has(&self.nat, port, port.on_host.port()) && has(&self.filter, port, port.target.port())
        };
        let mut public = needs.ports.iter().filter(|port| !port.on_host.ip().is_loopback());
        needs.has_networks
            && !(reaches_docker(&self.filter, "FORWARD")
                && reaches_docker(&self.nat, "PREROUTING")
                && public.all(is_forwarded))
    }
}

fn rules_of<'a>(saved: &'a str, chain: &'a str) -> impl Iterator<Item = &'a str> {
    saved.lines().filter(move |line| line.starts_with("-A ") && line.split(' ').nth(1) == Some(chain))
}

/// Whether a chain leads to `DOCKER` through Docker's chains. The kernel allows no loops.
fn reaches_docker(saved: &str, chain: &str) -> bool {
    let targets: BTreeSet<&str> =
        rules_of(saved, chain).filter_map(|rule| Some(rule.rsplit_once(" -j ")?.1)).collect();
    targets
        .into_iter()
        .any(|target| target == "DOCKER" || target.starts_with("DOCKER-") && reaches_docker(saved, target))
}

/// In the words of `iptables-save`, so that they can be compared. Every drop is in `filter.rs`.
fn filter_rules() -> Vec<String> {
    vec![
        format!("-A FORWARD -j {CHAIN}"),
        format!("-A {CHAIN} -o mu-+ -m conntrack --ctstate RELATED,ESTABLISHED,DNAT -j ACCEPT"),
        format!("-A {CHAIN} -i mu-+ -j ACCEPT"),
    ]
}

fn nat_rules(needs: &Needs) -> Vec<String> {
    let jump = format!("-m addrtype --dst-type LOCAL -j {CHAIN}");
    let mut rules = vec![format!("-A PREROUTING ! -d 127.0.0.0/8 {jump}")];
    if needs.forwards_loopback {
        rules.push(format!("-A OUTPUT {jump}"));
        rules.push(format!("-A POSTROUTING -s 127.0.0.0/8 -o mu-+ -j {CHAIN}-SRC"));
        rules.push(format!("-A {CHAIN}-SRC -j MASQUERADE"));
    } else {
        rules.push(format!("-A OUTPUT ! -d 127.0.0.0/8 {jump}"));
    }
    rules.extend(needs.ports.iter().map(|Port { protocol, on_host, target }| {
        let address =
            if on_host.ip().is_unspecified() { String::new() } else { format!("-d {}/32 ", on_host.ip()) };
        let port = on_host.port();
        format!(
            "-A {CHAIN} {address}-p {protocol} -m {protocol} --dport {port} -j DNAT --to-destination {target}"
        )
    }));
    rules
}

/// Input for `iptables-restore --noflush` that leaves exactly the `wanted` rules of this module; empty if they are there.
fn changes(table: &str, saved: &str, wanted: &[String]) -> String {
    let is_own = |word: &&str| word.starts_with(CHAIN);
    let is_jump = |rule: &&str| rule.rsplit(' ').next().is_some_and(|word| is_own(&word));
    let declared = saved.lines().filter_map(|line| line.strip_prefix(':')?.split(' ').next());
    let (old, others): (BTreeSet<&str>, BTreeSet<&str>) = declared.partition(is_own);
    let new: BTreeSet<&str> = wanted.iter().flat_map(|rule| rule.split(' ')).filter(is_own).collect();
    let present: Vec<&str> = saved
        .lines()
        .filter(|line| line.starts_with("-A ") && line.split(' ').any(|word| is_own(&word)))
        .collect();
    if old == new
        && present.iter().copied().collect::<BTreeSet<_>>() == wanted.iter().map(String::as_str).collect()
    {
        return String::new();
    }
    // Naming a chain empties it. Without its chain `DOCKER`, Docker cannot start a container that publishes a port.
    let missing = Some(&"DOCKER").filter(|chain| !wanted.is_empty() && !others.contains(**chain));
    let mut lines: Vec<String> =
        old.union(&new).chain(missing).map(|chain| format!(":{chain} - [0:0]")).collect();
    lines.extend(present.into_iter().filter(is_jump).map(|rule| rule.replacen("-A", "-D", 1)));
    lines.extend(old.difference(&new).map(|chain| format!("-X {chain}")));
    // Where Docker has its own rules: after the operator's, and before a firewall's final drop.
    let mut foreign = rules_of(saved, "FORWARD").filter(|rule| !is_jump(rule));
    let position = foreign.position(|rule| rule == DOCKER_JUMP).map_or(1, |index| index + 2);
    lines.extend(wanted.iter().map(|rule| rule.replacen("-A FORWARD", &format!("-I FORWARD {position}"), 1)));
    format!("*{table}\n{}\nCOMMIT\n", lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILTER: &str = ":DOCKER - [0:0]\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j DOCKER-FORWARD\n\
        -A DOCKER-FORWARD -j DOCKER-BRIDGE\n-A DOCKER-BRIDGE -o mu-proxy -j DOCKER\n\
        -A DOCKER -d 172.30.0.2/32 ! -i mu-proxy -o mu-proxy -p tcp -m tcp --dport 8080 -j ACCEPT\n";
    const NAT: &str = ":DOCKER - [0:0]\n-A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER\n\
        -A DOCKER -p tcp -m tcp --dport 80 -j DNAT --to-destination 172.30.0.2:8080\n";

    fn web(on_host: &str) -> Needs {
        let port = Port {
            protocol: "tcp",
            on_host: on_host.parse().unwrap(),
            target: "172.30.0.2:8080".parse().unwrap(),
        };
        Needs { has_networks: true, ports: vec![port], forwards_loopback: true }
    }

    #[test]
    fn a_flush_of_any_of_dockers_chains_is_noticed() {
        let lacks = |filter: &str, nat: &str| {
            Tables { filter: filter.into(), nat: nat.into() }.lack_rules(&web("0.0.0.0:80"))
        };
        let without = |saved: &str, chain: &str| saved.replace(&format!("-A {chain} "), "# ");
        assert!(!lacks(FILTER, NAT));
        assert!(
            !lacks(&FILTER.replace("-A FORWARD -j DOCKER-FORWARD", "-A FORWARD -o mu-proxy -j DOCKER"), NAT),
            "20.10"
        );
        for chain in ["FORWARD", "DOCKER-FORWARD", "DOCKER-BRIDGE", "DOCKER"] {
            assert!(lacks(&without(FILTER, chain), NAT), "{chain}");
        }
        assert!(lacks(FILTER, &without(NAT, "PREROUTING")) && lacks(FILTER, &without(NAT, "DOCKER")));
    }

    #[test]
    fn the_operators_rules_come_first_and_dockers_chains_are_not_emptied() {
        let input = changes("filter", &format!("{FILTER}-A FORWARD -j REJECT\n"), &filter_rules());
        assert!(input.starts_with("*filter\n:MUSTER-PUB - [0:0]\n-I FORWARD 2 -j MUSTER-PUB\n"), "{input}");
        assert!(changes("filter", "", &filter_rules()).contains(":DOCKER - [0:0]\n-I FORWARD 1 "));
        let loaded = format!(":MUSTER-PUB - [0:0]\n{FILTER}{}\n", filter_rules().join("\n"));
        assert_eq!(changes("filter", &loaded, &filter_rules()) + &changes("filter", FILTER, &[]), "");
        assert_eq!(
            changes("filter", &loaded, &[]),
            "*filter\n:MUSTER-PUB - [0:0]\n-D FORWARD -j MUSTER-PUB\n-X MUSTER-PUB\nCOMMIT\n"
        );
    }

    #[test]
    fn nothing_is_opened_that_docker_would_keep_closed() {
        let rules = nat_rules(&web("127.0.0.1:80"));
        assert!(
            rules[0].starts_with("-A PREROUTING ! -d 127.0.0.0/8 ") && rules[4].contains(" -d 127.0.0.1/32 ")
        );
        assert!(
            disables_iptables(r#"{"iptables": false}"#, "")
                && disables_iptables("", "dockerd\0--iptables=false\0")
        );
        assert!(!disables_iptables(
            r#"{"live-restore": true}"#,
            "dockerd\0--iptables=true\0--ip6tables=false\0"
        ));
    }
}
