//! Each host's part in the entry points: floating addresses, and how its members reach the platform's public names.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;

use muster_model::capabilities::{ENTRY_POINTS, GATEWAY_IPV6};
use muster_model::ids::{HostId, MemberId};
use muster_model::plan::{FloatingAddress, FloatingRole, GatewayPort};
use muster_model::spec::Egress;

use crate::facts::backends::may_receive;
use crate::facts::entry::EntryPoint;
use crate::facts::policy_of;
use crate::kinds::gateway::entry::FloatingProvider;
use crate::state::{Member, State};

fn is_supported(state: &State, host: &HostId) -> bool {
    state.hosts.get(host).is_some_and(|host| ENTRY_POINTS.is_available(state.format, &host.facts))
}

/// The floating addresses of the gateways among a host's members.
pub fn floating(state: &State, members: &[(MemberId, &Member)]) -> Vec<FloatingAddress> {
    let address = |(_, member): &(MemberId, &Member)| {
        let point =
            EntryPoint::of(state, &member.slot.service).filter(|_| is_supported(state, &member.host))?;
        let (floating, is_holder) = (point.floating()?, point.entry.hosts.contains(&member.host));
        let (role, interface) = match &floating.provider {
            FloatingProvider::Arp { interface } if is_holder => (FloatingRole::Holder, interface.clone()),
            FloatingProvider::Arp { interface } => (FloatingRole::Candidate, interface.clone()),
            // A former leader's request can still send traffic to any of them.
            _ if is_holder
                || point.entry.assigned.as_ref() == Some(&member.host)
                || may_receive(state, member) =>
            {
                (FloatingRole::Routed, None)
            }
            _ => return None,
        };
        Some(FloatingAddress { address: floating.address, interface, role })
    };
    members.iter().filter_map(address).collect()
}

/// The gateways, with the names of their routes.
pub struct Gateways<'a> {
    state: &'a State,
    all: Vec<(EntryPoint<'a>, BTreeSet<&'a str>)>,
}

impl<'a> Gateways<'a> {
    pub fn of(state: &'a State) -> Self {
        Self { state, all: EntryPoint::all(state).map(|point| (point, point.route_names())).collect() }
    }

    /// The names that an app without egress may connect to: those in the URLs of its environment.
    fn called(&self, member: &Member, names: &BTreeSet<&'a str>) -> Option<BTreeSet<&'a str>> {
        let (state, rendered) = (self.state, &member.rendering.as_ref()?.rendered);
        let platform =
            state.spec().filter(|_| is_supported(state, &member.host) && !rendered.options.egress)?;
        let mut networks = member.addresses.iter().filter_map(|place| platform.network(&place.network));
        let is_app = policy_of(state.services.get(state.root(&member.slot.service))?).independent_members;
        let is_rehearsal =
            crate::kinds::Rehearsal::of(&state.services.get(&member.slot.service)?.spec).is_some();
        let has_egress = !state.is_drill_copy() && networks.any(|network| network.egress == Egress::Allow);
        if !is_app || is_rehearsal || has_egress {
            return None;
        }
        let urls = rendered
            .env
            .values()
            .chain(rendered.options.secret_env.values())
            .flat_map(|it| it.split("://").skip(1));
        let hosts = urls
            .filter_map(|rest| rest.split(|c: char| !c.is_ascii_alphanumeric() && !".-".contains(c)).next());
        Some(hosts.filter_map(|host| names.get(host).copied()).collect::<BTreeSet<_>>())
            .filter(|it| !it.is_empty())
    }

    /// Lines for the hosts file of such an app, which cannot query public DNS.
    pub fn host_lines(&self, member: &Member) -> String {
        let mut lines = Vec::new();
        for (point, names) in &self.all {
            for name in self.called(member, names).into_iter().flatten() {
                lines.extend(point.addresses().iter().map(|address| format!("{address} {name}\n")));
            }
        }
        lines.concat()
    }

    pub fn ports(&self, host: &HostId, members: &[(MemberId, &Member)]) -> Vec<GatewayPort> {
        let mut ports = Vec::new();
        for (point, names) in self.all.iter().filter(|_| is_supported(self.state, host)) {
            let callers = members.iter().filter(|(_, row)| self.called(row, names).is_some());
            let callers: Vec<_> = callers.flat_map(|(_, row)| &row.addresses).map(|it| it.address).collect();
            let public = if callers.is_empty() { Vec::new() } else { Vec::from_iter(point.all_addresses()) };
            for port in [point.settings.http_port, point.settings.https_port] {
                let own = members
                    .iter()
                    .filter(|(_, row)| row.is_of(point.name) && row.is_planned())
                    .find_map(|(id, row)| {
                        let mut own = row.rendering.as_ref()?.rendered.ports.iter();
                        let inside =
                            own.find(|it| it.publish.is_some_and(|published| published.port() == port))?;
                        Some((*id, SocketAddrV4::new(row.addresses.first()?.address, inside.port)))
                    });
                let local = point.public_address(host).zip(own.map(|(_, target)| target));
                let has_ipv6 = point.settings.ipv6
                    && self.state.hosts.get(host).is_some_and(|it| GATEWAY_IPV6.is_supported_by(&it.facts));
                let ipv6 = own.filter(|_| has_ipv6).map(|(member, target)| (member, target.port()));
                ports.push(GatewayPort {
                    port,
                    local,
                    callers: callers.clone(),
                    public: public.clone(),
                    ipv6,
                });
            }
        }
        ports.retain(|port| port.local.is_some() || port.ipv6.is_some() || !port.public.is_empty());
        ports
    }
}
