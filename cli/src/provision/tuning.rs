//! Chooses a platform's timings, subnets and MTU from what its hosts report.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;
use ipnet::Ipv4Net;
use muster_model::spec::Detection;

use super::server::Server;
use crate::exit::{Exit, Failure};
use crate::setup::settings::{Settings, default_networks};

/// Below this round trip, hosts share a data center.
const LAN_ROUND_TRIP: Duration = Duration::from_millis(2);
/// The `vps` timings tolerate 100 ms between coordinators; the rest is a margin for jitter.
const VPS_ROUND_TRIP: Duration = Duration::from_millis(60);
/// The most that the `wan` timings tolerate.
pub const WAN_ROUND_TRIP: Duration = Duration::from_millis(200);
/// Bytes that WireGuard adds to a packet, at most.
const MESH_OVERHEAD: u16 = 80;
/// The smallest mesh MTU that a spec allows. The doctor refuses an uplink that needs less.
const MTU_MIN: u16 = 1280;

/// The preset for the longest round trip. Virtual machines never get `lan`: they stall, however close they are.
#[must_use]
pub fn timings(round_trip: Option<Duration>, all_bare_metal: bool) -> Detection {
    match round_trip {
        Some(time) if time > VPS_ROUND_TRIP => Detection::Wan,
        Some(time) if time < LAN_ROUND_TRIP && all_bare_metal => Detection::Lan,
        _ => Detection::Vps,
    }
}

/// The defaults, except where they do not fit these hosts.
///
/// # Errors
/// The hosts' routes cover every private range.
pub fn choose(servers: &[Server], timings: Detection) -> Result<Settings> {
    let mut used: Vec<Ipv4Net> = servers.iter().flat_map(occupied).collect();
    let mut settings = Settings { timings, ..Settings::default() };
    let defaults = settings.subnets();
    let collides = |subnet: &Ipv4Net| used.iter().any(|other| overlap(*other, *subnet));
    let moved: Vec<_> = default_networks().filter(|(_, subnet)| collides(subnet)).collect();
    let moves_mesh = collides(&settings.mesh.subnet);
    used.extend(defaults);
    if moves_mesh {
        settings.mesh.subnet = take_free_range(&mut used)?;
    }
    if !moved.is_empty() {
        let [first, second, ..] = take_free_range(&mut used)?.addr().octets();
        for (name, subnet) in moved {
            let address = Ipv4Addr::new(first, second, subnet.addr().octets()[2], 0);
            settings.networks.insert(name.to_owned(), Ipv4Net::new_assert(address, subnet.prefix_len()));
        }
    }
    if let Some(uplink) = servers.iter().filter_map(|server| server.facts.mtu).min() {
        settings.mesh.mtu = uplink.saturating_sub(MESH_OVERHEAD).clamp(MTU_MIN, settings.mesh.mtu);
    }
    Ok(settings)
}

/// A route of a host that overlaps one of the subnets, and that subnet.
#[must_use]
pub fn collision(settings: &Settings, server: &Server) -> Option<(Ipv4Net, Ipv4Net)> {
    let subnets = settings.subnets();
    let mut pairs =
        server.facts.routes.iter().flat_map(|route| subnets.iter().map(|subnet| (*route, *subnet)));
    pairs.find(|(route, subnet)| overlap(*route, *subnet))
}

/// The ranges that a host uses. Each counts as at least a /16: a host sees only its own subnet of a provider's network,
/// such as one /20 of the 172.31.0.0/16 of a default VPC at AWS.
fn occupied(server: &Server) -> Vec<Ipv4Net> {
    let facts = &server.facts;
    let addresses = facts.addresses.iter().chain(&facts.nameservers).chain([&server.address]);
    let nets = addresses.map(|address| Ipv4Net::from(*address)).chain(facts.routes.iter().copied());
    nets.map(|net| Ipv4Net::new_assert(net.addr(), net.prefix_len().min(16)).trunc()).collect()
}

