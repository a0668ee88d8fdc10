//! A drill's report explains the outage from the host's events, the fence and the change of primary.

use super::*;
use crate::model::drill::OtherService;
use crate::state::command::{Act, CommandKind};
use crate::state::{Liveness, OperationKind, PrimaryChange};
use crate::tests::{World, name, spec};

/// A drill whose outage lasts 4 s. The target's host goes down after 2.5 s, and a new primary is reported after 3.5 s.
struct Run {
    world: World,
    spec: DrillSpec,
    operation: Operation,
    progress: DrillProgress,
    start: Timestamp,
}

impl Run {
    fn new() -> Self {
        let mut world = World::with_postgres();
        let spec =
            json!({ "drill": 1, "name": "t", "service": "pg-main", "fault": "kill-host", "by": "outside" });
        let spec: DrillSpec = serde_json::from_value(spec).unwrap();
        let kind = OperationKind::Drill(Box::new(spec.clone()));
        let started = world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None });
        let operation = world.operation(started.operation.unwrap().0).clone();
        let target = world.leaders[&name("pg-main")];
        let host = world.state.members[&target].host.clone();
        let start = world.now.after(Millis::seconds(60));
        world.now = start.after(Millis(2_500));
        world.must(CommandKind::HostLiveness { host: host.clone(), liveness: Liveness::Down, boot: None });
        let change = PrimaryChange { at: start.after(Millis(3_500)), from: 1, to: 2 };
        world.state.services.get_mut(&name("pg-main")).unwrap().primaries.last_failover = Some(change);
        let progress = DrillProgress {
            target: Some(target),
            target_host: Some(host),
            fault_at: Some(start),
            healthy_at: Some(start.after(Millis::seconds(50))),
            summary: Some(summary(start, 4_000)),
            ..DrillProgress::default()
        };
        Self { world, spec, operation, progress, start }
    }

    fn fence(&mut self, lost_at: Timestamp, isolated_at: Option<Timestamp>, fallback: Option<Reason>) {
        let host = self.progress.target_host.clone().unwrap();
        let service = self.world.state.services.get_mut(&name("pg-main")).unwrap();
        service.last_fence = Some(FenceTimes { host, lost_at, isolated_at, fallback });
    }

    fn report(&self) -> Value {
        report(&self.world.state, &self.operation, &self.spec, &self.progress).0
    }
}

fn summary(from: Timestamp, ms: u64) -> Value {
    json!({ "rto_ms": ms, "lost": 0, "acked": 70, "gaps": [{ "from_ms": from, "to_ms": from.0 + ms, "ms": ms }] })
}

#[test]
fn a_fenced_failover_has_four_phases() {
    let mut run = Run::new();
    run.fence(run.start.after(Millis(2_600)), Some(run.start.after(Millis(2_900))), None);
    let report = run.report();
    let phases =
        json!({ "detection_ms": 2_600, "fencing_ms": 300, "promotion_ms": 600, "reconnection_ms": 500 });
    assert_eq!(report["phases"], phases);
    assert_eq!((report["acted"].as_str(), report.get("fallback")), (Some("fenced failover"), None));
}

#[test]
fn a_fallback_has_its_reason_and_no_fencing_phase() {
    let mut run = Run::new();
    run.fence(run.start.after(Millis(2_600)), None, Some(Reason::untyped("host h3 is down too")));
    let report = run.report();
    assert_eq!(
        report["phases"],
        json!({ "detection_ms": 2_600, "promotion_ms": 900, "reconnection_ms": 500 })
    );
    assert_eq!(report["fallback"]["text"], "host h3 is down too");
    assert_ne!(report["acted"], "fenced failover");
}

#[test]
fn the_fence_of_an_earlier_outage_is_ignored() {
    let mut run = Run::new();
    run.fence(Timestamp(5), Some(Timestamp(6)), Some(Reason::untyped("outdated")));
    let report = run.report();
    assert_eq!(
        report["phases"],
        json!({ "detection_ms": 2_500, "promotion_ms": 1_000, "reconnection_ms": 500 })
    );
    assert_eq!(report.get("fallback"), None);
}

#[test]
fn an_outage_during_which_nothing_was_detected_has_no_phases() {
    let mut run = Run::new();
    let (ends_first, comes_later) =
        (summary(run.start, 2_000), summary(run.start.after(Millis(40_000)), 4_000));
    for summary in [ends_first, comes_later] {
        run.progress.summary = Some(summary);
        assert_eq!(run.report().get("phases"), None);
    }
}

