//! The network between hosts: a router namespace, a /24 and a link for each host, and injected faults.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::command::{checked, run};
use crate::config::Config;
use crate::detour::BACK;

/// The router's nftables table. It is not named after the prefix, which could be an nftables keyword such as `all`.
const TABLE: &str = "between_hosts";

/// The bridge of the shared network, and the third byte of its addresses.
const SEGMENT: (&str, u8) = ("segment", 250);
const FORWARDS_IPV6: &str = "net.ipv6.conf.all.forwarding";
const STEP: Duration = Duration::from_secs(15);

/// The router and its faults.
pub struct Wan<'a> {
    config: &'a Config,
}

impl<'a> Wan<'a> {
    pub fn new(config: &'a Config) -> Self {
        Self { config }
    }

    /// Creates the router, its rules and this machine's link. Idempotent, and preserves active faults.
    pub fn up(&self) -> Result<()> {
        let ns = self.namespace();
        add_namespace(&ns)?;
        set_forwarding(&ns, true)?;
        self.nft(&self.rules())?;
        let [a, b] = self.config.net;
        let root = self.root_link();
        if !has_link(None, &root)? {
            ip(&["link", "add", &root, "type", "veth", "peer", "name", "root", "netns", &ns])?;
        }
        // Packets to a host that is off must vanish. Without the blackhole route, the router would reply "unreachable".
        batch(
            Some(&ns),
            &format!(
                "link set lo up\naddr replace {a}.{b}.0.1/24 dev root\nlink set root up\n\
                 route replace blackhole {a}.{b}.0.0/16\n"
            ),
        )?;
        batch(
            None,
            &format!(
                "addr replace {}/24 dev {root}\nlink set {root} up\nroute replace {a}.{b}.0.0/16 via {a}.{b}.0.1 dev {root}\n\
                 route replace unreachable {a}.{b}.0.0/16 metric 4096\n",
                self.machine_address()
            ),
        )
    }

    /// Removes router and machine's link. The `unreachable` route stays, so that no late client reaches the default gateway.
    pub fn down(&self) -> Result<()> {
        let root = self.root_link();
        delete(&["link", "del", &root], || has_link(None, &root))?;
        delete_namespace(&self.namespace())
    }

    pub fn exists(&self) -> bool {
        namespace_file(&self.namespace()).exists()
    }

    /// Creates a network namespace with a link to the router, replacing that of an earlier boot.
    pub fn attach(&self, ns: &str, index: u8) -> Result<()> {
        self.detach(ns, index)?;
        add_namespace(ns)?;
        // A new server has forwarding off. Docker sets the FORWARD policy to DROP only if it enables forwarding itself.
        set_forwarding(ns, self.config.forward)?;
        let (wan, link) = (self.namespace(), link_of(index));
        let (host, router) = (self.config.address_of(index), self.config.router_of(index));
        ip(&["link", "add", &link, "netns", &wan, "type", "veth", "peer", "name", "eth0", "netns", ns])?;
        batch(Some(&wan), &format!("addr add {router}/24 dev {link}\nlink set {link} up\n"))?;
        batch(
            Some(ns),
            &format!(
                "link set lo up\naddr add {host}/24 dev eth0\nlink set eth0 up\nroute add default via {router}\n"
            ),
        )?;
        if has_link(Some(&wan), SEGMENT.0)? {
            self.join_segment(ns, index)?;
        }
        if run(self.enter().args(["sysctl", "-n", FORWARDS_IPV6]), "", STEP)?.stdout.trim() == "1" {
            self.join_ipv6(ns, index)?;
        }
        Ok(())
    }

    /// Gives IPv6 to a host, to the machine, and to the hosts that boot later. Of the faults, only `filter` applies to it.
    pub fn join_ipv6(&self, ns: &str, index: u8) -> Result<()> {
        let (wan, all) = (self.namespace(), format!("{}/48", self.config.ipv6_of(0, 0)));
        checked(self.enter().args(["sysctl", "-q", &format!("{FORWARDS_IPV6}=1")]), "", STEP)?;
        batch(Some(&wan), &format!("route replace blackhole {all}\n"))?;
        batch(None, &format!("route replace unreachable {all} metric 4096\n"))?;
        let ends = [
            (None, 0, self.root_link(), "root".to_owned(), all.as_str()),
            (Some(ns), index, "eth0".to_owned(), link_of(index), "::/0"),
        ];
        for (ns, index, own, peer, routed) in ends {
            let [router, address] = [1, 2].map(|end| self.config.ipv6_of(index, end));
            batch(Some(&wan), &format!("addr replace {router}/64 dev {peer} nodad\n"))?;
            batch(
                ns,
                &format!(
                    "addr replace {address}/64 dev {own} nodad\nroute replace {routed} via {router} dev {own}\n"
                ),
            )?;
        }
        Ok(())
    }

