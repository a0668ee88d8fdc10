//! Drills with host faults, and drills of apps.

use muster_model::plan::{
    DISK_THAW_FEATURE, HOST_FAULTS_FEATURE, HostFault, PARTIAL_FAILURES_FEATURE, Partition,
};
use muster_model::view::CoordinatorView;
use serde_json::{Value, json};

use super::*;
use crate::facts::drill::coordinators::group_update;
use crate::facts::drill::{aim, may_lose_writes, refusal, writer};
use crate::model::drill::{DrillProgress, DrillSpec, DrillStep};
use crate::state::OperationKind;

fn drill(service: &str, fault: &str) -> DrillSpec {
    let file = json!({ "drill": 1, "name": "test", "service": service, "fault": fault, "hold": "10s" });
    serde_json::from_value(file).unwrap()
}

fn refused(world: &World, drill: &DrillSpec) -> Option<String> {
    refusal(&world.state, drill, world.now).map(|why| why.code().to_owned())
}

/// Coordinator N is on host N, and the first one leads.
pub(super) fn group(reachable: &[bool]) -> Vec<CoordinatorView> {
    let view = |(id, reachable): (u64, &bool)| CoordinatorView {
        id,
        endpoint: format!("203.0.113.{id}:7400"),
        leader: id == 1,
        voter: true,
        reachable: Some(*reachable),
    };
    (1..).zip(reachable).map(view).collect()
}

fn upgrade_agents(world: &mut World, feature: &str) {
    for (host, row) in world.state.hosts.clone() {
        let facts = HostFacts { features: vec![feature.to_owned()], ..(*row.facts).clone() };
        let (boot, facts) = (row.boot.unwrap(), Arc::new(facts));
        world.must(CommandKind::HostFacts { host, boot, facts, engine: row.engine, conditions: Vec::new() });
    }
}

/// PostgreSQL on three hosts with three coordinators, and these other services.
pub(super) fn platform(mut services: Value) -> World {
    let mut world = World::with_postgres();
    world.must(CommandKind::RaiseFormat { to: 3 });
    services["pg-main"] = json!({ "kind": "postgres" });
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(10));
    world.run_until("all are ready", all_ready);
    upgrade_agents(&mut world, HOST_FAULTS_FEATURE);
    world.must(CommandKind::RaftGroup { members: group(&[true; 3]) });
    world
}

fn routed(gateways: u32, routes: &Value) -> World {
    let probe = json!({ "http": { "port": 80, "path": "/health" } });
    platform(json!({
        "edge": { "kind": "gateway", "replicas": gateways },
        "web": { "kind": "app", "image": "web:1", "replicas": 3, "probe": probe, "routes": routes },
    }))
}

fn shop() -> Value {
    json!([{ "host": "shop.test", "port": 80 }])
}

fn start(world: &mut World, drill: DrillSpec) -> u64 {
    let (service, kind) = (drill.service.clone(), OperationKind::Drill(Box::new(drill)));
    world.must(CommandKind::StartOperation { service, kind, seen: None }).operation.unwrap().0
}

fn reach(world: &mut World, id: u64, step: DrillStep) -> DrillProgress {
    world.run_until("the step", |state| state.operations[&OperationId(id)].step == Step::Drill(step));
    world.operation(id).drill.as_deref().unwrap().clone()
}

fn fault_task(world: &mut World, id: u64) -> (HostId, TaskKind) {
    reach(world, id, DrillStep::Fault);
    let row = world.state.tasks.values().next().unwrap();
    (row.host.clone(), row.task.what.clone())
}

fn number_of(host: &HostId) -> usize {
    (1..=3).find(|number| host_id(*number) == *host).unwrap()
}

#[test]
fn new_faults_need_new_coordinators_and_agents() {
    let mut world = World::with_postgres();
    let stop = drill("pg-main", "stop-docker");
    assert_eq!(refused(&world, &stop).unwrap(), "drill-coordinators-too-old");
    assert_eq!(refused(&world, &drill("pg-main", "kill-host")), None);
    world.must(CommandKind::RaiseFormat { to: 3 });
    assert_eq!(refused(&world, &stop).unwrap(), "drill-agent-too-old");
    upgrade_agents(&mut world, HOST_FAULTS_FEATURE);
    assert_eq!(refused(&world, &stop), None);
    assert!(stop.takes_a_host());
}

#[test]
fn no_disk_is_frozen_by_an_agent_that_needs_systemd_to_thaw_it() {
    let (mut world, stall) = (platform(json!({})), drill("pg-main", "slow-disk"));
    world.must(CommandKind::RaiseFormat { to: 4 });
    upgrade_agents(&mut world, PARTIAL_FAILURES_FEATURE);
    assert_eq!(refused(&world, &stall).unwrap(), "drill-agent-too-old");
    upgrade_agents(&mut world, DISK_THAW_FEATURE);
    assert_eq!(refused(&world, &stall), None);
}

