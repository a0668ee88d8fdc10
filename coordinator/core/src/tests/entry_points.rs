//! IPv6, hosts that a provider refuses, and Cloudflare's proxy.

use std::net::Ipv6Addr;

use muster_model::plan::IPV6_FEATURE;
use muster_property::committed;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::outages::fixture;
use super::sites::{dns, empty, lose, point};
use super::*;
use crate::reconcile::pass_over_holder;
use crate::spec::spec_file::{Options, parse_with};
use crate::state::Entry;
use crate::status::view::{self, Local};

fn address(host: usize) -> Ipv6Addr {
    format!("2001:db8::{host}").parse().unwrap()
}

fn hosts_with_ipv6() -> World {
    let mut world = empty();
    for number in 1..=3 {
        let facts = Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(number)).unwrap().facts);
        facts.features.push(IPV6_FEATURE.to_owned());
        facts.ipv6 = vec![address(number)];
    }
    world
}

/// Applies a gateway with these fields. Returns the plan as text.
fn apply_edge(world: &mut World, mut edge: Value, format: u32) -> String {
    (edge["kind"], edge["replicas"]) = (json!("gateway"), json!(3));
    let app =
        json!({ "kind": "app", "image": "web:1", "routes": [{ "host": "a.b.example.test", "port": 80 }] });
    let file = json!({ "muster": 1, "platform": "demo", "secrets": { "key": { "external": true } }, "services": { "edge": edge, "web": app } });
    let options = Options { present: world.state.spec().map(Arc::as_ref), format, ..Options::default() };
    let spec = Arc::new(parse_with(&file.to_string(), &options).unwrap().spec);
    let plan = json!(plan_of(world, &spec)).to_string();
    world.apply_spec(&spec);
    world.run_for(Millis::seconds(10));
    plan
}

fn record(world: &mut World, change: impl FnOnce(&mut Entry)) {
    world.command(&point(world).command(change).unwrap()).unwrap();
    world.run_for(Millis::seconds(2));
}

#[test]
fn an_existing_gateway_opens_ipv6_only_on_request_and_without_a_restart() {
    let is_open = |world: &World| {
        plan::published(&world.state, &host_id(1)).unwrap().network.gateways[0].ipv6.is_some()
    };
    let mut world = hosts_with_ipv6();
    apply_edge(&mut world, json!({}), 4);
    world.restarts.clear();
    let plan = apply_edge(&mut world, json!({}), 5);
    assert!(!is_open(&world) && plan.contains("gateway-ipv6") && plan.contains("no AAAA record"), "{plan}");
    let plan = apply_edge(&mut world, json!({ "ipv6": true }), 5);
    assert!(is_open(&world) && world.restarts.is_empty() && plan.contains("AAAA 2001:db8::1, "), "{plan}");
}

#[test]
fn only_a_healthy_host_that_was_reached_has_an_aaaa_record() {
    let mut world = hosts_with_ipv6();
    let aaaa = |world: &World| Vec::from_iter(point(world).records().into_iter().filter(|it| it.is_ipv6()));
    apply_edge(&mut world, json!({ "entry": dns() }), 5);
    assert!(aaaa(&world).is_empty());
    record(&mut world, |entry| entry.reached = (1..=3).map(|host| (address(host), host < 3)).collect());
    assert_eq!(aaaa(&world), [address(1), address(2)]);
    lose(&mut world, &host_id(1));
    assert_eq!(aaaa(&world), [address(2)]);

    let unfit = [(host_id(3), "no server".to_owned())].into();
    let entry = Entry { published: point(&world).records(), unfit, ..point(&world).entry.clone() };
    let bytes = committed(&fixture("entry-5.json"), || serde_json::to_vec(&entry).unwrap());
    assert_eq!(serde_json::to_vec(&serde_json::from_slice::<Entry>(&bytes).unwrap()).unwrap(), bytes);
}

#[test]
fn an_unfit_host_is_reported_and_tried_last_and_a_working_holder_stays() {
    let mut world = empty();
    let floating = json!({ "provider": "hetzner", "address": "203.0.113.50", "secret": "key" });
    apply_edge(&mut world, json!({ "entry": { "floating": floating } }), 5);
    let holder = |world: &World| point(world).entry.hosts.first().unwrap().clone();
    let refuse = |world: &World| pass_over_holder(&world.state, &name("edge"), &holder(world));
    Arc::make_mut(&mut world.state.hosts.get_mut(&host_id(1)).unwrap().facts)
        .floating
        .push([203, 0, 113, 50].into());
    record(&mut world, |entry| {
        (entry.hosts, entry.assigned) = ([host_id(1)].into(), Some(host_id(1)));
        entry.unfit = [1, 2].map(|host| (host_id(host), "no server".to_owned())).into();
    });
    let health = view::service(&world.state, &Local { now: world.now, ..Local::default() }, &name("edge"))
        .unwrap()
        .health;
    assert_eq!(
        (holder(&world), refuse(&world), health.reasons[0].code()),
        (host_id(1), None, "entry-host-unfit")
    );
    lose(&mut world, &host_id(1));
    assert_eq!(holder(&world), host_id(3));
    world.command(&refuse(&world).unwrap()).unwrap();
    world.run_for(Millis::seconds(10));
    assert_eq!((holder(&world), refuse(&world)), (host_id(2), None));
    world.run_for(Millis::seconds(60));
    assert!(refuse(&world).is_some(), "the refused host is tried again");
}

#[test]
fn proxied_names_default_to_dns_01_and_deep_ones_get_a_warning() {
    let entry = json!({ "dns": { "provider": "cloudflare", "zone": "example.test", "secret": "key", "proxied": true } });
    for (acme, expected) in [(json!({}), [true, false]), (json!({ "challenge": "http" }), [false, false])] {
        let mut world = empty();
        let plan = apply_edge(&mut world, json!({ "entry": entry, "acme": acme }), 5);
        assert!(plan.contains("order another there for a.b.example.test"), "{plan}");
        let acme = point(&world).settings.acme.as_ref().unwrap();
        assert_eq!(["www.example.test", "other.test"].map(|host| acme.uses_dns(host)), expected);
    }
}
