//! Virtual addresses, connection files and allow-lists in host plans.

use std::net::Ipv4Addr;

use muster_model::network::ALLOW_LISTS_FEATURE;
use muster_model::plan::{LINKS_FEATURE, MemberPlan, Rendered, VirtualAddress};
use serde_json::{Value, json};

use super::families::world_of;
use super::*;
use crate::plan::certificates::needed_certificates;
use crate::state::format::PINS_FORMAT;

fn services(uses: &[&str]) -> Value {
    let uses: Vec<Value> = uses.iter().map(|service| json!({ "service": service })).collect();
    json!({
        "pg-main": { "kind": "postgres" },
        "pg-main-read": { "kind": "app", "image": "demo/reports:1" },
        "api": { "kind": "app", "image": "demo/api:1" },
        "web": { "kind": "app", "image": "demo/web:1", "networks": ["proxy", "dbnet"], "uses": uses },
    })
}

fn upgrade_agents(world: &mut World) {
    for (host, row) in world.state.hosts.clone() {
        let facts = Arc::new(HostFacts { features: vec![LINKS_FEATURE.to_owned()], ..(*row.facts).clone() });
        let (boot, engine) = (row.boot.clone().unwrap(), row.engine);
        world.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
    }
}

fn upgraded(uses: &[&str]) -> World {
    let mut world = world_of(3, services(uses));
    upgrade_agents(&mut world);
    world.must(CommandKind::RaiseFormat { to: PINS_FORMAT });
    world
}

/// The published plan of the host of `web`, and that member's part of it.
fn web(world: &mut World) -> (HostPlan, MemberPlan) {
    while world.lead() > 0 {}
    let (id, row) = world.state.members_of(&name("web"))[&1];
    let plan = plan::published(&world.state, &row.host).unwrap();
    let member = plan.members.iter().find(|member| member.member == id).unwrap().clone();
    (plan, member)
}

fn file<'a>(member: &'a MemberPlan, path: &str) -> Option<&'a str> {
    member.files().find(|file| file.path == path).map(|file| file.content.as_str())
}

fn resolved(member: &MemberPlan, host: &str) -> Vec<Ipv4Addr> {
    let lines = file(member, "/etc/hosts").unwrap().lines().filter_map(|line| line.split_once(' '));
    lines.filter(|(_, name)| *name == host).map(|(address, _)| address.parse().unwrap()).collect()
}

fn addresses_of(world: &World, service: &str) -> Vec<Ipv4Addr> {
    world.state.members_of(&name(service)).values().map(|(_, member)| member.addresses[0].address).collect()
}

#[test]
fn links_need_the_format_and_the_agent_and_change_no_rendering() {
    for agents_first in [false, true] {
        let mut world = world_of(3, services(&["pg-main"]));
        let raise = |world: &mut World| _ = world.must(CommandKind::RaiseFormat { to: PINS_FORMAT });
        let mut steps: [fn(&mut World); 2] = [raise, upgrade_agents];
        steps.rotate_left(usize::from(agents_first));
        steps[0](&mut world);
        let (old_plan, old) = web(&mut world);
        assert!(old.links.is_empty());
        steps[1](&mut world);
        let (plan, new) = web(&mut world);
        assert!(!new.links.is_empty() && plan.generation > old_plan.generation);
        assert_eq!(new.rendered, old.rendered);
        assert_eq!(plan.unsupported_feature(&[]), None);
    }
}

#[test]
fn a_used_database_has_one_address_for_each_name_and_its_parts_as_files() {
    let mut world = upgraded(&["pg-main", "api"]);
    let (plan, member) = web(&mut world);
    let [write, read]: [VirtualAddress; 2] = member.links.addresses.clone().try_into().unwrap();
    assert_eq!(resolved(&member, "pg-main"), [write.address]);
    assert_eq!(resolved(&member, "pg-main-read"), [read.address]);
    assert_eq!(resolved(&member, "api"), addresses_of(&world, "api"));
    assert_eq!(write.ports, [(5432, 5000), (5000, 5000), (5001, 5001)], "and not the proxies' health port");
    assert_eq!(read.ports[0], (5432, 5001));
    assert_eq!((write.targets, write.unready), (addresses_of(&world, "pg-main-proxy"), Vec::new()));
    assert_eq!(file(&member, "/muster/pg-main/host"), Some("pg-main"));
    assert_eq!(file(&member, "/muster/pg-main/password"), Some("${secret:pg-main/user-app}"));
    let ca = file(&member, "/muster/pg-main/ca").unwrap();
    assert!(file(&member, ca).is_some() && file(&member, "/muster/pg-main/write").is_some());
    let only_links =
        MemberPlan { rendered: Rendered { files: Vec::new(), ..member.rendered.clone() }, ..member };
    let secrets = plan::secret_names(&HostPlan { members: vec![only_links], ..plan });
    assert!(secrets.contains("pg-main/user-app"), "{secrets:?}");
    let certificate = needed_certificates(&world.state, world.now).pop().unwrap();
    assert!(certificate.names.contains("pg-main-read"));
}