#[test]
fn no_fault_costs_the_coordinators_their_quorum() {
    let mut world = platform(json!({}));
    let kill = drill("pg-main", "kill-coordinator");
    assert_eq!(refused(&world, &kill), None);
    for members in [group(&[true]), group(&[true, true, false])] {
        world.must(CommandKind::RaftGroup { members });
        assert_eq!(refused(&world, &kill).unwrap(), "drill-coordinator-quorum");
    }
    let partition = drill("pg-main", "partition");
    let target = number_of(&aim(&world.state, &partition, world.now).unwrap().host);
    let other_is_down = [1, 2, 3].map(|number| number != target % 3 + 1);
    world.must(CommandKind::RaftGroup { members: group(&other_is_down) });
    assert_eq!(refused(&world, &partition).unwrap(), "drill-coordinator-quorum");
    assert_eq!(refused(&world, &drill("pg-main", "stop-agent")), None);
}

#[test]
fn no_host_is_taken_down_until_a_returned_s3_server_is_healed() {
    let mut world =
        platform(json!({ "files": { "kind": "s3", "users": [{ "name": "app", "access": "readwrite" }] } }));
    let drills = ["files", "pg-main"].map(|service| drill(service, "kill-host"));
    let refusals = |world: &World| drills.each_ref().map(|drill| refused(world, drill));
    world.run_for(Millis::seconds(60));
    assert_eq!(refusals(&world), [None, None]);

    let targets = drills.each_ref().map(|drill| aim(&world.state, drill, world.now).unwrap().host);
    let other = (1..=3).find(|number| !targets.contains(&host_id(*number))).unwrap();
    world.down(other);
    world.run_for(Millis::seconds(10));
    world.up(other, "boot-2");
    world.run_for(Millis::seconds(10));
    assert_eq!(refusals(&world).map(Option::unwrap), ["drill-data-not-redundant"; 2]);
    assert_eq!(refused(&world, &drill("pg-main", "kill-container")), None);
    world.run_for(Millis::seconds(60));
    assert_eq!(refusals(&world), [None, None]);
}

#[test]
fn the_coordinators_are_recorded_only_for_a_drill_which_waits_for_that() {
    let mut world = platform(json!({}));
    let update = |world: &World| group_update(&world.state, || group(&[true; 3]));
    world.must(update(&world).unwrap());
    assert!(world.state.raft_group.is_empty() && update(&world).is_none());
    let id = start(&mut world, drill("pg-main", "partition-one-way"));
    world.run_for(Millis::seconds(5));
    assert_eq!(world.operation(id).status.code(), "drill-awaits-coordinators");
    world.must(update(&world).unwrap());

    let (host, task) = fault_task(&mut world, id);
    let others = (1..=3).filter(|number| *number != number_of(&host));
    let coordinators = others.map(|number| format!("203.0.113.{number}:7400").parse().unwrap()).collect();
    let fault = HostFault::Partition(Partition { one_way: true, coordinators, local_ports: vec![7400] });
    assert_eq!(task, TaskKind::HostFault { fault, for_ms: 10_000 });
    let answered = world.operation(id).step_since;
    assert!(reach(&mut world, id, DrillStep::Observe).fault_at >= Some(answered.after(Millis::seconds(2))));
    assert_eq!(world.await_end(id), OperationState::Done);
}

#[test]
fn a_killed_coordinator_must_lose_the_leadership_and_return() {
    let mut world = platform(json!({}));
    let id = start(&mut world, drill("pg-main", "kill-coordinator"));
    let task = TaskKind::HostFault { fault: HostFault::KillCoordinator, for_ms: 10_000 };
    assert_eq!(fault_task(&mut world, id), (host_id(1), task));
    let mut members = group(&[false, true, true]);
    (members[0].leader, members[1].leader) = (false, true);
    world.must(CommandKind::RaftGroup { members: members.clone() });
    world.run_for(Millis::seconds(30));
    assert_eq!(world.operation(id).status.code(), "drill-awaits-host");
    members[0].reachable = Some(true);
    world.must(CommandKind::RaftGroup { members });
    assert_eq!(world.await_end(id), OperationState::Done);
}

#[test]
fn a_daemon_that_was_never_seen_to_stop_fails_the_drill() {
    let mut world = platform(json!({}));
    let id = start(&mut world, drill("pg-main", "stop-docker"));
    assert_eq!(refused(&world, &drill("pg-main", "stop-agent")).unwrap(), "drill-service-busy");
    assert_eq!(world.await_end(id), OperationState::Failed);
    assert_eq!(world.operation(id).status.code(), "drill-fault-without-effect");
}

