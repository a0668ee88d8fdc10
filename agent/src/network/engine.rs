//! The Docker networks that a plan requires. Pure.

use ipnet::Ipv4Net;
use muster_model::network::NetworkPlan;

use super::names::{DEVICE, bridge};
use crate::container::runtime::LABEL_PLATFORM;
use crate::container::runtime::networks::{BRIDGE_NAME, EngineNetwork, engine_network};

/// Prefix length of the range from which Docker may assign addresses automatically.
const TAIL_LEN: u8 = 30;

/// The Docker network for a planned one. An error is a message for the operator.
pub fn wanted(plan: &NetworkPlan, platform: &str) -> Result<EngineNetwork, String> {
    let Some(last) = plan.blocks.last() else {
        return Err(format!("network {} has no address block on this host", plan.name));
    };
    if !plan.subnet.contains(&plan.gateway) || !plan.subnet.contains(last) {
        return Err(format!(
            "network {}: gateway {} or block {last} is outside {}",
            plan.name, plan.gateway, plan.subnet
        ));
    }
    let options = [
        (BRIDGE_NAME, bridge(&plan.name)),
        ("com.docker.network.driver.mtu", plan.mtu.to_string()),
        ("com.docker.network.bridge.enable_ip_masquerade", "false".to_owned()),
        ("com.docker.network.bridge.trusted_host_interfaces", DEVICE.to_owned()),
    ];
    Ok(EngineNetwork {
        id: String::new(),
        name: engine_network(&plan.name),
        driver: "bridge".to_owned(),
        labels: [(LABEL_PLATFORM.to_owned(), platform.to_owned())].into(),
        subnets: vec![plan.subnet.trunc()],
        gateway: Some(plan.gateway),
        range: Some(tail(*last)),
        options: options.map(|(key, value)| (key.to_owned(), value)).into(),
    })
}

/// The last /30 of a block. A manually started container is confined to it, and cannot take a stopped member's address.
fn tail(block: Ipv4Net) -> Ipv4Net {
    Ipv4Net::new(block.broadcast(), TAIL_LEN.max(block.prefix_len())).map_or(block, |net| net.trunc())
}

#[cfg(test)]
mod tests {
    use muster_model::ids::Name;
    use muster_model::spec::Egress;

    use super::*;

    fn plan() -> NetworkPlan {
        NetworkPlan {
            name: Name::new("dbnet").unwrap(),
            subnet: "172.31.10.0/24".parse().unwrap(),
            gateway: [172, 31, 10, 17].into(),
            blocks: vec!["172.31.10.16/28".parse().unwrap()],
            remote: Vec::new(),
            mtu: 1370,
            egress: Egress::Deny,
        }
    }

    #[test]
    fn the_engine_may_choose_only_from_the_end_of_the_last_block() {
        let made = wanted(&plan(), "p1").unwrap();
        assert_eq!(made.range.unwrap().to_string(), "172.31.10.28/30");
        assert_eq!(made.bridge(), Some("mu-dbnet"));
        assert_eq!(made.platform(), Some("p1"));
    }

    #[test]
    fn a_second_block_is_no_difference_but_another_mtu_is() {
        let there = wanted(&plan(), "p1").unwrap();
        let mut grown = plan();
        grown.blocks.push("172.31.10.64/28".parse().unwrap());
        assert!(there.differences(&wanted(&grown, "p1").unwrap()).is_empty());
        grown.mtu = 1420;
        let found = there.differences(&wanted(&grown, "p1").unwrap());
        assert_eq!(found, ["com.docker.network.driver.mtu is 1370, must be 1420"]);
    }

    #[test]
    fn a_network_without_a_block_or_with_a_gateway_elsewhere_is_refused() {
        let mut none = plan();
        none.blocks.clear();
        assert!(wanted(&none, "p1").is_err());
        let mut outside = plan();
        outside.gateway = [10, 0, 0, 1].into();
        assert!(wanted(&outside, "p1").unwrap_err().contains("outside"));
    }
}