#[test]
fn a_used_service_keeps_its_name_against_a_name_for_reads() {
    let mut world = upgraded(&["pg-main", "pg-main-read"]);
    let (_, member) = web(&mut world);
    assert_eq!(resolved(&member, "pg-main-read"), addresses_of(&world, "pg-main-read"));
    assert!(
        file(&member, "/muster/pg-main/url").is_some() && file(&member, "/muster/pg-main/read-url").is_none()
    );
}

#[test]
fn a_proxy_on_a_host_that_is_down_is_marked_and_the_address_stays() {
    let mut world = upgraded(&["pg-main"]);
    let (plan, before) = web(&mut world);
    let proxies = world.state.members_of(&name("pg-main-proxy"));
    let (_, proxy) = proxies.values().find(|(_, proxy)| proxy.host != plan.host).unwrap();
    let (lost, address) = (proxy.host.clone(), proxy.addresses[0].address);
    world.down((1..=3).find(|number| host_id(*number) == lost).unwrap());
    let (_, after) = web(&mut world);
    let link = &after.links.addresses[0];
    assert!(link.unready.contains(&address) || !link.targets.contains(&address), "{link:?}");
    assert!(link.targets.iter().any(|target| !link.unready.contains(target)));
    assert_eq!(resolved(&after, "pg-main"), resolved(&before, "pg-main"));
}

#[test]
fn a_missing_secret_is_not_named_by_links() {
    let mut world = upgraded(&["pg-main"]);
    world.state.secrets.remove("pg-main/user-app");
    let (_, row) = world.state.members_of(&name("web"))[&1];
    let links = plan::links::AllLinks::of(&world.state).of_member(row);
    assert!(links.files.iter().any(|file| file.path == "/muster/pg-main/host"));
    assert!(links.files.iter().all(|file| !file.content.contains("user-app")));
}

#[test]
fn an_allow_list_reaches_the_rules_and_needs_an_agent_that_enforces_it() {
    let ports = json!([{ "port": 80, "audience": "public", "publish": "0.0.0.0:8080" }]);
    let mut world = world_of(1, json!({ "web": { "kind": "app", "image": "demo/web:1", "ports": ports } }));
    let (id, _) = world.state.members_of(&name("web"))[&1];
    let rendering = world.state.members.get_mut(id).unwrap().rendering.as_mut().unwrap();
    Arc::make_mut(&mut rendering.rendered).ports[0].allow = vec!["192.0.2.0/24".parse().unwrap()];
    world.settled = None;
    let (plan, member) = web(&mut world);
    let allow = plan.network.rules[0].allow.clone().unwrap();
    assert_eq!((allow.published.port(), &allow.sources), (8080, &member.rendered.ports[0].allow));
    assert_eq!(plan.unsupported_feature(&[]), Some(ALLOW_LISTS_FEATURE));
    assert_eq!(plan.unsupported_feature(&[ALLOW_LISTS_FEATURE.to_owned()]), None);
}

#[test]
fn a_pool_is_a_port_of_the_services_name() {
    let mut services = services(&["pg-main"]);
    services["pg-main"]["pool"] = json!(true);
    let mut world = world_of(3, services);
    upgrade_agents(&mut world);
    world.must(CommandKind::RaiseFormat { to: PINS_FORMAT });
    let (_, member) = web(&mut world);
    let leads_to = |port: u16| {
        let has_port =
            |link: &&VirtualAddress| link.name == "pg-main" && link.ports.iter().any(|(own, _)| *own == port);
        member
            .links
            .addresses
            .iter()
            .filter(has_port)
            .map(|link| (link.address, link.targets.clone()))
            .collect::<Vec<_>>()
    };
    let [address] = resolved(&member, "pg-main")[..] else { panic!("one address") };
    assert_eq!(leads_to(5432), [(address, addresses_of(&world, "pg-main-proxy"))]);
    assert_eq!(leads_to(6432), [(address, addresses_of(&world, "pg-main-pool"))]);
}
