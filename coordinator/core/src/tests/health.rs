//! Health that waits for reports and follows the entry point, warnings, and changes that the data does not fit.

use muster_model::observed::{Answer, Condition, Failure, FailureCause, MemberStatus, ProbeResult};
use muster_model::plan::{ENTRY_FEATURE, FLOATING_ADDRESS_FAILED};
use muster_model::view::{HealthWord, PlatformView, ProblemType};
use muster_property::committed;
use serde_json::{Value, json};

use super::app_secrets::plan_of;
use super::outages::fixture;
use super::*;
use crate::describe::certificates::Outside;
use crate::facts::service_facts;
use crate::kind::{UpdateStep, monitor};
use crate::observe::awaited;
use crate::observe::reports::from_report;
use crate::problems;
use crate::report::metrics;
use crate::state::format::{FORMAT_4, FORMAT_5, decode_state, encode_state};
use crate::status::view::{self, Local};

pub(super) fn running(format: u32, services: Value) -> World {
    let mut world = World::new(3);
    world.must(CommandKind::RaiseFormat { to: format });
    for host in world.state.hosts.values_mut() {
        Arc::make_mut(&mut host.facts).features.push(ENTRY_FEATURE.to_owned());
    }
    world.apply_spec(&spec(services));
    world.run_for(Millis::seconds(30));
    world
}

fn web() -> Value {
    json!({ "web": { "kind": "app", "image": "web:1", "replicas": 3 } })
}

fn outside(state: &State) -> Outside {
    Outside { now: state.at, ca_expires: None, certificate_life: Millis::seconds(86_400) }
}

pub(super) fn status(state: &State) -> PlatformView {
    status_at(state, state.at)
}

pub(super) fn status_at(state: &State, now: Timestamp) -> PlatformView {
    let view = view::platform(state, &Local { now, ..Local::default() }).unwrap();
    problems::complete(state, view, &outside(state))
}

/// The values of one label, in the series of a metric that are 1.
fn series(state: &State, metric: &str, label: &str) -> Vec<String> {
    let set = metrics::platform(state, &outside(state))
        .into_iter()
        .filter(|it| it.metric.name == metric && it.value == 1.0);
    set.flat_map(|it| it.labels).filter(|(name, _)| *name == label).map(|(_, value)| value).collect()
}

/// Reports the first member of a service. Returns the number of log entries.
fn report(world: &mut World, service: &str, change: impl Fn(&mut MemberStatus)) -> usize {
    let (id, row) = world.state.members_of(&name(service))[&1];
    let (host, container_hash) = (row.host.clone(), row.rendering.as_ref().unwrap().container_hash.clone());
    let mut member = MemberStatus { container_hash, ..recovering::status(id.0, &format!("{service}/1")) };
    change(&mut member);
    let mut report =
        recovering::report(world, generation(world.state.hosts[&host].plan_counter), vec![member]);
    report.facts = HostFacts::clone(&world.state.hosts[&host].facts);
    world.now = world.now.after(Millis::seconds(2));
    from_report(&world.state, &host, &report).iter().map(|command| world.command(command).unwrap()).count()
}

fn answer(probe: &str, body: &Value) -> ProbeResult {
    let answer = Answer { ok: true, code: None, body: body.to_string() };
    ProbeResult { name: probe.to_owned(), at: Timestamp(1), took_ms: 1, answer }
}

#[test]
fn stored_health_is_unknown_until_each_host_has_reported_in_the_present_term() {
    let mut world = running(FORMAT_5, web());
    let shown = |state: &State, term| {
        let state = awaited::in_term(state, term).unwrap_or_else(|| state.clone());
        let service = status(&state).services.remove(0);
        assert_eq!(series(&state, "muster_service_health", "health"), [service.health.word.to_string()]);
        (service.health.word, service.members.iter().filter(|member| member.ready).count())
    };
    assert_eq!(shown(&world.state, 7), (HealthWord::Unknown, 0));
    assert_eq!(awaited::change(&world.state, 7, &BTreeSet::new()), None);
    for (count, word) in [(2, HealthWord::Unknown), (3, HealthWord::Healthy)] {
        let reported = (1..=count).map(host_id).collect();
        world.command(&awaited::change(&world.state, 7, &reported).unwrap()).unwrap();
        assert_eq!(awaited::change(&world.state, 7, &reported), None);
        assert_eq!(shown(&world.state, 7), (word, count));
    }
    assert_eq!(shown(&world.state, 8), (HealthWord::Unknown, 0));
    world.down(3);
    world.command(&awaited::change(&world.state, 8, &(1..=2).map(host_id).collect()).unwrap()).unwrap();
    assert_eq!(shown(&world.state, 8), (HealthWord::Degraded, 2), "a host that is down is not awaited");
    assert!(awaited::hosts(&running(FORMAT_4, web()).state, 7).is_empty());
}

