//! Finds the host's public IPv6 addresses.

use std::net::Ipv6Addr;

/// `IFA_F_TEMPORARY`, `IFA_F_DADFAILED`, `IFA_F_DEPRECATED` and `IFA_F_TENTATIVE` of linux/if_addr.h.
const UNSTABLE: u32 = 0x01 | 0x08 | 0x20 | 0x40;

/// The stable global addresses of the interfaces with a default route, the lowest first.
#[must_use]
pub fn public() -> Vec<Ipv6Addr> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    select(&read("/proc/net/if_inet6"), &read("/proc/net/ipv6_route"))
}

fn select(addresses: &str, routes: &str) -> Vec<Ipv6Addr> {
    let defaults = routes.lines().filter(|line| line.split(' ').nth(1) == Some("00"));
    // The kernel's own rejecting route is on `lo`.
    let uplinks =
        Vec::from_iter(defaults.filter_map(|line| line.split(' ').next_back()).filter(|name| *name != "lo"));
    let address = |line: &str| {
        let [address, _, _, _, flags, interface] = Vec::from_iter(line.split_whitespace())[..] else {
            return None;
        };
        let (address, flags) =
            (u128::from_str_radix(address, 16).ok()?, u32::from_str_radix(flags, 16).ok()?);
        (address >> 125 == 1 && flags & UNSTABLE == 0 && uplinks.contains(&interface)).then(|| address.into())
    };
    let mut found: Vec<Ipv6Addr> = addresses.lines().filter_map(address).collect();
    found.sort_unstable();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stable_global_address_of_the_uplink_is_public() {
        let addresses = "20010db8000000000000000000000002 02 40 00 80     eth0
20010db8000000000000000000000003 02 40 00 01     eth0
20010db8000100000000000000000001 03 40 00 80  docker0
fd000000000000000000000000000001 02 40 00 80     eth0
fe800000000000000000000000000001 02 40 20 80     eth0";
        let default = |name| {
            format!("{0} 00 {0} 00 {0} 00000400 00000001 00000000 00000003     {name}\n", "0".repeat(32))
        };
        assert_eq!(select(addresses, &default("eth0")), ["2001:db8::2".parse::<Ipv6Addr>().unwrap()]);
        assert!(select(addresses, &default("lo")).is_empty());
    }
}
