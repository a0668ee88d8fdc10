//! Which members may leave our networks: those with `egress`, or with one network that allows it. Pure.

use std::net::Ipv4Addr;

use muster_model::plan::{Attachment, HostPlan, MemberPlan};
use muster_model::spec::Egress;

/// Whether the member's options or one of its networks allow it.
pub fn may_leave(plan: &HostPlan, member: &MemberPlan) -> bool {
    member.rendered.options.egress || member.addresses.iter().any(|place| is_open(plan, place))
}

/// The addresses in closed networks of members that are allowed egress. Docker takes a container's default route from the
/// network whose name sorts first, which is not configurable before version 28, so any address may be the source.
pub fn let_out(plan: &HostPlan) -> Vec<Ipv4Addr> {
    let places = plan.members.iter().filter(|member| may_leave(plan, member)).flat_map(|m| &m.addresses);
    places.filter(|place| !is_open(plan, place)).map(|place| place.address).collect()
}

fn is_open(plan: &HostPlan, place: &Attachment) -> bool {
    let mut networks = plan.network.networks.iter();
    networks.any(|network| network.name == place.network && network.egress == Egress::Allow)
}

#[cfg(test)]
mod tests {
    use muster_model::network::NetworkPlan;

    use super::*;
    use crate::fixtures::{member, name, plan};

    #[test]
    fn egress_from_a_closed_network_requires_an_open_one() {
        let closed = |last: u8| Attachment { network: name("dbnet"), address: [172, 31, 10, last].into() };
        let (mut both, mut shut_in) = (member(1), member(2));
        both.addresses.push(closed(1));
        shut_in.addresses = vec![closed(2)];
        let mut plan = plan(1, vec![both, shut_in, member(3)]);
        assert!(let_out(&plan).is_empty(), "no network is open");
        plan.network.networks.push(NetworkPlan {
            name: name("proxy"),
            subnet: "172.30.0.0/24".parse().unwrap(),
            gateway: [172, 30, 0, 1].into(),
            blocks: Vec::new(),
            remote: Vec::new(),
            mtu: 1370,
            egress: Egress::Allow,
        });
        assert_eq!(let_out(&plan), [closed(1).address]);
        plan.members[1].rendered.options.egress = true;
        assert_eq!(let_out(&plan), [closed(1).address, closed(2).address]);
    }
}
