//! Entry points and standby volumes: what is decided, shown and stored.

use std::path::Path;

use muster_model::plan::{
    COPIES_FEATURE, CopyProblem, CopyProgress, CopyReports, CopyStamp, ENTRY_FEATURE, PATCHES_FEATURE,
    Received,
};
use muster_property::committed;
use muster_spec::catalog::Supplied;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::*;
use crate::facts::entry::EntryPoint;
use crate::observe::copies;
use crate::review::what_if::hosts_down;
use crate::spec::spec_file::{Options, parse_with};
use crate::state::command::Act;
use crate::state::format::{STATE_FORMAT, decode_command, decode_state, encode_command, encode_state};
use crate::state::{OperationKind, Silence, VolumeCopy};

pub(super) fn dns() -> Value {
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

pub(super) fn empty() -> World {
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

pub(super) fn point(world: &World) -> EntryPoint<'_> {
    EntryPoint::of(&world.state, &name("edge")).unwrap()
}

pub(super) fn lose(world: &mut World, host: &HostId) {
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

fn yaml(standby: &str) -> String {
    let wiki = format!("{{ kind: app, image: 'wiki:1', volumes: ['data:/data'], standby: {standby} }}");
    format!("muster: 1\nplatform: demo\nservices:\n  wiki: {wiki}\n")
}

/// Applies `wiki` with this `standby`, and returns the plan and the interval that the sender is told.
fn apply_standby(world: &mut World, standby: &str, upgrade_members: bool) -> (String, u64) {
    let supplied = Supplied { upgrade_members, ..Supplied::default() };
    let present = world.state.spec().map(Arc::as_ref);
    let options = Options { present, supplied: Some(&supplied), ..Options::default() };
    let spec = Arc::new(parse_with(&yaml(standby), &options).unwrap().spec);
    let plan = json!(plan_of(world, &spec)).to_string();
    world.apply_spec(&spec);
    world.run_for(Millis::seconds(10));
    let (member, row) = world.state.members_of(&name("wiki"))[&1];
    let order = plan::published(&world.state, &row.host).unwrap().copies.send[&member].clone();
    (plan, order.schedule.unwrap().every.0 / 1_000)
}

fn upgrade_agents(world: &mut World) {
    for host in world.state.hosts.values_mut() {
        Arc::make_mut(&mut host.facts).features.push(PATCHES_FEATURE.to_owned());
    }
}

const AUTOMATIC: &str = "{ failover: automatic }";

#[test]
fn a_new_automatic_standby_is_updated_every_second_once_its_agents_can() {
    let mut world = empty();
    assert_eq!(apply_standby(&mut world, AUTOMATIC, false).1, 10);
    upgrade_agents(&mut world);
    let (plan, every) = apply_standby(&mut world, AUTOMATIC, false);
    assert!(every == 1 && plan.contains("(every 1s)") && plan.contains("\"changes\":[]"), "{plan}");
    assert_eq!(apply_standby(&mut world, "true", false).1, 60);
}

#[test]
fn an_existing_automatic_standby_keeps_its_interval_until_the_owner_accepts() {
    let mut world = empty();
    upgrade_agents(&mut world);
    let released = Options { format: 4, ..Options::default() };
    assert_eq!(
        parse_with(&yaml("{ every: 1s }"), &released).unwrap_err()[0].path,
        "services.wiki.standby.every"
    );
    world.apply_spec(&Arc::new(parse_with(&yaml(AUTOMATIC), &released).unwrap().spec));
    world.run_for(Millis::seconds(10));
    world.restarts.clear();
    let (plan, every) = apply_standby(&mut world, AUTOMATIC, false);
    assert!(every == 60 && plan.contains("every second instead of every minute"), "{plan}");
    let joining = "  blog: { kind: app, image: 'blog:1', standby: { failover: automatic }, \
        volumes: ['own:/own', { name: data, path: /data, from: wiki }] }\n";
    let options = Options { present: world.state.spec().map(Arc::as_ref), ..Options::default() };
    let shared = parse_with(&(yaml(AUTOMATIC) + joining), &options).unwrap().spec;
    assert_eq!(shared.services[&name("blog")].settings["standby"], json!({ "failover": "automatic" }));
    assert_eq!(apply_standby(&mut world, AUTOMATIC, true).1, 1);
    let (plan, every) = apply_standby(&mut world, AUTOMATIC, false);
    assert!(every == 1 && !plan.contains("every minute") && world.restarts.is_empty(), "{plan}");
}

#[test]
fn frequent_passes_are_shown_at_once_and_logged_rarely() {
    let mut world = empty();
    upgrade_agents(&mut world);
    apply_standby(&mut world, AUTOMATIC, false);
    let (member, row) = world.state.members_of(&name("wiki"))[&1];
    let (source, target) = (row.host.clone(), row.copy.as_ref().unwrap().host.clone());
    let age = |state: &State, now: Timestamp| {
        now.since(state.members[&member].copy.as_ref().unwrap().as_of.unwrap())
    };
    let (mut reports, mut entries) = (CopyReports::default(), 0);
    for _ in 0..35 {
        world.now = world.now.after(Millis::seconds(1));
        // The receiver's clock is not the leader's.
        reports.clock = world.now.after(Millis::seconds(500));
        let stamp = Some(CopyStamp { taken: reports.clock, seal: None });
        reports.received.insert(member, Received { stamp, has_images: true });
        if let Some(command) = copies::changes(&world.state, &target, &reports) {
            world.command(&command).unwrap();
            entries += 1;
        }
        let shown = copies::with_latest_stamps(&world.state, [(&target, &reports)].into_iter());
        assert_eq!(age(shown.as_ref().unwrap_or(&world.state), world.now), Millis(0));
    }
    assert_eq!((entries, age(&world.state, world.now)), (4, Millis::seconds(4)));
    world.down((1..=3).find(|number| host_id(*number) == source).unwrap());
    world.command(&copies::changes(&world.state, &target, &reports).unwrap()).unwrap();
    assert_eq!(age(&world.state, world.now), Millis(0));
    world.lead();
    assert!(plan::published(&world.state, &target).unwrap().copies.receive[&member].may_be_last);
}

#[test]
fn a_move_shows_its_progress() {
    let mut world = site(&dns());
    let progress = Some(CopyProgress { done: 25 << 20, total: 100 << 20 });
    let command = report(&mut world, |copy| copy.sent.progress = progress);
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/commands-5-copy-progress.jsonl");
    let line = committed(&fixture, || encode_command(&command));
    assert_eq!(encode_command(&decode_command(&line).unwrap()), line);
    let id = world.request("wiki", OperationKind::Replace { slot: 1, confirm_lost: false });
    world.run_for(Millis::seconds(2));
    assert!(world.operation(id.0).status.to_string().ends_with("25 of 100 MiB (25 %)"));
}

#[test]
fn plan_and_whatif_say_when_a_lease_cuts_an_app_off() {
    let plan = json!(plan_of(&empty(), &site_spec(&dns()))).to_string();
    assert!(plan.contains("as in an outage of the mesh") && !plan.contains("add a third host"), "{plan}");
    let mut two = empty();
    two.state.hosts.remove(&host_id(3));
    let plan = json!(plan_of(&two, &site_spec(&dns()))).to_string();
    assert!(plan.contains("cuts wiki/1 off") && !plan.contains("wiki survives"), "{plan}");

    let world = site(&dns());
    let own = &world.state.members_of(&name("wiki"))[&1].1.host;
    let grantors: Vec<HostId> = (1..=3).map(host_id).filter(|host| host != own).collect();
    let loss = |hosts: &[HostId], coordinators: &[_]| {
        let view = hosts_down(&world.state, hosts, world.now, coordinators);
        let wiki = view.services.into_iter().find(|loss| loss.service == name("wiki")).unwrap();
        (wiki.writes, wiki.moves, wiki.why.contains("its lease expires"))
    };
    assert_eq!(loss(&grantors[..1], &what_if::group()), (true, false, false));
    assert_eq!(loss(&grantors, &what_if::group()), (false, false, true));
    // With the coordinators elsewhere, it only pauses.
    assert_eq!(loss(&grantors, &[]), (true, true, true));
}

#[test]
fn the_copy_of_a_drill_has_no_egress_and_no_schedules() {
    let jobs = json!({ "mail": { "command": ["mail"], "schedule": "0 3 * * *" } });
    let services = json!({ "web": { "kind": "app", "image": "web:1", "egress": true, "jobs": jobs } });
    for drill in [false, true] {
        let mut world = empty();
        let origin = json!({ "ancestors": ["beef"], "snapshot": "1", "read_only": "beef", "drill": drill });
        world.state.platform_backup.recovered = Some(serde_json::from_value(origin).unwrap());
        world.apply_spec(&super::spec(services.clone()));
        world.run_for(Millis::seconds(30));
        let plan = plan::published(&world.state, &world.state.members_of(&name("web"))[&1].1.host).unwrap();
        let open = [
            plan.members.iter().any(|member| member.rendered.options.egress),
            plan.network.networks.iter().any(|network| network.egress == muster_model::spec::Egress::Allow),
            world.state.services[&name("web-mail")].job.next.is_some(),
        ];
        assert_eq!(open, [!drill; 3]);
    }
}

#[test]
fn a_plan_names_the_change_that_it_reverts() {
    let web = |replicas: u32, image: &str| {
        super::spec(json!({ "web": { "kind": "app", "image": image, "replicas": replicas } }))
    };
    let mut world = empty();
    for spec in [web(1, "web:1"), web(2, "web:1"), web(2, "web:2")] {
        world.apply_spec(&spec);
        world.run_for(Millis::seconds(60));
    }
    let reverts = |spec| {
        Vec::from_iter(plan_of(&world, &spec).warnings.into_iter().filter(|it| it.contains("reverts")))
    };
    assert_eq!(reverts(web(3, "web:3")), [""; 0]);
    let [warning] = &reverts(web(1, "web:2"))[..] else { panic!("no warning") };
    assert!(warning.contains("`replicas`") && warning.ends_with("2m ago, in revision 2"), "{warning}");
}
