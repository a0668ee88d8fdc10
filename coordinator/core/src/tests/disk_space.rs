//! Members that are stopped for disk space: what is shown, what must not move, and what resumes them.

use muster_model::capabilities::DISK_SPACE_FEATURE;
use muster_model::observed::{
    Condition, DISK_FULL, DiskReport, DiskStop, DiskStopCause, FileSystem, Impairment, MemberSpace,
};
use muster_model::view::{HealthWord, Scheduling};
use muster_property::committed;
use serde_json::{Value, json};

use super::health::status;
use super::outages::fixture;
use super::*;
use crate::facts::disk_space::outgrown_hosts;
use crate::facts::impaired;
use crate::observe::reports::from_report;
use crate::spec::validate::validate_spec;
use crate::state::format::{FORMAT_5, FORMAT_6, decode_command, decode_state, encode_command, encode_state};
use crate::state::{Forecast, OperationKind};

pub(super) const GIB: u64 = 1 << 30;

pub(super) fn platform(hosts: usize, services: Value) -> World {
    let mut world = World::new(hosts);
    world.must(CommandKind::RaiseFormat { to: FORMAT_6 });
    for host in world.state.hosts.values_mut() {
        Arc::make_mut(&mut host.facts).features.push(DISK_SPACE_FEATURE.to_owned());
    }
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(30));
    world
}

fn web(replicas: u32, image: &str) -> Value {
    json!({ "web": { "kind": "app", "image": image, "replicas": replicas } })
}

/// A disk of 100 GiB, of which one member uses `bytes` and the operating system 10 GiB.
pub(super) fn usage(member: MemberId, bytes: u64) -> DiskReport {
    let (path, free) = ("/var/lib/muster/agent".to_owned(), 90 * GIB - bytes);
    let mut report = DiskReport {
        file_systems: vec![FileSystem { path, bytes: 100 * GIB, free, reserve: 5 * GIB, inodes_percent: 3 }],
        members: vec![MemberSpace { member, volumes: bytes, layer: 0, logs: 0, rate: 0 }],
        ..DiskReport::default()
    };
    report.other.foreign = 10 * GIB;
    report
}

/// Reports a host's disk as the leader processes it. Returns the number of log entries.
pub(super) fn report(world: &mut World, host: &HostId, disk: DiskReport) -> usize {
    let mut report = recovering::report(world, generation(0), Vec::new());
    let row = &world.state.hosts[host];
    (report.facts, report.conditions) = (HostFacts::clone(&row.facts), row.conditions.clone());
    (report.engine.since, report.disk) = (row.engine.1, Some(disk));
    let sizes = crate::observe::disk_space::refresh(&world.state, host, &report, world.now);
    let count = sizes.iter().map(|command| world.command(command).unwrap()).count();
    count + from_report(&world.state, host, &report).iter().map(|it| world.command(it).unwrap()).count()
}

pub(super) fn member(world: &World, service: &str, slot: u32) -> (MemberId, HostId) {
    let (id, row) = world.state.members_of(&name(service))[&slot];
    (id, row.host.clone())
}

/// The member fills its host's disk, and its agent stops it.
fn fill(world: &mut World, slot: u32) -> (MemberId, HostId) {
    let (member, host) = member(world, "web", slot);
    let stop =
        DiskStop { member, cause: DiskStopCause::Space, at: world.now, bytes: 86 * GIB, rate: 100 << 20 };
    let full = Condition { code: DISK_FULL.to_owned(), text: "little is free".to_owned() };
    world.state.hosts.get_mut(&host).unwrap().conditions = vec![full];
    assert_eq!(report(world, &host, DiskReport { stopped: vec![stop], ..usage(member, 86 * GIB) }), 1);
    world.round();
    (member, host)
}

pub(super) fn with_stop() -> World {
    let mut world = platform(3, web(3, "web:1"));
    fill(&mut world, 1);
    world
}

fn request(world: &mut World, kind: OperationKind) -> u64 {
    assert_eq!(reconcile::request_refusal(&world.state, &name("web"), &kind), None);
    let what = CommandKind::StartOperation { service: name("web"), kind, seen: None };
    world.command(&Command::from_actor("alice", None, what)).unwrap().operation.unwrap().0
}

