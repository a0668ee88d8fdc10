//! A platform's timings, subnets and MTU, and the lines of a spec that set them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ipnet::Ipv4Net;
use muster_model::spec::{DEFAULT_NETWORKS, Detection, MeshSpec};
use serde::{Deserialize, Serialize};

/// The top-level settings of a spec that depend on the hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The preset for both Raft and failure detection.
    pub timings: Detection,
    /// The mesh.
    pub mesh: MeshSpec,
    /// The default networks that have another subnet.
    pub networks: BTreeMap<String, Ipv4Net>,
}

/// A preset as it is written in a spec and on the command line.
#[must_use]
pub const fn preset_name(timings: Detection) -> &'static str {
    match timings {
        Detection::Lan => "lan",
        Detection::Vps => "vps",
        Detection::Wan => "wan",
    }
}

impl Settings {
    /// The subnets of the default networks and the mesh.
    #[must_use]
    pub fn subnets(&self) -> Vec<Ipv4Net> {
        let networks =
            default_networks().map(|(name, subnet)| self.networks.get(name).copied().unwrap_or(subnet));
        networks.chain([self.mesh.subnet]).collect()
    }

    /// Top-level lines of a spec: the timings, and whatever else differs from the defaults.
    #[must_use]
    pub fn yaml(&self) -> String {
        let preset = format!("detection: {}", preset_name(self.timings));
        let mut yaml =
            format!("{preset:<34}# an unreachable host counts as down after: lan 2.5s, vps 5s, wan 10s\n");
        let MeshSpec { subnet, port, mtu } = self.mesh;
        if self.mesh != MeshSpec::default() || !self.networks.is_empty() {
            yaml.push_str(
                "\n# The defaults do not fit the hosts' own networks. Keep these lines in every spec \
                of this platform.\n",
            );
        }
        if self.mesh != MeshSpec::default() {
            writeln!(yaml, "mesh: {{ subnet: {subnet}, port: {port}, mtu: {mtu} }}").ok();
        }
        if !self.networks.is_empty() {
            yaml.push_str("networks:\n");
        }
        for (name, subnet) in &self.networks {
            writeln!(yaml, "  {name}: {{ subnet: {subnet} }}").ok();
        }
        yaml
    }
}

/// The name and the default subnet of each built-in network.
pub fn default_networks() -> impl Iterator<Item = (&'static str, Ipv4Net)> {
    DEFAULT_NETWORKS.iter().map(|(name, address, _)| (*name, Ipv4Net::new_assert((*address).into(), 24)))
}
