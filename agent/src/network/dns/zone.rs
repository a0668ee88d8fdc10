//! Derives a member's DNS names from its plan.

use std::net::Ipv4Addr;

use muster_model::ids::MemberId;
use muster_model::plan::HostPlan;

use crate::container::dns::hosts_file_of;
use crate::decide::egress::may_leave;

/// The names that one member can resolve.
#[derive(Debug, Clone, Copy)]
pub struct Zone<'a> {
    /// Lines of an address and its names, as in `/etc/hosts`.
    pub lines: &'a str,
    /// An optional suffix of every name.
    pub domain: &'a str,
    /// Whether the member has egress, and so can reach other DNS servers.
    pub leaves: bool,
}

impl<'a> Zone<'a> {
    /// A member's zone. One that has left the plan but still runs gets an empty zone, and falls back to the next server.
    pub fn of(plan: &'a HostPlan, member: MemberId, domain: &'a str) -> Self {
        let Some(member) = plan.members.iter().find(|planned| planned.member == member) else {
            return Self { lines: "", domain, leaves: true };
        };
        Self { lines: hosts_file_of(member).unwrap_or_default(), domain, leaves: may_leave(plan, member) }
    }

    /// The addresses of a lowercase name; empty if it is not in the zone.
    pub fn addresses(&self, name: &str) -> Vec<Ipv4Addr> {
        let short = name.strip_suffix(self.domain).and_then(|rest| rest.strip_suffix('.')).unwrap_or(name);
        let address = |line: &str| {
            let mut words = line.split_whitespace();
            let address = words.next()?;
            words.any(|word| word == short).then(|| address.parse().ok())?
        };
        self.lines.lines().filter_map(address).collect()
    }
}

#[cfg(test)]
mod tests {
    use muster_model::network::{Audience, NetworkPlan, Protocol};
    use muster_model::plan::{FileSpec, MemberPlan, OnChange, PortSpec};
    use muster_model::spec::Egress;

    use super::*;
    use crate::container::dns::POINTER;
    use crate::fixtures::{member, name, plan};

    fn with_files(number: u64, files: &[(&str, &str)]) -> MemberPlan {
        let mut member = member(number);
        member.rendered.files.extend(files.iter().map(|&(path, content)| FileSpec {
            path: path.to_owned(),
            content: content.to_owned(),
            mode: 0o444,
            on_change: OnChange::None,
        }));
        member
    }

    fn named(number: u64, lines: &str) -> MemberPlan {
        with_files(number, &[(POINTER, "/etc/hosts\n"), ("/etc/hosts", lines)])
    }

    #[test]
    fn a_member_has_its_own_names_and_not_those_of_its_neighbour() {
        let plan = plan(1, vec![named(1, "10.0.0.1 db\n"), named(2, "10.0.0.2 cache\n"), member(3)]);
        let zone = |number| Zone::of(&plan, MemberId(number), "shop.internal");
        assert_eq!(zone(1).addresses("db"), [Ipv4Addr::new(10, 0, 0, 1)]);
        assert!((2..=4).all(|other| zone(other).addresses("db").is_empty()));
    }

    #[test]
    fn the_names_of_links_replace_the_rendered_ones() {
        let mut linked = named(1, "10.0.0.1 db\n");
        linked.links.files = with_files(1, &[("/etc/hosts", "169.254.64.1 db\n")]).rendered.files;
        let plan = plan(1, vec![linked]);
        let zone = Zone::of(&plan, MemberId(1), "shop.internal");
        assert_eq!(zone.addresses("db.shop.internal"), [Ipv4Addr::new(169, 254, 64, 1)]);
    }

    #[test]
    fn a_hosts_file_alone_asks_for_no_server_and_a_name_server_keeps_its_port() {
        assert_eq!(hosts_file_of(&with_files(1, &[("/etc/hosts", "10.0.0.1 db\n")])), None);
        let mut server = named(1, "10.0.0.1 db\n");
        let (protocol, audience) = (Protocol::Udp, Audience::Network);
        server.rendered.ports.push(PortSpec {
            port: 53,
            protocol,
            audience,
            publish: None,
            only: None,
            allow: Vec::new(),
        });
        assert_eq!(hosts_file_of(&server), None);
    }

    #[test]
    fn only_the_members_own_networks_grant_egress() {
        for (network, egress, leaves) in
            [("proxy", Egress::Allow, true), ("proxy", Egress::Deny, false), ("other", Egress::Allow, false)]
        {
            let mut plan = plan(1, vec![named(1, "")]);
            plan.network.networks.push(NetworkPlan {
                name: name(network),
                subnet: "172.30.0.0/24".parse().unwrap(),
                gateway: [172, 30, 0, 1].into(),
                blocks: Vec::new(),
                remote: Vec::new(),
                mtu: 1370,
                egress,
            });
            assert_eq!(Zone::of(&plan, MemberId(1), "shop.internal").leaves, leaves);
        }
    }
}