fn is_serving(state: &State) -> bool {
    app_secrets::serves(state, "web") && state.holder(&name("web")).is_none()
}

#[test]
fn a_stop_is_an_urgent_problem_that_names_the_app_and_explains_its_health() {
    let mut world =
        platform(3, json!({ "web": { "kind": "app", "image": "web:1", "volumes": ["data:/data"] } }));
    let (_, host) = fill(&mut world, 1);
    let (view, host) = (status(&world.state), world.state.host_name(&host));
    let problem = |id: &str| view.problems.iter().find(|it| it.id == id).unwrap();
    let stop = problem("disk-stop/web");
    assert!(stop.urgent);
    let facts = [
        &format!("web/1 on {host}"),
        "86.0 GiB",
        "100.0 MiB per second",
        "muster run web",
        "service start web",
    ];
    assert!(facts.iter().all(|fact| stop.line().contains(fact)), "{}", stop.line());
    assert_eq!(problem("service/web").cause.as_ref(), Some(&stop.id));
    let disk = problem(&format!("disk/{host}")).line();
    assert!(
        disk.contains("used by: web 86.0 GiB, files outside Muster 10.0 GiB") && !disk.contains("prune"),
        "{disk}"
    );
    let (service, shown) = (&view.services[0], &view.services[0].members[0]);
    assert_eq!((service.health.word, service.creating), (HealthWord::Down, false));
    assert_eq!((shown.state.as_str(), shown.disk.unwrap().stopped), ("stopped", Some(DiskStopCause::Space)));
}

#[test]
fn a_stopped_member_leaves_the_gateways_and_is_not_replaced_with_its_host() {
    let mut world = platform(4, web(2, "web:1"));
    let (id, host) = fill(&mut world, 1);
    let backends = crate::facts::backends::backends(&world.state, &name("web"));
    assert_eq!(Vec::from_iter(backends.iter().map(|peer| peer.slot)), [2]);
    world.down((1..=4).find(|number| host_id(*number) == host).unwrap());
    world.run_for(Millis::seconds(600));
    assert_eq!(member(&world, "web", 1).0, id);
    request(&mut world, OperationKind::Start);
    world.run_until("an operator's start lets it move", |state| !state.members[&id].is_planned());
}

#[test]
fn only_the_app_that_filled_a_disk_stays_there_if_nothing_was_stopped_in_time() {
    for (app_bytes, foreign, moves) in [(90 * GIB, 10 * GIB, false), (2 * GIB, 98 * GIB, true)] {
        let mut world = platform(4, web(2, "web:1"));
        let (id, host) = member(&world, "web", 1);
        world.now = world.now.after(Millis::days(1));
        report(&mut world, &host, usage(id, GIB));
        world.now = world.now.after(Millis::seconds(10));
        let mut full = usage(id, app_bytes);
        (full.file_systems[0].free, full.other.foreign) = (0, foreign);
        assert_eq!(report(&mut world, &host, full), 1);
        let impaired = Some(impaired::of(&world.state, &host, Impairment::DiskFailing, world.now));
        world.must(CommandKind::HostImpaired { host: host.clone(), impaired, boot: None });
        world.silent.insert(host);
        world.run_for(Millis::seconds(600));
        assert_eq!(member(&world, "web", 1).0 != id, moves);
    }
}

#[test]
fn start_restart_and_a_new_version_resume_all_members_on_full_hosts() {
    let routed = |image: &str| {
        let routes = json!([{ "host": "a.test", "port": 80 }]);
        let app = json!({ "kind": "app", "image": image, "replicas": 3, "routes": routes, "update": { "strategy": "blue-green" } });
        json!({ "edge": { "kind": "gateway" }, "web": app })
    };
    for kind in [Some(OperationKind::Start), Some(OperationKind::Restart { slot: None }), None] {
        let mut world = platform(3, routed("web:1"));
        let before = [1, 2, 3].map(|slot| fill(&mut world, slot));
        world.run_for(Millis::seconds(600));
        assert!(
            before.iter().all(|(id, _)| world.state.disk_stop(*id).is_some()),
            "nothing resumes it unasked"
        );
        match kind {
            Some(kind) => drop(request(&mut world, kind)),
            None => drop(world.apply_spec(&spec(routed("web:2")))),
        }
        world.run_until("it serves", is_serving);
        assert_eq!([1, 2, 3].map(|slot| member(&world, "web", slot)), before);
        assert!(status(&world.state).problems.iter().all(|it| it.id != "disk-stop/web"));
    }
}