#[test]
fn a_gateway_is_healthy_only_while_a_host_has_its_floating_address() {
    let entry = json!({ "floating": { "provider": "arp", "address": "203.0.113.50" } });
    let mut state =
        running(FORMAT_5, json!({ "edge": { "kind": "gateway", "replicas": 3, "entry": entry } })).state;
    let shown = |state: &State| {
        let health = status(state).services.remove(0).health;
        format!("{} {}", health.word, health.reasons.first().map_or("", Reason::code))
    };
    assert_eq!(shown(&state), "down entry-unassigned");
    let holder = state.services[&name("edge")].entry.hosts.first().unwrap().clone();
    let mut unusable = state.clone();
    for host in unusable.hosts.values_mut() {
        host.conditions
            .push(Condition { code: FLOATING_ADDRESS_FAILED.to_owned(), text: "no interface".to_owned() });
    }
    assert_eq!(shown(&unusable), format!("down {}", muster_model::plan::ENTRY_UNUSABLE));
    Arc::make_mut(&mut state.hosts.get_mut(&holder).unwrap().facts).floating.push([203, 0, 113, 50].into());
    assert_eq!(shown(&state), "healthy ");
    let mut world = World { state, ..World::new(0) };
    world.down((1..=3).find(|number| host_id(*number) == holder).unwrap());
    assert_eq!(shown(&world.state), "degraded member-not-ready", "only its agent is silent");
}

fn killed(member: &mut MemberStatus) {
    member.failures.push(Failure { cause: FailureCause::OutOfMemory, log: Vec::new() });
}

#[test]
fn a_warning_is_a_notice_a_problem_a_series_and_one_event_and_resets_no_timer() {
    let mut world = running(FORMAT_5, web());
    report(&mut world, "web", |_| ());
    let timers =
        |state: &State| (state.members_of(&name("web"))[&1].1.observed_at, state.fence(&name("web")));
    let before = timers(&world.state);
    assert_eq!([(); 2].map(|()| report(&mut world, "web", killed)), [1, 0]);
    let view = status(&world.state);
    assert!(view.notices.iter().any(|it| it.contains("web/1 on ") && it.contains("lack of memory")));
    assert!(view.problems.iter().any(|it| it.code == ProblemType::OutOfMemory));
    assert_eq!(series(&world.state, "muster_member_warning", "warning"), ["out-of-memory"]);
    assert_eq!(world.state.events.iter().filter(|event| event.code == "out-of-memory").count(), 1);
    assert_eq!(timers(&world.state), before);
    report(&mut world, "web", |_| ());
    assert!(status(&world.state).problems.iter().all(|it| it.code != ProblemType::OutOfMemory));

    let mut mixed = running(FORMAT_4, web());
    report(&mut mixed, "web", |_| ());
    assert_eq!(report(&mut mixed, "web", killed), 0, "a coordinator of 0.3 would not store it");
}

#[test]
fn running_members_get_the_monitor_without_a_new_rendering() {
    let mut world = running(FORMAT_4, postgres());
    let monitored = |state: &State| {
        let members = (1..=3).flat_map(|number| plan::published(state, &host_id(number)).unwrap().members);
        members.filter(|member| member.rendered.probes.iter().any(|it| it.name == monitor::PROBE)).count()
    };
    let (restarts, members) = (world.restarts.len(), world.state.members.clone());
    assert_eq!(monitored(&world.state), 0);
    world.must(CommandKind::RaiseFormat { to: FORMAT_5 });
    world.run_for(Millis::seconds(30));
    assert_eq!((monitored(&world.state), world.restarts.len()), (3, restarts));
    assert!(members.iter().all(|(id, row)| world.state.members[id].rendering == row.rendering));
}

fn cache(memory: &str, more: &Value) -> Value {
    let mut service = json!({ "kind": "redis", "mode": "single", "resources": { "memory": memory } });
    service.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({ "cache": service })
}

/// A server with 512 MiB of memory reports its data.
fn holds(world: &mut World, mib: u64, policy: &str) {
    let info = json!({ "used_memory": (mib << 20).to_string(), "maxmemory": ((512u64 << 20) / 100 * 60).to_string(), "maxmemory_policy": policy });
    report(world, "cache", |member| member.probes.push(answer(monitor::PROBE, &json!({ "info": info }))));
}