#[test]
fn unavailable_writes_fail_the_drill_without_counting_as_lost() {
    let mut run = Run::new();
    let mut unreadable = summary(run.start, 3_000);
    unreadable["unavailable"] = 7.into();
    run.progress.summary = Some(unreadable);
    let report = run.report();
    assert_eq!(report["missed"], json!(["7 acknowledged writes are unavailable, but not known to be lost"]));
    assert_eq!((report["lost"].as_u64(), report["passed"].as_bool()), (Some(0), Some(false)));
}

#[test]
fn other_services_are_listed_and_must_meet_the_thresholds() {
    let mut run = Run::new();
    let mut lossy = summary(run.start, 3_000);
    lossy["lost"] = 2.into();
    for (service, summary) in [("cache", Some(lossy)), ("web", None)] {
        run.progress.others.insert(name(service), OtherService { writer: name("drill-1-1"), summary });
    }
    run.progress.unmeasured.insert(name("bus"), Reason::untyped("it has no writer"));
    assert_eq!(run.report()["passed"], true, "a `kill-host` file without the key keeps its meaning");
    run.spec.thresholds.other_services = Some(true);
    let report = run.report();
    let (cache, web) = (&report["services"][0], &report["services"][1]);
    assert_eq!((cache["rto_ms"].as_u64(), cache["lost"].as_u64()), (Some(3_000), Some(2)));
    assert_eq!(cache["phases"], json!({ "detection_ms": 2_500, "reconnection_ms": 500 }));
    assert_eq!((web["service"].as_str(), &web["rto_ms"]), (Some("web"), &Value::Null));
    let missed = json!(["cache: 2 acknowledged writes were lost", "web: the writes were not verified"]);
    assert_eq!((&report["missed"], report["passed"].as_bool()), (&missed, Some(false)));
    assert_eq!(report["unmeasured"][0]["reason"], "it has no writer");
}

#[test]
fn the_timeline_includes_child_services_but_not_similarly_named_ones() {
    let mut world = World::with_postgres();
    world.apply_spec(&spec(serde_json::json!({
        "pg-main": { "kind": "postgres" }, "pg-main-web": { "kind": "app", "image": "demo/web:1" } })));
    world.run_for(Millis::seconds(20));
    let kind = OperationKind::Restart { slot: None };
    let id = world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None }).operation;
    let operation = Operation { started: world.now, ..world.operation(id.unwrap().0).clone() };
    for service in ["pg-main-etcd", "pg-main-web"].map(name) {
        let (member, _) = world.state.members_of(&service)[&1];
        let (seen, acts) = (world.state.fence(&service), vec![Act::Restart { member }]);
        world.must(CommandKind::Service { service, seen, acts });
    }
    let lines = timeline(&world.state, &operation, &DrillProgress::default());
    let about: Vec<&str> = lines.iter().map(|(_, about, _)| about.as_str()).collect();
    assert_eq!(about, ["pg-main", "pg-main-etcd/1"]);
}

#[test]
fn the_recovery_mechanism_follows_from_the_targets_role_and_report() {
    let seen = |fault, target, leads, released| Measurements {
        fault,
        target,
        alike: false,
        leads,
        released,
        fenced: false,
    };
    let (kill, leader) = (Fault::KillContainer, Target::Leader);
    for (what, seen) in [
        ("restart in place", seen(kill, leader, Some(true), false)),
        ("release", seen(kill, leader, Some(false), true)),
        ("the engine's own timeout", seen(kill, leader, Some(false), false)),
        ("the engine's own timeout", seen(Fault::KillHost, leader, Some(false), false)),
        ("the engine's own timeout", seen(Fault::Freeze, leader, Some(false), false)),
        ("it leads again", seen(Fault::Freeze, leader, Some(true), false)),
        ("not known", seen(kill, leader, None, false)),
        ("nothing needed", seen(kill, Target::Replica, Some(false), false)),
        ("nothing needed", seen(Fault::KillHost, Target::SyncStandby, Some(false), false)),
        (
            "fenced failover",
            Measurements { fenced: true, ..seen(Fault::KillHost, leader, Some(false), false) },
        ),
        ("it leads again", Measurements { fenced: true, ..seen(Fault::KillHost, leader, Some(true), false) }),
        ("nothing needed", seen(Fault::KillCoordinator, leader, None, false)),
        ("nothing needed", seen(Fault::StopAgent, leader, Some(true), false)),
        ("the other members", seen(Fault::KillGatewayHost, leader, None, false)),
        ("cold start", seen(Fault::FullOutage, leader, Some(true), false)),
        ("the other members", Measurements { alike: true, ..seen(kill, leader, None, false) }),
    ] {
        assert_eq!(seen.acted(), what, "{seen:?}");
    }
}