#[test]
fn an_operation_fails_at_once_if_its_member_fills_the_disk_again() {
    let awaits_member =
        |state: &State| state.holder(&name("web")).is_some_and(|(_, it)| it.awaited_member().is_some());
    let mut world = platform(3, web(1, "web:1"));
    let restart = request(&mut world, OperationKind::Restart { slot: None });
    world.run_until("it is restarted", awaits_member);
    fill(&mut world, 1);
    world.round();
    assert_eq!(world.operation(restart).state(), OperationState::Failed);

    world.apply_spec(&spec(web(1, "web:2")));
    world.run_until("it is updated", awaits_member);
    fill(&mut world, 1);
    world.round();
    let (_, update) = world.state.holder(&name("web")).unwrap();
    assert_eq!(update.needs_operator.as_ref().unwrap().reason.code(), "stopped-for-disk-space");
    request(&mut world, OperationKind::Start);
    world.run_until("the paused update does not block a start", is_serving);
}

#[test]
fn maintenance_stop_and_removal_do_not_wait_for_it_and_a_drain_leaves_it() {
    let schedule = |world: &mut World, host: &HostId, scheduling| {
        world.must(CommandKind::SetScheduling { host: host.clone(), scheduling, outage: false });
    };
    for (replicas, slot) in [(1, 1), (3, 1), (3, 2)] {
        let mut world = platform(4, web(replicas, "web:1"));
        let (id, full) = fill(&mut world, 1);
        let (_, host) = member(&world, "web", slot);
        assert_eq!(reconcile::maintenance_refusal(&world.state, &host, false, &[], world.now), None);
        schedule(&mut world, &host, Scheduling::Maintenance);
        world.run_until("in maintenance", |state| state.hosts[&host].resting);
        schedule(&mut world, &host, Scheduling::Open);
        schedule(&mut world, &full, Scheduling::Draining);
        world.run_for(Millis::seconds(60));
        let why = reconcile::stays(&world.state, &name("web"), 1, &full, world.now);
        assert_eq!((member(&world, "web", 1).0, why.unwrap().code()), (id, "fills-disk"));
        schedule(&mut world, &full, Scheduling::Open);
        let stop = request(&mut world, OperationKind::Stop);
        assert_eq!(world.await_end(stop), OperationState::Done);
        world.must(CommandKind::RemoveService { service: name("web"), destroy: false });
        world.run_until("it is removed", |state| state.services.is_empty());
    }
}

#[test]
fn a_command_can_run_in_the_volumes_of_an_app_on_a_full_host() {
    for (replicas, slot) in [(1, None), (3, Some(1)), (3, Some(2)), (3, Some(3))] {
        let web = json!({ "kind": "app", "image": "web:1", "replicas": replicas, "volumes": ["data:/data"] });
        let mut world = platform(3, json!({ "web": web }));
        let (_, host) = fill(&mut world, slot.unwrap_or(1));
        let create = |slot| reconcile::one_off::create(&world.state, &name("web"), slot, 1, false);
        assert_eq!(create(Some(4)).unwrap_err().code(), "run-no-such-slot");
        let (job, create) = create(slot).unwrap();
        world.must(create);
        assert_eq!(reconcile::launch_blocker(&world.state, &job, world.now), None);
        world.lead();
        assert_eq!(member(&world, job.as_str(), 1).1, host);
    }
    let world = platform(1, web(2, "web:1"));
    let shared = reconcile::one_off::create(&world.state, &name("web"), Some(2), 1, false);
    assert_eq!(shared.unwrap_err().code(), "run-slot-shares-host");
}