/// A /16 that overlaps nothing in `used`, and is added to it. 10.0.0.0/8 comes first: Docker allocates from 172.16.0.0/12.
fn take_free_range(used: &mut Vec<Ipv4Net>) -> Result<Ipv4Net> {
    let ranges = (211..=250).map(|second| [10, second]).chain((18..=29).rev().map(|second| [172, second]));
    let mut ranges =
        ranges.map(|[first, second]| Ipv4Net::new_assert(Ipv4Addr::new(first, second, 0, 0), 16));
    let free = ranges.find(|range| !used.iter().any(|other| overlap(*other, *range))).ok_or_else(|| {
        Failure::new(Exit::Refused, "the hosts' routes leave no free /16 in 10.0.0.0/8 or 172.16.0.0/12")
            .hint(
                "narrow those routes (`ip route`), or choose smaller subnets yourself: \
                docs/getting-started/install-manual.md",
            )
    })?;
    used.push(free);
    Ok(free)
}

fn overlap(one: Ipv4Net, other: Ipv4Net) -> bool {
    one.contains(&other) || other.contains(&one)
}

#[cfg(test)]
mod tests {
    use muster_model::spec::MeshSpec;

    use super::*;
    use crate::provision::server::tests::server;

    fn choose(routes: &[&str]) -> Result<Settings> {
        let mut host = server(1);
        host.facts.routes = routes.iter().map(|route| route.parse().unwrap()).collect();
        super::choose(&[server(2), host], Detection::Wan)
    }

    #[test]
    fn the_defaults_stay_where_nothing_collides() {
        let settings = choose(&["203.0.113.0/24", "172.17.0.0/16", "10.0.0.0/16"]).unwrap();
        assert_eq!(settings, Settings { timings: Detection::Wan, ..Settings::default() });
    }

    #[test]
    fn every_zone_of_a_default_vpc_moves_all_networks_out_of_it() {
        for zone in ["172.31.0.0/20", "172.31.80.0/20"] {
            let settings = choose(&[zone]).unwrap();
            assert_eq!(settings.networks["dbnet"].to_string(), "10.211.10.0/24");
            assert_eq!((settings.networks.len(), &settings.mesh), (5, &MeshSpec::default()));
        }
    }

    #[test]
    fn moved_subnets_make_a_valid_spec_without_overlaps() {
        let routes = ["10.0.0.0/8", "172.30.0.0/15", "172.29.4.0/24"];
        let settings = choose(&routes).unwrap();
        let spec =
            muster_spec::parse(&format!("muster: 1\nplatform: shop\n{}", settings.yaml())).unwrap().spec;
        assert_eq!(
            (spec.detection, spec.mesh.subnet.to_string()),
            (Detection::Wan, "172.28.0.0/16".to_owned())
        );
        let proxy = spec.network(&muster_model::ids::Name::new("proxy").unwrap()).unwrap();
        assert_eq!(proxy.subnet.to_string(), "172.27.0.0/24");
        assert_eq!(proxy.egress, muster_model::spec::Egress::Allow);
        assert!(choose(&["10.0.0.0/8", "172.16.0.0/12"]).is_err());
    }

    #[test]
    fn a_narrow_uplink_lowers_the_mtu() {
        let mtu = |uplink| {
            let mut host = server(1);
            host.facts.mtu = Some(uplink);
            super::choose(&[host], Detection::Vps).unwrap().mesh.mtu
        };
        assert_eq!([mtu(9001), mtu(1450), mtu(1400)], [1370, 1370, 1320]);
    }

    #[test]
    fn timings_follow_the_round_trip() {
        let of = |micros, bare_metal| timings(Some(Duration::from_micros(micros)), bare_metal);
        assert_eq!([of(300, true), of(300, false)], [Detection::Lan, Detection::Vps]);
        assert_eq!([of(30_000, true), of(90_000, false)], [Detection::Vps, Detection::Wan]);
        assert_eq!(timings(None, true), Detection::Vps);
    }
}