    /// Connects a host, as `eth1`, to an Ethernet segment behind the router. Hosts that boot later join it too.
    pub fn join_segment(&self, ns: &str, index: u8) -> Result<()> {
        let (wan, bridge, link) = (self.namespace(), SEGMENT.0, format!("s{index}"));
        if !has_link(Some(&wan), bridge)? {
            let router = self.segment_address(254);
            // Without an address of its own, the bridge would change it whenever a host is unplugged.
            batch(
                Some(&wan),
                &format!(
                    "link add {bridge} up address 02:00:00:00:00:01 type bridge\naddr add {router}/24 dev {bridge}\n"
                ),
            )?;
        }
        if has_link(Some(&wan), &link)? {
            return Ok(());
        }
        // Replies leave by the default route.
        for ns in [ns, &wan] {
            checked(enter_namespace(ns).args(["sysctl", "-q", "net.ipv4.conf.all.rp_filter=2"]), "", STEP)?;
        }
        ip(&["link", "add", &link, "netns", &wan, "type", "veth", "peer", "name", "eth1", "netns", ns])?;
        batch(Some(&wan), &format!("link set {link} master {bridge} up\n"))?;
        batch(Some(ns), &format!("addr add {}/24 dev eth1\nlink set eth1 up\n", self.segment_address(index)))
    }

    pub fn segment_address(&self, last: u8) -> Ipv4Addr {
        Ipv4Addr::new(self.config.net[0], self.config.net[1], SEGMENT.1, last)
    }

    /// Deletes the host's links, so that not even a TCP reset leaves it.
    pub fn unplug(&self, index: u8) -> Result<()> {
        let wan = self.namespace();
        [link_of(index), format!("s{index}")].iter().try_for_each(|link| {
            delete(&["-n", &wan, "link", "del", link], || Ok(self.exists() && has_link(Some(&wan), link)?))
        })
    }

    pub fn detach(&self, ns: &str, index: u8) -> Result<()> {
        self.unplug(index)?;
        delete_namespace(ns)
    }

    /// Drops everything from and to this address.
    pub fn isolate(&self, address: Ipv4Addr) -> Result<()> {
        self.element("add", "isolated", &address.to_string())
    }

    /// Drops what goes from one address to the other, not what comes back.
    pub fn cut(&self, from: Ipv4Addr, to: Ipv4Addr) -> Result<()> {
        self.element("add", "pairs", &format!("{from} . {to}"))
    }

    /// Drops what matches an nftables expression, for example `meta l4proto udp`.
    pub fn filter(&self, expression: &str) -> Result<()> {
        ensure!(!expression.contains([';', '\n']), "{expression}: one expression is wanted");
        self.nft(&format!("add rule inet {TABLE} extra {expression} drop\n"))
    }

    /// Removes all partitions and filters; a stalled host stays stalled.
    pub fn heal(&self) -> Result<()> {
        self.nft(&format!(
            "flush set inet {TABLE} isolated\nflush set inet {TABLE} pairs\nflush chain inet {TABLE} extra\n"
        ))
    }

    /// Starts or stops dropping a frozen host's packets, which the shared kernel would otherwise still process.
    pub fn stall(&self, address: Ipv4Addr, stalled: bool) -> Result<()> {
        if stalled {
            return self.element("add", "stalled", &address.to_string());
        }
        // Deleting a missing element is an error, so add it first.
        self.element("add", "stalled", &address.to_string())?;
        self.element("delete", "stalled", &address.to_string())
    }

    pub fn mtu(&self, ns: &str, index: u8, mtu: u32) -> Result<()> {
        let mtu = mtu.to_string();
        ip(&["-n", &self.namespace(), "link", "set", &link_of(index), "mtu", &mtu])?;
        ip(&["-n", ns, "link", "set", "eth0", "mtu", &mtu])
    }

    /// Changes a host's address within its /24.
    pub fn readdress(&self, ns: &str, index: u8, address: Ipv4Addr) -> Result<()> {
        let router = self.config.router_of(index);
        // Removing a link's last address also removes its routes.
        batch(
            Some(ns),
            &format!(
                "addr flush dev eth0 scope global\naddr add {address}/24 dev eth0\nroute add default via {router}\n"
            ),
        )
    }

