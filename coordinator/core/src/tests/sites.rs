//! Entry points and standby volumes: what is decided, shown and stored.

use std::path::Path;

use muster_model::plan::{COPIES_FEATURE, CopyProblem, CopyStamp, ENTRY_FEATURE};
use muster_property::committed;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::*;
use crate::facts::entry::EntryPoint;
use crate::query::what_if::hosts_down;
use crate::state::command::Act;
use crate::state::format::{STATE_FORMAT, decode_command, decode_state, encode_command, encode_state};
use crate::state::{OperationKind, Silence, VolumeCopy};

fn dns() -> Value {
    json!({ "dns": { "provider": "rfc2136", "zone": "example.test", "server": "ns.example.test", "secret": "key" } })
}

fn floating() -> Value {
    json!({ "floating": { "provider": "arp", "address": "203.0.113.50" } })
}

fn site_spec(entry: &Value) -> Arc<PlatformSpec> {
    let services = json!({
        "edge": { "kind": "gateway", "replicas": 2, "entry": entry },
        "wiki": {
            "kind": "app", "image": "wiki:1", "volumes": ["data:/data"], "standby": { "failover": "automatic" },
            "routes": [{ "host": "wiki.example.test", "port": 80, "sticky": true }],
        },
    });
    let spec = json!({ "muster": 1, "platform": "demo", "secrets": { "key": { "external": true } }, "services": services });
    Arc::new(serde_json::from_value(spec).unwrap())
}

fn empty() -> World {
    let mut world = World::new(3);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    for number in 1..=3 {
        let facts = &mut world.state.hosts.get_mut(&host_id(number)).unwrap().facts;
        Arc::make_mut(facts).features.extend([COPIES_FEATURE, ENTRY_FEATURE].map(str::to_owned));
    }
    world
}

fn site(entry: &Value) -> World {
    let mut world = empty();
    world.apply_spec(&site_spec(entry));
    world.run_for(Millis::seconds(10));
    world
}

fn point(world: &World) -> EntryPoint<'_> {
    EntryPoint::of(&world.state, &name("edge")).unwrap()
}

fn lose(world: &mut World, host: &HostId) {
    world.down((1..=3).find(|number| host_id(*number) == *host).unwrap());
    world.must(CommandKind::HostSilence {
        host: host.clone(),
        silence: Some(Silence::Lost),
        after_outage: false,
    });
    world.run_for(Millis::seconds(10));
}

fn report(world: &mut World, change: impl FnOnce(&mut VolumeCopy)) -> Command {
    let (member, row) = world.state.members_of(&name("wiki"))[&1];
    let mut copy = row.copy.clone().unwrap();
    change(&mut copy);
    let age = copy.received.stamp.map(|_| Millis(1_000));
    let acts = vec![(name("wiki"), vec![Act::Copy { member, copy: Some(copy), age }])];
    let command = Command::internal(CommandKind::Services { seen: world.state.index, acts });
    world.command(&command).unwrap();
    command
}

fn complete(copy: &mut VolumeCopy) {
    copy.received.stamp = Some(CopyStamp { taken: Timestamp(1), seal: None });
    copy.lease.as_mut().unwrap().enforced = true;
}

#[test]
fn a_lost_host_is_withdrawn_unless_it_is_the_last() {
    for entry in [dns(), floating()] {
        let mut world = site(&entry);
        let first = point(&world).entry.hosts.first().unwrap().clone();
        lose(&mut world, &first);
        assert!(!point(&world).entry.hosts.contains(&first));
        for host in (1..=3).map(host_id).filter(|host| *host != first) {
            lose(&mut world, &host);
        }
        assert_eq!(point(&world).addresses().len(), 1);
    }
}

#[test]
fn without_an_entry_point_a_gateway_keeps_its_hosts() {
    let mut world = site(&json!({}));
    let (before, host) = (point(&world).addresses(), point(&world).members().next().unwrap().host.clone());
    lose(&mut world, &host);
    assert_eq!(point(&world).addresses(), before);
}

#[test]
fn a_rehearsal_never_takes_the_floating_address() {
    let holds = |world: &World| {
        (1..=3).any(|it| !plan::published(&world.state, &host_id(it)).unwrap().floating.is_empty())
    };
    assert!(holds(&site(&floating())));
    let mut world = empty();
    let origin = json!({ "ancestors": ["beef"], "snapshot": "1", "read_only": "beef" });
    world.state.platform_backup.recovered = Some(serde_json::from_value(origin).unwrap());
    world.apply_spec(&site_spec(&floating()));
    world.run_for(Millis::seconds(10));
    assert!(!holds(&world) && point(&world).managed().is_none());
}

#[test]
fn plan_and_whatif_state_the_records_and_the_loss() {
    let plan = json!(plan_of(&empty(), &site_spec(&floating()))).to_string();
    assert!(
        plan.contains("set wiki.example.test: A 203.0.113.50") && plan.contains("at most 210s"),
        "{plan}"
    );
    let mut world = site(&floating());
    let loss = |world: &World, service: &str, host: &HostId| {
        let view = hosts_down(&world.state, std::slice::from_ref(host), world.now, &what_if::group());
        view.services.into_iter().find(|loss| loss.service == name(service)).unwrap()
    };
    let edge = loss(&world, "edge", point(&world).entry.hosts.first().unwrap());
    assert!(format!("{edge:?}").contains("203.0.113.50 moves"), "{edge:?}");
    let host = world.state.members_of(&name("wiki"))[&1].1.host.clone();
    assert!(!loss(&world, "wiki", &host).writes);
    report(&mut world, complete);
    assert!(loss(&world, "wiki", &host).writes);
    world.now = world.now.after(Millis::seconds(211));
    assert!(!loss(&world, "wiki", &host).writes);
}

#[test]
fn a_move_to_a_full_disk_fails_before_anything_stops() {
    let mut world = site(&dns());
    report(&mut world, |copy| {
        complete(copy);
        copy.sent.problem = Some(CopyProblem::NoSpace { needed: 2, available: 1 });
    });
    let kind = OperationKind::Replace { slot: 1, confirm_lost: false };
    world.must(CommandKind::StartOperation { service: name("wiki"), kind, seen: None });
    let id = world.state.holder(&name("wiki")).unwrap().0;
    world.run_until("it ends", |state| state.operations[&id].outcome.is_some() || !all_ready(state));
    assert_eq!(world.operation(id.0).state(), OperationState::Failed);
}

#[test]
fn stored_entry_points_and_copies_are_read() {
    let mut world = site(&floating());
    let command = report(&mut world, complete);
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let bytes = committed(&fixture("state-4-site.json"), || encode_state(&world.state));
    world.state = decode_state(&bytes).unwrap();
    assert!(encode_state(&world.state) == bytes);
    assert_eq!(point(&world).entry.hosts.len(), 1);
    assert!(world.state.members.values().any(|row| row.copy.as_ref().is_some_and(|it| it.as_of.is_some())));
    let line = committed(&fixture("commands-4-site.jsonl"), || encode_command(&command));
    assert_eq!(encode_command(&decode_command(&line).unwrap()), line);
}
