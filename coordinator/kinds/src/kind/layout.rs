//! What a service needs from the platform: slots, hosts, ports, child services and secrets.

use muster_model::ids::Name;
use muster_model::network::Protocol;
use muster_model::plan::Limits;
use muster_model::spec::ServiceSpec;
use muster_state::state::ChildOrder;

/// A service that another one brings along.
#[derive(Debug, Clone, PartialEq)]
pub struct Child {
    /// What it is for its owner: `etcd`, `proxy`. Its name is `<owner>-<role>`.
    pub role: Name,
    /// Its spec.
    pub spec: ServiceSpec,
    /// Starts before its owner, or after it.
    pub order: ChildOrder,
}

/// A port of a host's own address. Who publishes it on one address has it on all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    /// Its number.
    pub port: u16,
    /// Its protocol.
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

/// Slots whose members get hosts of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Apart {
    /// Indexes of the slots.
    pub slots: Vec<u32>,
    /// Also once the service is formed; otherwise two may then share a host where nothing else is left.
    pub always: bool,
}

/// What a service's members need from hosts.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    /// Number of slots.
    pub slots: u32,
    /// Their indexes where these tell something; empty = 1 to `slots`.
    pub numbers: Vec<u32>,
    /// Slots that do not share a host.
    pub apart: Vec<Apart>,
    /// Networks that every member joins, the first one for probes.
    pub networks: Vec<Name>,
    /// Limits of each member; what the scheduler reserves.
    pub limits: Limits,
    /// Two members may never share a host.
    pub one_per_host: bool,
    /// Never on a host with a member of one of these other services: their votes would be lost together.
    pub never_with: Vec<Name>,
    /// Ports published on the host's own address.
    pub host_ports: Vec<HostPort>,
    /// Has data: stays on its host, is replaced late, never refilled on suspicion.
    pub has_data: bool,
    /// Runs in one place only: no second start without a confirmed stop of the first.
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

/// A secret that the platform makes when it does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecretNeed {
    /// Full name, `<service>/<what>`.
    pub name: String,
}
