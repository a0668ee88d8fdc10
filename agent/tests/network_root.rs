//! Tests a host's network with real nftables and iptables. Members are network namespaces, and a fake Docker creates bridges
//! with `ip`. Needs root; otherwise skipped with a message.

#![allow(clippy::unwrap_used)]

#[path = "network_root/allow_lists.rs"]
mod allow_lists;
#[path = "network_root/virtual_addresses.rs"]
mod virtual_addresses;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use muster_agent::container::runtime::EngineError;
use muster_agent::container::runtime::networks::{EngineNetwork, NetworkEngine};
use muster_agent::decide::network_problem::Problem;
use muster_agent::network::{Network, gone};
use muster_model::ids::Name;
use muster_model::network::{HostNetwork, NetworkPlan, PortRule, Protocol};
use muster_model::spec::Egress;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

const SERVER: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 18);
const CLIENT: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 19);
const STRANGER: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 18);
/// A member on another host.
const REMOTE: Ipv4Addr = Ipv4Addr::new(172, 31, 10, 34);

#[test]
fn members_reach_only_what_is_listed_and_a_flush_is_healed() {
    if !rustix::process::geteuid().is_root() {
        muster_property::skipped!("the network of a host needs root");
        return;
    }
    let inner = std::env::current_exe().unwrap();
    let script =
        "mount -t sysfs sysfs /sys && ip link set lo up && exec \"$0\" --ignored --exact inside --nocapture";
    let tools = tempfile::tempdir().unwrap();
    let path = std::env::var("PATH").unwrap();
    install_flaky_nft(tools.path());
    let status = Command::new("unshare")
        .env("PATH", format!("{}:{path}", tools.path().display()))
        .env("NFT_FAILS_ONCE", tools.path().join("fail"))
        .args(["--net", "--mount", "--propagation", "private", "timeout", "300", "sh", "-c", script])
        .arg(inner)
        .status()
        .unwrap();
    assert!(status.success(), "see above");
}

/// A wrapper around `nft` that fails one call after the file `$NFT_FAILS_ONCE` is created.
fn install_flaky_nft(dir: &std::path::Path) {
    let real = sh("command -v nft");
    let script =
        format!("#!/bin/sh\nrm \"$NFT_FAILS_ONCE\" 2>/dev/null && exit 1\nexec {} \"$@\"\n", real.trim());
    std::fs::write(dir.join("nft"), script).unwrap();
    std::fs::set_permissions(dir.join("nft"), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
}

#[test]
#[ignore = "run by the other test, in namespaces of its own"]
fn inside() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(scenario());
}

async fn scenario() {
    let engine = Bridges::default();
    let mut network = Network::new(engine.clone(), "p1".to_owned(), "/dev/null".into());
    let mut plan = plan();
    assert_eq!(codes(&network.ensure(&plan, &[]).await), [""; 0]);
    // Docker enables this on every host. Without it, networks would be isolated regardless of the rules.
    sh("echo 1 >/proc/sys/net/ipv4/ip_forward");
    let server = Member::new("mu-dbnet", SERVER, Ipv4Addr::new(172, 31, 10, 17));
    let client = Member::new("mu-dbnet", CLIENT, Ipv4Addr::new(172, 31, 10, 17));
    let stranger = Member::new("mu-proxy", STRANGER, Ipv4Addr::new(172, 30, 0, 17));
    let _listening = (server.listen(5432), server.listen(9999));

    let only_what_is_listed = |when: &str| {
        assert!(client.reaches(5432), "{when}: a listed port on the same bridge");
        assert!(!client.reaches(9999), "{when}: a port that is not listed");
        assert!(!stranger.reaches(5432), "{when}: a listed port from another network");
    };
    only_what_is_listed("at first");
    assert!(reaches(9999), "the host itself reaches its members, for probes");

    sh("nft flush ruleset && iptables -F");
    assert!(client.reaches(9999), "without the filter the port answers, so the test can fail");
    assert!(codes(&network.ensure(&plan, &[]).await).contains(&"net-filter-changed"));
    only_what_is_listed("after a flush");

    // Not every kernel supports the bridge table.
    sh(
        "nft insert rule inet muster towards_member accept; nft insert rule bridge muster forward accept || true",
    );
    assert!(codes(&network.ensure(&plan, &[]).await).contains(&"net-filter-changed"));
    only_what_is_listed("after an edit");

    sh("touch \"$NFT_FAILS_ONCE\"");
    let problems = network.ensure(&plan, &[]).await;
    assert_eq!(codes(&problems), [""; 0], "a failed listing is not an edit");

    // What Docker 28 adds for each container in a network that an older version created.
    sh(&format!("iptables -t raw -I PREROUTING -d {SERVER} ! -i mu-dbnet -j DROP"));
    network.ensure(&plan, &[]).await;
    shut_out(&mut network, &mut plan, &client).await;
    sh(&format!("iptables -t raw -D PREROUTING -d {SERVER} ! -i mu-dbnet -j DROP"));
    address_of_its_own(&mut network, &plan).await;

    virtual_addresses::check(&mut network, &plan, &client).await;
    allow_lists::check(&mut network, &plan).await;

    sh("echo 0 >/proc/sys/net/bridge/bridge-nf-call-iptables || true");
    network.ensure(&plan, &[]).await;
    only_what_is_listed("by the table of family bridge alone, or with the setting put back");

    refusals_on_one_bridge(&mut network, &mut plan, &client).await;

    plan.rules.clear();
    assert!(
        !codes(&network.ensure(&plan, &[]).await).contains(&"net-filter-changed"),
        "our own change is no alarm"
    );
    assert!(!client.reaches(5432), "nobody may any more");

    sh("ip route add 172.31.20.0/25 dev lo");
    plan.networks.push(net("cachenet", [172, 31, 20, 0]));
    let problems = network.ensure(&plan, &[]).await;
    assert!(codes(&problems).contains(&"net-overlap"), "{problems:?}");
    assert_eq!(engine.0.lock().unwrap().len(), 2, "a network that overlaps is not made");
    assert!(!sh("nft list table inet muster").contains("172.31.20.0"), "nor is its subnet closed");

    network.ensure(&HostNetwork::default(), &[]).await;
    network.ensure(&HostNetwork::default(), &[]).await;
    let left = sh("nft list tables | grep -v muster_gone; iptables-save; ip -o link");
    assert!(!left.to_lowercase().contains("muster") && !left.contains("mu-dbnet"), "left behind: {left}");
}