#[test]
fn a_lost_gateway_host_is_measured_for_the_app_and_the_database() {
    let mut world = routed(2, &shop());
    let id = start(&mut world, drill("web", "kill-gateway-host"));
    assert_eq!(refused(&world, &drill("pg-main", "stop-agent")).unwrap(), "drill-host-drill-running");
    let (host, task) = fault_task(&mut world, id);
    assert_eq!(task, TaskKind::KillHost { for_ms: 10_000 });
    let gateways = world.state.members_of(&name("edge"));
    let (_, lost) = gateways.values().find(|(_, member)| member.host == host).unwrap();
    let url = &world.state.services[&name(&format!("drill-{id}"))].spec.settings["url"];
    let first = format!("https://shop.test@{}:8443,", lost.addresses[0].address);
    assert!(url.as_str().unwrap().starts_with(&first), "{url}");
    assert!(
        world.state.members_on(&host).all(|(_, member)| !member.slot.service.as_str().starts_with("drill-"))
    );

    let progress = reach(&mut world, id, DrillStep::CleanUp);
    assert_eq!(progress.others.keys().collect::<Vec<_>>(), [&name("pg-main")]);
    assert_eq!(progress.others[&name("pg-main")].summary.as_ref().unwrap()["lost"], 0);
    assert_eq!(world.await_end(id), OperationState::Done);
    assert!(world.state.services.values().all(|row| row.internal.is_none()));
}

#[test]
fn the_last_gateway_is_not_lost() {
    let world = routed(1, &shop());
    assert_eq!(refused(&world, &drill("web", "kill-gateway-host")).unwrap(), "drill-single-gateway");
    assert_eq!(refused(&world, &drill("pg-main", "kill-gateway-host")).unwrap(), "drill-needs-app");
    assert_eq!(refused(&world, &drill("web", "kill-container")), None);
}

#[test]
fn an_app_is_requested_on_a_route_that_admits_the_writer() {
    let routes = json!([
        { "host": "a.test", "port": 80, "path": "/api/admin", "allow": ["192.0.2.0/24"] },
        { "host": "b.test", "port": 80, "rate_limit": { "average": 10 } },
        { "host": "a.test", "port": 80, "path": "/api", "strip_prefix": true },
    ]);
    let world = routed(2, &routes);
    let url = |path: Option<&str>| {
        let load = writer::Load { background: None, service: &name("web"), path, rate: 50 };
        let spec = writer::spec(&world.state, load, &host_id(1), &[]).map_err(|why| why.code().to_owned())?;
        let url = spec.settings["url"].as_str().unwrap();
        Ok::<_, String>(format!("{} {}", url.split('@').next().unwrap(), url.rsplit(":8443").next().unwrap()))
    };
    assert_eq!(url(None).unwrap(), "https://a.test /api/health");
    assert_eq!(url(Some("/api?page=1")).unwrap(), "https://a.test /api?page=1");
    for path in ["/api/admin/users", "/apis"] {
        assert_eq!(url(Some(path)).unwrap_err(), "drill-path-not-routed");
    }
}

#[test]
fn an_app_without_a_usable_route_does_not_stop_the_drill_of_another_service() {
    let mut world = routed(3, &json!([{ "host": "a.test", "port": 80, "allow": ["192.0.2.0/24"] }]));
    assert_eq!(refused(&world, &drill("web", "kill-container")).unwrap(), "drill-no-open-route");
    let id = start(&mut world, drill("pg-main", "kill-host"));
    let progress = reach(&mut world, id, DrillStep::Fault);
    assert_eq!(progress.unmeasured[&name("web")].code(), "drill-no-open-route");
    assert_eq!(world.await_end(id), OperationState::Done);
}

#[test]
fn another_writer_that_never_becomes_steady_is_dropped() {
    let mut world = routed(3, &shop());
    let id = start(&mut world, drill("pg-main", "kill-host"));
    let writer = reach(&mut world, id, DrillStep::WarmUp).others[&name("web")].writer.clone();
    let member = world.state.members.values_mut().find(|member| member.is_of(&writer)).unwrap();
    member.observed.get_or_insert_default().ready = false;
    world.settled = None;
    // No agent reports meanwhile, so that writer stays as it is.
    for _ in 0..40 {
        world.now = world.now.after(Millis::seconds(1));
        world.lead();
    }
    let progress = reach(&mut world, id, DrillStep::Fault);
    assert!(progress.others.is_empty() && progress.unmeasured.contains_key(&name("web")), "{progress:?}");
    assert_eq!(world.await_end(id), OperationState::Done);
}

#[test]
fn only_faults_that_can_fail_an_asynchronous_primary_may_lose_writes() {
    let mut world = World::new(3);
    let lossy = json!({ "kind": "postgres", "synchronous": false });
    world.apply_spec(&spec(json!({ "pg-main": { "kind": "postgres" }, "logs": lossy })));
    let loses = |service, fault| may_lose_writes(&world.state, &drill(service, fault));
    assert!(loses("logs", "kill-container").is_some());
    assert!(loses("pg-main", "partition").unwrap().starts_with("`logs` can lose"));
    for (service, fault) in
        [("pg-main", "kill-container"), ("logs", "stop-agent"), ("logs", "kill-coordinator")]
    {
        assert_eq!(loses(service, fault), None, "{service} {fault}");
    }
}
