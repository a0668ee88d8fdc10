//! What keeps visitors from a gateway or from one of its routes.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use muster_model::time::Millis;
use muster_model::view::ProblemType;

use super::check::{Found, Platform, checks};
use crate::describe::entry::list;
use crate::describe::routes::disabled;
use crate::facts::entry::EntryPoint;
use crate::kinds::gateway::{Settings, has_loaded, routes};
use crate::plan::certificates::gateway::gateways;
use crate::plan::routing;

/// Time after the last change of the state by which every member should have loaded its files.
const LOAD_TIME_MAX: Millis = Millis::seconds(30);

/// The ID of the problem with the records of a name.
pub fn record_id(name: &str) -> String {
    format!("dns-record/{name}")
}

/// Including the range of carrier-grade NAT, which VPNs use.
fn is_private(address: Ipv4Addr) -> bool {
    address.is_private() || matches!(address.octets(), [100, 64..=127, ..])
}

/// What is wrong with the records of a name, and how to correct them.
fn wrong_records(point: &EntryPoint<'_>, name: &str, wrong: &BTreeSet<IpAddr>) -> (String, String) {
    let (gateway, right) = (point.name, list(point.all_addresses()));
    match wrong.first() {
        None => {
            let target = if point.is_proxied() { format!("the proxy in front of {gateway}") } else { right };
            let remedy = format!(
                "point its A record to {target}; if it has one, check its zone's name servers and DNSSEC"
            );
            (format!("{name} does not resolve"), remedy)
        }
        Some(first) if first.is_ipv6() => {
            let remedy = match list(point.all_ipv6()) {
                _ if !point.settings.ipv6 => {
                    "serves only IPv4; remove the record, or set `ipv6: true`".to_owned()
                }
                own if own.is_empty() => {
                    "has no host with a public IPv6 address; remove the record".to_owned()
                }
                own => format!("is at {own}; correct the record"),
            };
            (format!("{name} has the AAAA record {}", list(wrong)), format!("{gateway} {remedy}"))
        }
        Some(_) => (
            format!("{name} resolves to {}, but {gateway} is at {right}", list(wrong)),
            "correct the records, or set `entry.addresses` (NAT) or `trusted_proxies` (load balancer)"
                .to_owned(),
        ),
    }
}

checks!(
    fn entry(platform: &Platform<'_>, found: &mut Found) {
        for EntryPoint { name, entry, .. } in EntryPoint::all(platform.state) {
            let dns = entry.dns_problem.iter().map(|error| format!("cannot update DNS: {error}"));
            let floating = entry
                .floating_problem
                .iter()
                .map(|error| format!("cannot assign the floating address: {error}"));
            let errors = Vec::from_iter(dns.chain(floating));
            if !errors.is_empty() {
                let summary = format!("the entry point of {name} cannot be updated");
                found
                    .problem(ProblemType::EntryPoint, name, summary, format!("muster status {name}"))
                    .details(errors);
            }
        }
    }

    /// Whoever manages the records.
    fn dns_record(platform: &Platform<'_>, found: &mut Found) {
        for point in EntryPoint::all(platform.state) {
            let (gateway, managed) = (point.name, point.managed_names());
            for (name, wrong) in &point.entry.wrong_records {
                let (summary, remedy) = wrong_records(&point, name, wrong);
                // Behind NAT, a public address that Muster was not told may be the right one.
                let is_public =
                    |address: &IpAddr| matches!(address, IpAddr::V4(address) if !is_private(*address));
                let is_unknown = wrong.iter().all(is_public)
                    && !wrong.is_empty()
                    && point.all_addresses().into_iter().all(is_private);
                let is_unpublished = point.entry.dns_problem.is_some() && managed.contains(name);
                found
                    .problem(ProblemType::EntryPoint, gateway, summary, format!("muster status {gateway}"))
                    .id(record_id(name))
                    .only_advice(is_unknown)
                    .urgent(!is_unknown)
                    .details([remedy])
                    .cause(is_unpublished.then(|| format!("entry/{gateway}")));
            }
        }
    }

    fn ipv6_unreached(platform: &Platform<'_>, found: &mut Found) {
        for point in EntryPoint::all(platform.state) {
            let EntryPoint { name, entry, settings, .. } = point;
            let verb = if point.has_manual_records() { "must get" } else { "gets" };
            for (address, _) in entry.reached.iter().filter(|(_, is_reached)| !**is_reached) {
                let summary = format!(
                    "{name}: [{address}]:{} {verb} no AAAA record until another host reaches it",
                    settings.https_port
                );
                found
                    .advice(name, summary, format!("muster status {name}"))
                    .id(format!("ipv6-unreached/{name}/{address}"))
                    .details(["check the firewalls, and the leading coordinator's IPv6"]);
            }
        }
    }

    /// A route whose authentication service is down is covered by the problem of that service.
    fn route(Platform { state, .. }: &Platform<'_>, found: &mut Found) {
        for (gateway, row) in gateways(state) {
            for route in &routing::of(state, gateway, &row.spec).routes {
                let Some((secret, why)) = route.unusable_secret.as_ref().zip(disabled(state, gateway, route))
                else {
                    continue;
                };
                let url = routes::url(Settings::of(&row.spec), &route.spec);
                found
                    .problem(
                        ProblemType::EntryPoint,
                        gateway,
                        format!("route {url} is {why}"),
                        format!("muster secret set {secret}"),
                    )
                    .id(format!("route/{url}"))
                    .urgent(true);
            }
        }
    }

    /// Only advice, because any change of the state hides it for [`LOAD_TIME_MAX`].
    fn routes_not_loaded(&Platform { state, now, .. }: &Platform<'_>, found: &mut Found) {
        for (gateway, _) in gateways(state).filter(|_| now.since(state.at) > LOAD_TIME_MAX) {
            for (_, member) in state.members_of(gateway).into_values() {
                let Some((rendering, seen)) = member.rendering.as_ref().zip(member.seen()) else { continue };
                let (slot, host_works) =
                    (&member.slot, state.hosts.get(&member.host).is_some_and(|host| host.works()));
                if host_works && seen.ready && !has_loaded(&rendering.rendered, seen) {
                    found
                        .advice(
                            gateway,
                            format!("{slot} still serves its previous routes"),
                            format!("muster logs {slot}"),
                        )
                        .id(format!("routes-not-loaded/{slot}"));
                }
            }
        }
    }
);