    /// The active faults, one nft line each.
    pub fn faults(&self) -> Result<Vec<String>> {
        if !self.exists() {
            return Ok(Vec::new());
        }
        let mut command = self.enter();
        let listed = checked(command.args(["nft", "list", "table", "inet", TABLE]), "", STEP)?;
        let mut set = "";
        let mut faults = Vec::new();
        for line in listed.lines().map(str::trim) {
            if let Some(name) = line.strip_suffix(" {").and_then(|head| head.split(' ').nth(1)) {
                set = name;
            }
            if line.starts_with("elements") || (set == "extra" && line.ends_with("drop")) {
                faults.push(format!("{set}: {line}"));
            }
        }
        Ok(faults)
    }

    /// This machine's address in the testbed's network.
    pub fn machine_address(&self) -> Ipv4Addr {
        self.config.address_of(0)
    }

    pub fn root_link(&self) -> String {
        format!("{}-root", self.config.prefix)
    }

    /// The router's namespace. The dot prevents a collision with a host's.
    pub fn namespace(&self) -> String {
        format!("{}.wan", self.config.prefix)
    }

    fn element(&self, verb: &str, set: &str, element: &str) -> Result<()> {
        self.nft(&format!("{verb} element inet {TABLE} {set} {{ {element} }}\n"))
    }

    /// The router's rules. Packets that return from the detour skip them, so that random loss is not applied twice.
    fn rules(&self) -> String {
        format!(
            "table inet {TABLE} {{\n\
               set isolated {{ type ipv4_addr; }}\n\
               set stalled {{ type ipv4_addr; }}\n\
               set pairs {{ type ipv4_addr . ipv4_addr; }}\n\
               chain extra {{ }}\n\
               chain between {{ type filter hook forward priority 0; policy accept; }}\n\
             }}\n\
             flush chain inet {TABLE} between\n\
             add rule inet {TABLE} between iifname \"{BACK}\" accept\n\
             add rule inet {TABLE} between ip saddr @isolated drop\n\
             add rule inet {TABLE} between ip daddr @isolated drop\n\
             add rule inet {TABLE} between ip saddr @stalled drop\n\
             add rule inet {TABLE} between ip daddr @stalled drop\n\
             add rule inet {TABLE} between ip saddr . ip daddr @pairs drop\n\
             add rule inet {TABLE} between jump extra\n"
        )
    }

    fn nft(&self, script: &str) -> Result<()> {
        checked(self.enter().args(["nft", "-f", "-"]), script, STEP).map(drop)
    }

    pub fn enter(&self) -> Command {
        enter_namespace(&self.namespace())
    }
}

/// `ip netns exec` would mount a new /sys and hide the cgroups; `nsenter` changes the network namespace only.
pub fn enter_namespace(ns: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", namespace_file(ns).display())).arg("--");
    command
}

pub fn namespace_file(ns: &str) -> PathBuf {
    PathBuf::from("/run/netns").join(ns)
}

pub fn delete_namespace(ns: &str) -> Result<()> {
    delete(&["netns", "del", ns], || Ok(namespace_file(ns).exists()))
}

fn add_namespace(ns: &str) -> Result<()> {
    let mut command = enter_namespace(ns);
    if namespace_file(ns).exists() {
        if run(command.arg("true"), "", STEP)?.success() {
            return Ok(());
        }
        // An interrupted `ip netns add` leaves a plain file.
        ip(&["netns", "del", ns])?;
    }
    ip(&["netns", "add", ns])
}

fn set_forwarding(ns: &str, on: bool) -> Result<()> {
    let script = format!("echo {} > /proc/sys/net/ipv4/ip_forward", u8::from(on));
    checked(enter_namespace(ns).args(["sh", "-c", &script]), "", STEP).map(drop)
}

/// The router's end of a host's link.
pub fn link_of(index: u8) -> String {
    format!("v{index}")
}

pub fn has_link(ns: Option<&str>, link: &str) -> Result<bool> {
    let mut command = Command::new("ip");
    if let Some(ns) = ns {
        command.args(["-n", ns]);
    }
    Ok(run(command.args(["link", "show", "dev", link]), "", STEP)?.success())
}

fn ip(arguments: &[&str]) -> Result<()> {
    checked(Command::new("ip").args(arguments), "", STEP).map(drop)
}

/// Runs `ip` to delete an object if it `exists`. It may vanish meanwhile, because the kernel destroys namespaces
/// asynchronously.
pub fn delete(arguments: &[&str], exists: impl Fn() -> Result<bool>) -> Result<()> {
    if !exists()? {
        return Ok(());
    }
    match ip(arguments) {
        Err(error) if exists()? => Err(error),
        _ => Ok(()),
    }
}

pub fn batch(ns: Option<&str>, script: &str) -> Result<()> {
    let mut command = Command::new("ip");
    if let Some(ns) = ns {
        command.args(["-n", ns]);
    }
    checked(command.args(["-batch", "-"]), script, STEP).map(drop)
}
