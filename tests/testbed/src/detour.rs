//! Emulates bad links without netem: the router diverts traffic between hosts through `wirefilter`, which delays it.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::cgroup::Cgroups;
use crate::command::checked;
use crate::config::Config;
use crate::disk::remove_tree;
use crate::wan::{Wan, batch, delete, has_link, link_of};

/// The router's device into the detour.
const INTO: &str = "into";
/// Where packets come back to the router.
pub const BACK: &str = "back";
/// The IP and MAC address of the detour's next hop. The IP address is unassigned, and the MAC address is that of [`BACK`].
const HOP: (&str, &str) = ("169.254.0.1", "02:00:00:00:00:01");
/// The routing table for diverted packets.
const TABLE: u8 = 75;
/// The name of the detour's cgroup and directory. The dot prevents a collision with a host name.
const NAME: &str = "wan.detour";

const STEP: Duration = Duration::from_secs(15);

/// What happens to each packet on its way from one host to another.
#[derive(Debug, Clone, Copy)]
pub struct BadLinks {
    /// The mean delay.
    pub delay_ms: u32,
    /// The maximum deviation from the mean. It is drawn for each packet, so packets are reordered.
    pub jitter_ms: u32,
    /// The share of packets that are duplicated.
    pub duplicate_percent: u8,
}

/// A handle to the detour, which may be open or closed.
pub struct Detour<'a> {
    config: &'a Config,
    wan: Wan<'a>,
}

impl<'a> Detour<'a> {
    pub fn new(config: &'a Config) -> Self {
        Self { config, wan: Wan::new(config) }
    }

    /// Diverts the traffic between the hosts with these indexes, replacing any open detour. This machine's link is
    /// unaffected.
    pub fn open(&self, links: BadLinks, hosts: &[u8]) -> Result<()> {
        let BadLinks { delay_ms, jitter_ms, duplicate_percent } = links;
        ensure!(jitter_ms <= delay_ms, "no packet arrives before it was sent: more jitter than delay");
        // A duplicate may be duplicated again.
        ensure!(duplicate_percent < 100, "each packet would arrive for ever");
        self.close()?;
        Cgroups::detect()?.make(&self.config.cgroup(), NAME, None)?;
        self.devices()?;
        // Only one end of `wirefilter` can be a tap device, so the other connects through a hub.
        let hub = self.hub().display().to_string();
        self.run(&["vde_switch", "--daemon", "--hub", "--tap", INTO, "--sock", &hub])?;
        let (ends, delay) = (format!("{hub}:tap://{BACK}"), format!("{delay_ms}+{jitter_ms}"));
        let twice = duplicate_percent.to_string();
        self.run(&["wirefilter", "--daemon", "-v", &ends, "-d", &delay, "-D", &twice, "-N"])?;
        let rules = hosts.iter().map(|index| format!("rule add iif {} table {TABLE}\n", link_of(*index)));
        batch(Some(&self.wan.namespace()), &rules.collect::<Vec<_>>().concat())
    }

    /// Restores direct routing, and drops the delayed packets. Idempotent.
    pub fn close(&self) -> Result<()> {
        let (ns, cgroups) = (self.wan.namespace(), Cgroups::detect()?);
        batch(Some(&ns), &format!("rule flush table {TABLE}\n"))?;
        cgroups.end(&format!("{}/{NAME}", self.config.cgroup()), STEP)?;
        for device in [INTO, BACK] {
            delete(&["-n", &ns, "link", "del", device], || has_link(Some(&ns), device))?;
        }
        remove_tree(&self.hub())
    }

    pub fn is_open(&self) -> Result<bool> {
        has_link(Some(&self.wan.namespace()), INTO)
    }

    fn devices(&self) -> Result<()> {
        let ([a, b], (hop, hardware)) = (self.config.net, HOP);
        batch(
            Some(&self.wan.namespace()),
            &format!(
                "tuntap add {INTO} mode tap\ntuntap add {BACK} mode tap\n\
                 link set {INTO} up\nlink set {BACK} address {hardware} up\n\
                 neigh add {hop} lladdr {hardware} dev {INTO}\n\
                 route replace default via {hop} dev {INTO} onlink table {TABLE}\n\
                 route replace throw {a}.{b}.0.0/24 table {TABLE}\n"
            ),
        )?;
        // Diverted packets return on another device, so reverse-path filtering would drop them.
        let script = format!("cd /proc/sys/net/ipv4/conf; echo 0 | tee all/rp_filter {BACK}/rp_filter");
        self.run(&["sh", "-ec", &script])
    }

    /// Runs a command on the router, in a cgroup where `down` and `leftovers` find its daemons.
    fn run(&self, words: &[&str]) -> Result<()> {
        let (mut command, enter) = (Cgroups::detect()?.inside(&self.config.cgroup(), NAME), self.wan.enter());
        command.arg(enter.get_program()).args(enter.get_args()).args(words);
        checked(&mut command, "", STEP).map(drop)
    }

    fn hub(&self) -> PathBuf {
        self.config.dir.join(NAME)
    }
}
