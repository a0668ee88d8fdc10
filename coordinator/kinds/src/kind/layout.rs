//! What a service needs from the platform: slots, hosts, ports, child services and secrets.

use muster_model::ids::Name;
use muster_model::network::Protocol;
use muster_model::plan::Limits;
use muster_model::spec::ServiceSpec;
use muster_state::state::ChildOrder;

/// A child service, which its owner's kind generates.
#[derive(Debug, Clone, PartialEq)]
pub struct Child {
    /// Such as `etcd` or `proxy`. The service is named `<owner>-<role>`.
    pub role: Name,
    pub spec: ServiceSpec,
    /// Starts before its owner, or after it.
    pub order: ChildOrder,
}

/// A published host port. Publishing it on one address reserves it on all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub port: u16,
    pub protocol: Protocol,
}

impl std::fmt::Display for HostPort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let protocol = match self.protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
        };
        write!(f, "{}/{protocol}", self.port)
    }
}

/// An anti-affinity group: slots whose members must be on different hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Apart {
    /// Indexes of the slots.
    pub slots: Vec<u32>,
    /// Enforced even after the service is formed. Otherwise members may then share a host as a last resort.
    pub always: bool,
}

/// What a service's members need from hosts.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    /// Number of slots.
    pub slots: u32,
    /// The slot indexes, if they encode something such as a shard. Empty means 1 to `slots`.
    pub numbers: Vec<u32>,
    /// Slots that do not share a host.
    pub apart: Vec<Apart>,
    /// Networks that every member joins, the first one for probes.
    pub networks: Vec<Name>,
    /// Limits of each member; what the scheduler reserves.
    pub limits: Limits,
    /// Two members may never share a host.
    pub one_per_host: bool,
    /// Services whose members must be on other hosts, so that one failure does not cost two votes.
    pub never_with: Vec<Name>,
    /// Ports published on the host's own address.
    pub host_ports: Vec<HostPort>,
    /// Members have data, so they stay on their hosts and are replaced only after a delay.
    pub has_data: bool,
    /// A slot's new member may start only after the previous one is confirmed to have stopped.
    pub exclusive: bool,
}

impl Layout {
    /// Indexes of all slots, in their order.
    #[must_use]
    pub fn indexes(&self) -> Vec<u32> {
        if self.numbers.is_empty() { (1..=self.slots).collect() } else { self.numbers.clone() }
    }

    /// Whether members of these two slots may be on one host, as far as `apart` says.
    #[must_use]
    pub fn may_share(&self, one: u32, other: u32, formed: bool) -> bool {
        let holds = |apart: &&Apart| apart.always || !formed;
        !self
            .apart
            .iter()
            .filter(holds)
            .any(|apart| apart.slots.contains(&one) && apart.slots.contains(&other))
    }
}

/// A secret that the coordinator generates if it does not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretNeed {
    /// Full name, `<service>/<what>`.
    pub name: String,
}