fn refused_at(world: &World, services: Value) -> String {
    let refusals = plan_of(world, &spec(services)).refusals;
    refusals.iter().map(|it| it.path.rsplit('.').next().unwrap()).collect()
}

#[test]
fn a_plan_refuses_limits_that_the_data_of_redis_does_not_fit() {
    let (none, lru) = (json!({}), json!({ "eviction": "allkeys-lru" }));
    let mut world = running(FORMAT_5, cache("512MiB", &none));
    holds(&mut world, 170, "noeviction");
    assert_eq!(refused_at(&world, cache("256MiB", &none)), "memory");
    assert_eq!(refused_at(&world, cache("512MiB", &json!({ "maxmemory": "100MiB" }))), "maxmemory");
    assert_eq!(refused_at(&world, cache("128MiB", &lru)), "memory");
    assert_eq!(refused_at(&world, cache("320MiB", &none)) + &refused_at(&world, cache("256MiB", &lru)), "");
    holds(&mut world, 310, "noeviction");
    assert_eq!(
        refused_at(&world, cache("512MiB", &none)) + &refused_at(&world, cache("520MiB", &none)),
        "",
        "it is full already"
    );
    holds(&mut world, 307, "allkeys-lru");
    assert_eq!(refused_at(&world, cache("512MiB", &none)), "eviction");
}

#[test]
fn an_update_stops_if_the_data_has_outgrown_it_since_the_plan() {
    let mut world = running(FORMAT_5, cache("512MiB", &json!({})));
    holds(&mut world, 170, "noeviction");
    world.apply_spec(&spec(cache("256MiB", &json!({}))));
    for _ in 0..10 {
        world.lead();
    }
    let (id, pause) =
        world.state.holder(&name("cache")).map(|(id, it)| (id, it.needs_operator.clone())).unwrap();
    assert!(pause.unwrap().reason.text().contains("cache/1 holds about 176MiB"));
    assert!(
        world.state.members_of(&name("cache"))[&1].1.pending.is_some(),
        "operation {id} has changed nothing"
    );
}

#[test]
fn fewer_shards_and_less_storage_are_refused_too() {
    let mut world = World::with_redis(1, [11, 21, 31]);
    let usage = crate::model::findings::Usage { bytes: 120 << 20, limit: 1, evicts: false, at: world.now };
    world
        .state
        .members
        .values_mut()
        .flat_map(|row| &mut row.observed)
        .for_each(|seen| seen.findings.usage = Some(usage));
    let service = name("cache");
    let facts = service_facts(&world.state, &service, world.now).unwrap();
    let redis = crate::kinds::kind("redis").unwrap();
    let with = |shards: u32| {
        crate::kinds::golden::spec(
            &json!({ "kind": "redis", "shards": shards, "maxmemory": "110MiB" }).to_string(),
        )
    };
    let mut four = facts.clone();
    four.members.push(four.members[0].clone());
    assert_eq!(redis.data_refusal(&four, &with(3)).unwrap().path, "shards");
    assert_eq!(redis.data_refusal(&facts, &with(3)), None);
    assert!(!matches!(redis.next_update(&facts), UpdateStep::Fail(_)));

    let bus = |storage: &str| json!({ "bus": { "kind": "nats", "members": 1, "storage": storage } });
    let mut world = running(FORMAT_5, bus("1GiB"));
    let streams =
        json!({ "storage": 5, "reserved_storage": 300 << 20, "config": { "max_storage": 1 << 30 } });
    report(&mut world, "bus", |member| member.probes.push(answer("streams", &streams)));
    assert_eq!([refused_at(&world, bus("256MiB")), refused_at(&world, bus("512MiB"))], ["storage", ""]);
}

#[test]
fn stored_findings_and_awaited_hosts_are_read() {
    let mut world = running(FORMAT_5, cache("512MiB", &json!({})));
    holds(&mut world, 170, "allkeys-lru");
    report(&mut world, "cache", killed);
    let bytes = committed(&fixture("state-5-health.json"), || {
        encode_state(&awaited::in_term(&world.state, 7).unwrap())
    });
    let state = decode_state(&bytes).unwrap();
    assert!(encode_state(&state) == bytes);
    let findings = &state.members.values().next().unwrap().observed.as_ref().unwrap().findings;
    assert_eq!(
        (findings.warnings.len(), findings.usage.unwrap().evicts, state.awaited.hosts.len()),
        (1, true, 1)
    );
}