/// A fenced address loses its connections, and no new ones can be opened in either direction.
async fn shut_out(network: &mut Network<Bridges>, plan: &mut HostNetwork, client: &Member) {
    let remote = Member::on_another_host(REMOTE);
    let _listening = remote.listen(7000);
    assert!(remote.reaches(5432) && client.connects(REMOTE, 7000).is_some(), "both ways, over the mesh");
    let mut open = remote.connects(SERVER, 5432).unwrap();
    plan.shut_out = vec![REMOTE];
    network.ensure(plan, &[]).await;
    assert!(!remote.reaches(5432) && client.connects(REMOTE, 7000).is_none());
    open.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    open.write_all(b"still there?").unwrap();
    assert_eq!(open.read(&mut [0]).unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert!(client.reaches(5432), "others are not concerned");
    plan.shut_out.clear();
    network.ensure(plan, &[]).await;
    assert!(remote.reaches(5432), "let in again");
    sh("ip link del muster0");
}

/// Refusals apply between two members on one bridge, also without `br_netfilter`.
async fn refusals_on_one_bridge(network: &mut Network<Bridges>, plan: &mut HostNetwork, client: &Member) {
    let probe = "table bridge probe { chain c { type filter hook prerouting priority 0; \
                 ip protocol tcp reject with tcp reset; }; }";
    let resets = sh(&format!("echo '{probe}' | nft -c -f - 2>/dev/null || echo unsupported")).is_empty();
    let attempt = || {
        let connect = || TcpStream::connect_timeout(&(SERVER, 5432).into(), Duration::from_millis(400));
        client.inside(connect).map(drop).map_err(|error| error.kind())
    };
    plan.shut_out = vec![CLIENT];
    network.ensure(plan, &[]).await;
    assert!(attempt().is_err(), "a shut-out member reaches its neighbour");
    if resets {
        assert_eq!(attempt(), Err(ErrorKind::ConnectionRefused));
    }
    plan.shut_out.clear();
    network.ensure(plan, &[]).await;
    gone::refuse(&[SERVER]).await.unwrap();
    if resets {
        assert_eq!(attempt(), Err(ErrorKind::ConnectionRefused), "the address of a stopped member");
    } else {
        muster_property::skipped!("resets on one bridge need nft_reject_bridge");
    }
    gone::lift(&[SERVER]).await.unwrap();
    assert_eq!(attempt(), Ok(()));
}

/// The addresses of the host and its operator lie in a Muster subnet, as in some providers' default networks.
async fn address_of_its_own(network: &mut Network<Bridges>, plan: &HostNetwork) {
    let (own, operators) = (Ipv4Addr::new(172, 31, 10, 200), Ipv4Addr::new(172, 31, 10, 201));
    let operator = Member::namespace();
    let pid = operator.0.id();
    sh(&format!(
        "ip link add up0 type veth peer name eth0 netns {pid} && ip addr add {own}/32 dev up0 && ip link set up0 up && \
         ip route add {operators} dev up0 && \
         nsenter -t {pid} -n sh -ec 'ip addr add {operators}/32 dev eth0; ip link set eth0 up; \
         ip route add {own} dev eth0; ip route add default via {own}'"
    ));
    let _listening = TcpListener::bind((own, 2222)).unwrap();
    assert!(operator.connects(own, 2222).is_none(), "the filter does not know the address yet");
    network.ensure(plan, &[]).await;
    assert!(operator.connects(own, 2222).is_some(), "the host itself");
    assert!(!operator.reaches(5432), "its members");
    sh("ip link del up0");
}

fn plan() -> HostNetwork {
    let rule = PortRule {
        network: Name::new("dbnet").unwrap(),
        address: SERVER,
        port: 5432,
        protocol: Protocol::Tcp,
        sources: vec!["172.31.10.0/24".parse().unwrap()],
        public: false,
        allow: None,
    };
    let networks = vec![net("dbnet", [172, 31, 10, 0]), net("proxy", [172, 30, 0, 0])];
    HostNetwork { networks, rules: vec![rule], ..HostNetwork::default() }
}

fn net(name: &str, base: [u8; 4]) -> NetworkPlan {
    let [a, b, c, _] = base;
    NetworkPlan {
        name: Name::new(name).unwrap(),
        subnet: ipnet::Ipv4Net::new_assert(base.into(), 24),
        gateway: Ipv4Addr::new(a, b, c, 17),
        blocks: vec![ipnet::Ipv4Net::new_assert([a, b, c, 16].into(), 28)],
        remote: Vec::new(),
        mtu: 1370,
        egress: Egress::Deny,
    }
}

fn codes(problems: &[Problem]) -> Vec<&'static str> {
    problems.iter().map(|problem| problem.code).collect()
}