#[test]
fn a_limit_reaches_the_plan_without_a_restart_and_is_only_for_apps() {
    let limited =
        |disk: Value| json!({ "web": { "kind": "app", "image": "web:1", "resources": { "disk": disk } } });
    let mut world = platform(3, web(1, "web:1"));
    let ((_, host), restarts) = (member(&world, "web", 1), world.restarts.len());
    for (written, bytes) in [(json!("1GiB"), Some(GIB)), (json!("2GiB"), Some(2 * GIB)), (Value::Null, None)]
    {
        world.apply_spec(&spec(limited(written)));
        world.run_for(Millis::seconds(5));
        assert_eq!(plan::published(&world.state, &host).unwrap().members[0].disk_limit, bytes);
    }
    assert_eq!((world.restarts.len(), world.state.operations.len()), (restarts, 0));

    let check = |fields: &str, disk: &str| {
        let yaml = format!(
            "muster: 1\nplatform: p\nservices:\n  it:\n    {fields}\n    resources: {{ disk: {disk} }}\n"
        );
        validate_spec(&yaml).err().map(|found| (found[0].path.clone(), found[0].message.clone()))
    };
    let (app, path) = ("kind: app\n    image: a:1", "services.it.resources.disk".to_owned());
    assert_eq!([check(app, "1GiB"), check("kind: prometheus", "20GiB")], [None, None]);
    assert_eq!(check(app, "20"), Some((path.clone(), "a disk limit of 20B is too low".to_owned())));
    let message = "a service of kind `postgres` cannot have a disk limit".to_owned();
    assert_eq!(check("kind: postgres", "1GiB"), Some((path, message)));
}

#[test]
fn an_outgrowing_member_is_stored_at_once_and_only_in_format_6() {
    let mut world = platform(3, postgres());
    let (id, host) = member(&world, "pg-main", 1);
    let outgrowing = DiskReport { outgrowing: vec![id, MemberId(999)], ..usage(id, 86 * GIB) };
    world.state.format = FORMAT_5;
    assert_eq!(report(&mut world, &host, outgrowing.clone()), 0);
    world.state.format = FORMAT_6;
    assert_eq!(
        [usage(id, GIB), outgrowing.clone(), outgrowing].map(|it| report(&mut world, &host, it)),
        [1, 1, 0]
    );
    assert_eq!(outgrown_hosts(&world.state, &name("pg-main")), std::slice::from_ref(&host));
    world.down((1..=3).find(|number| host_id(*number) == host).unwrap());
    assert_eq!(
        outgrown_hosts(&world.state, &name("pg-main")),
        [],
        "a lost host must not restrict it permanently"
    );
}

#[test]
fn format_6_is_read_and_written_without_loss() {
    let mut world = platform(3, postgres());
    let ((member, host), at) = (member(&world, "pg-main", 1), world.now);
    let stopped = vec![DiskStop { member, cause: DiskStopCause::Limit, at, bytes: GIB, rate: 9 }];
    let store = CommandKind::HostDisk {
        host,
        boot: BootId("boot-1".to_owned()),
        report: Some(Box::new(DiskReport { stopped, outgrowing: vec![member], ..usage(member, GIB) })),
        forecast: Some(Forecast { file_system: 0, hours: 24, bytes_per_day: 20 * GIB }),
    };
    world.must(store.clone());
    let bytes = committed(&fixture("state-6.json"), || encode_state(&world.state));
    let state = decode_state(&bytes).unwrap();
    assert_eq!(encode_state(&state), bytes);
    assert!(state.members.keys().any(|id| state.disk_stop(*id).is_some()));

    let limited =
        spec(json!({ "web": { "kind": "app", "image": "web:1", "resources": { "disk": "1GiB" } } }));
    let commands = [store, CommandKind::ApplySpec { spec: limited, yaml: "".into(), at: None }];
    let lines = committed(&fixture("commands-6-disk.jsonl"), || {
        commands.map(|it| encode_command(&Command::internal(it))).join(&b'\n')
    });
    for line in lines.split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}
