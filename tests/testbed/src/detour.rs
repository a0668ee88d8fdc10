//! Bad links without netem: the router sends what goes from host to host through `wirefilter`, which holds each packet back.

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
/// The next hop of all that takes the detour. Nobody has this address; its hardware address is that of [`BACK`].
const HOP: (&str, &str) = ("169.254.0.1", "02:00:00:00:00:01");
/// Of the router's routes.
const TABLE: u8 = 75;
/// Of its programs' cgroup and folder. No host can have this name: it has a dot.
const NAME: &str = "wan.detour";

const STEP: Duration = Duration::from_secs(15);

/// What happens to each packet on its way from one host to another.
#[derive(Debug, Clone, Copy)]
pub struct BadLinks {
    /// It is held back so long on average.
    pub delay_ms: u32,
    /// Up to so much longer or shorter, each by itself: packets overtake each other.
    pub jitter_ms: u32,
    /// So many of a hundred arrive once more.
    pub duplicate_percent: u8,
}

/// The router's detour, standing or not.
pub struct Detour<'a> {
    config: &'a Config,
    wan: Wan<'a>,
}

impl<'a> Detour<'a> {
    pub fn new(config: &'a Config) -> Self {
        Self { config, wan: Wan::new(config) }
    }

    /// For what the hosts with these numbers send to each other, instead of one that stands. This machine's link stays good.
    pub fn open(&self, links: BadLinks, hosts: &[u8]) -> Result<()> {
        let BadLinks { delay_ms, jitter_ms, duplicate_percent } = links;
        ensure!(jitter_ms <= delay_ms, "no packet arrives before it was sent: more jitter than delay");
        // A duplicate may be duplicated again.
        ensure!(duplicate_percent < 100, "each packet would arrive for ever");
        self.close()?;
        Cgroups::detect()?.make(&self.config.cgroup(), NAME, None)?;
        self.devices()?;
        // Only one end of `wirefilter` can be a device; a hub stands for the other one.
        let hub = self.hub().display().to_string();
        self.run(&["vde_switch", "--daemon", "--hub", "--tap", INTO, "--sock", &hub])?;
        let (ends, delay) = (format!("{hub}:tap://{BACK}"), format!("{delay_ms}+{jitter_ms}"));
        let twice = duplicate_percent.to_string();
        self.run(&["wirefilter", "--daemon", "-v", &ends, "-d", &delay, "-D", &twice, "-N"])?;
        let rules = hosts.iter().map(|index| format!("rule add iif {} table {TABLE}\n", link_of(*index)));
        batch(Some(&self.wan.namespace()), &rules.collect::<Vec<_>>().concat())
    }

    /// Packets go straight again; those that are held back are lost. Harmless when none stands.
    pub fn close(&self) -> Result<()> {
        let (ns, cgroups) = (self.wan.namespace(), Cgroups::detect()?);
        batch(Some(&ns), &format!("rule flush table {TABLE}\n"))?;
        cgroups.end(&format!("{}/{NAME}", self.config.cgroup()), STEP)?;
        for device in [INTO, BACK] {
            delete(&["-n", &ns, "link", "del", device], || has_link(Some(&ns), device))?;
        }
        remove_tree(&self.hub())
    }

    pub fn stands(&self) -> Result<bool> {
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
        // Packets come back on another device than the one that leads to their sender.
        let script = format!("cd /proc/sys/net/ipv4/conf; echo 0 | tee all/rp_filter {BACK}/rp_filter");
        self.run(&["sh", "-ec", &script])
    }

    /// On the router, and where `down` and `leftovers` find what it leaves running.
    fn run(&self, words: &[&str]) -> Result<()> {
        let (mut command, enter) = (Cgroups::detect()?.inside(&self.config.cgroup(), NAME), self.wan.enter());
        command.arg(enter.get_program()).args(enter.get_args()).args(words);
        checked(&mut command, "", STEP).map(drop)
    }

    fn hub(&self) -> PathBuf {
        self.config.dir.join(NAME)
    }
}