fn sh(script: &str) -> String {
    let output = Command::new("sh").args(["-c", script]).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn reaches(port: u16) -> bool {
    connect(SERVER, port).is_some()
}

fn connect(address: Ipv4Addr, port: u16) -> Option<TcpStream> {
    TcpStream::connect_timeout(&SocketAddr::from((address, port)), Duration::from_millis(400)).ok()
}

/// A network namespace with one interface on a bridge.
struct Member(Child);

impl Member {
    fn namespace() -> Self {
        let member = Self(Command::new("unshare").args(["--net", "sleep", "300"]).spawn().unwrap());
        let theirs = format!("/proc/{}/ns/net", member.0.id());
        let own = std::fs::read_link("/proc/self/ns/net").unwrap();
        // Until `unshare` has done its work the process is still in our namespace.
        while std::fs::read_link(&theirs).unwrap() == own {
            std::thread::sleep(Duration::from_millis(5));
        }
        member
    }

    /// Reached through a device of the mesh's name, as if another host were behind it.
    fn on_another_host(address: Ipv4Addr) -> Self {
        let member = Self::namespace();
        let pid = member.0.id();
        sh(&format!(
            "ip link add muster0 type veth peer name eth0 netns {pid} && ip link set muster0 up && \
             echo 1 >/proc/sys/net/ipv4/conf/muster0/proxy_arp && echo 0 >/proc/sys/net/ipv4/neigh/muster0/proxy_delay && \
             ip route add {address} dev muster0 && \
             nsenter -t {pid} -n sh -ec 'ip addr add {address}/32 dev eth0; ip link set eth0 up; \
             ip route add default dev eth0'"
        ));
        member
    }

    fn new(bridge: &str, address: Ipv4Addr, gateway: Ipv4Addr) -> Self {
        let member = Self::namespace();
        let (pid, veth) = (member.0.id(), format!("v{}", member.0.id()));
        sh(&format!(
            "ip link add {veth} type veth peer name eth0 netns {pid} && ip link set {veth} master {bridge} up && \
             nsenter -t {pid} -n sh -ec 'ip addr add {address}/24 dev eth0; ip link set eth0 up; \
             ip route add default via {gateway}'"
        ));
        member
    }

    fn inside<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let namespace = File::open(format!("/proc/{}/ns/net", self.0.id())).unwrap();
        let entered = move || {
            move_into_link_name_space(std::os::fd::AsFd::as_fd(&namespace), Some(LinkNameSpaceType::Network))
                .unwrap();
            work()
        };
        std::thread::spawn(entered).join().unwrap()
    }

    fn listen(&self, port: u16) -> TcpListener {
        self.inside(move || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).unwrap())
    }

    fn reaches(&self, port: u16) -> bool {
        self.connects(SERVER, port).is_some()
    }

    fn connects(&self, address: Ipv4Addr, port: u16) -> Option<TcpStream> {
        self.inside(move || connect(address, port))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // It sleeps five minutes at most; the namespaces go with the test anyway.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Makes bridges as Docker does, and remembers them.
#[derive(Clone, Default)]
struct Bridges(Arc<Mutex<BTreeMap<String, EngineNetwork>>>);

impl NetworkEngine for Bridges {
    async fn networks(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        Ok(self.0.lock().unwrap().values().cloned().collect())
    }

    async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        let bridge = wanted.bridge().unwrap();
        let (gateway, length) = (wanted.gateway.unwrap(), wanted.subnets[0].prefix_len());
        sh(&format!(
            "ip link add {bridge} type bridge && ip addr add {gateway}/{length} dev {bridge} && ip link set {bridge} up"
        ));
        let made = EngineNetwork { id: wanted.name.clone(), ..wanted.clone() };
        self.0.lock().unwrap().insert(made.id.clone(), made);
        Ok(())
    }

    async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        if let Some(gone) = self.0.lock().unwrap().remove(id) {
            sh(&format!("ip link del {}", gone.bridge().unwrap()));
        }
        Ok(())
    }
}
