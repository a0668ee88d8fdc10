//! Tests of running clusters: restart order, re-cloning, blocked writes and WAL retention.

use std::collections::BTreeMap;

use muster_model::ids::MemberId;
use muster_model::observed::{Answer, TaskOutcome};
use muster_model::plan::{Act, Ask, TaskKind};
use muster_model::reason::MemberFlag;
use muster_model::time::Timestamp;
use muster_model::view::HealthWord;
use muster_state::model::observed::Observed;
use serde_json::{Value, json};

use super::observe::{ASKS_FOR_RESTART, LOWERED, RAISED};
use super::tests::{parts, service, trio};
use super::{Postgres, lower, slots};
use crate::golden::{member, name, running, spec};
use crate::kind::{
    Configurable, Kind, Lifecycle, MemberFacts, ProcedureStep, Procedures, SecretRotation, ServiceFacts,
    UpdateStep,
};

const ASYNCHRONOUS: &str = r#"{"kind":"postgres","synchronous":false}"#;
const STRICT: &str = r#"{"kind":"postgres","synchronous_strict":true}"#;

fn seen(spec: &str, answers: &[(&str, bool, Value)]) -> Observed {
    Postgres.interpret(&self::spec(spec), &running("it", 2, 5, answers))
}

#[test]
fn a_pending_restart_is_classified_as_raised_or_lowered() {
    let asks = |reason: Value| {
        let body = json!({"state":"running","role":"primary","pending_restart":true,"pending_restart_reason":reason});
        seen(STRICT, &[("patroni", true, body)]).facts.remove(ASKS_FOR_RESTART).unwrap()
    };
    let change = |old: &str, new: &str| json!({"old_value": old, "new_value": new});
    assert_eq!(asks(json!({"shared_buffers": change("128MB", "64MB")})), "yes");
    assert_eq!(asks(json!({"max_connections": change("107", "100")})), LOWERED);
    assert_eq!(asks(json!({"max_connections": change("93", "100"), "jit": change("on", "off")})), RAISED);
    let both = json!({"max_connections": change("107", "100"), "max_worker_processes": change("8", "16")});
    assert_eq!(asks(both), RAISED);
    let one = json!({"max_connections": change("107", "100"), "max_worker_processes": change("8", "8")});
    assert_eq!(asks(one), LOWERED);
}

fn with_pending_restarts(answers: [&str; 3]) -> Vec<MemberFacts> {
    let mut members = trio();
    for (member, says) in members.iter_mut().zip(answers).filter(|(_, says)| !says.is_empty()) {
        let facts = &mut member.seen.as_mut().unwrap().facts;
        facts.insert(ASKS_FOR_RESTART.to_owned(), says.to_owned());
    }
    members
}

#[test]
fn a_lower_value_starts_at_the_primary_and_a_higher_one_at_the_replicas() {
    let parts = parts();
    let both = |it: &ServiceFacts<'_>| (lower::due(it).is_some(), Postgres.asks_for_restart(it));
    let next = |answers: [&str; 3]| both(&service(&parts, with_pending_restarts(answers)));
    assert_eq!(next([LOWERED, LOWERED, LOWERED]), (true, vec![]));
    assert_eq!(next([RAISED, RAISED, RAISED]), (false, vec![2, 3, 1]));
    assert_eq!(next(["yes", "yes", "yes"]), (false, vec![2, 3, 1]));
    // One raised and one lowered: replicas, the leader, the replicas again.
    assert_eq!(next([RAISED, LOWERED, RAISED]), (false, vec![2, 3, 1]));
    assert_eq!(next([RAISED, LOWERED, LOWERED]), (true, vec![]));
    // The primary already has the lower value, for example after a crash.
    assert_eq!(next(["", LOWERED, LOWERED]), (false, vec![2, 3]));
    let mut alone = service(&parts, with_pending_restarts([LOWERED, "", ""]));
    alone.members.truncate(1);
    alone.slots = 1;
    assert_eq!(both(&alone), (false, vec![1]));
    let mut away = service(&parts, with_pending_restarts([LOWERED, LOWERED, LOWERED]));
    away.members[2].seen.as_mut().unwrap().ready = false;
    assert_eq!(both(&away), (false, vec![]));
}

#[test]
fn the_primary_restarts_in_place_once_per_revision_before_the_replicas() {
    let parts = parts();
    let mut it = service(&parts, with_pending_restarts([LOWERED, LOWERED, LOWERED]));
    let due = Postgres.due(&it).unwrap();
    let mut records = BTreeMap::new();
    let mut answers: Vec<(String, TaskOutcome)> = Vec::new();
    let mut restarted = Vec::new();
    let done = || TaskOutcome::Done { answer: "restarted successfully".to_owned() };
    loop {
        let now = ServiceFacts { records: &records, ..it.clone() };
        match Postgres.proceed(&now, &due, &answers) {
            ProcedureStep::Record { key, value } => {
                assert_eq!(restarted, [MemberId(1)], "before anything else happens");
                records.insert(key, value);
            }
            ProcedureStep::Task { label, task, .. } => {
                let TaskKind::Act { act: Act::Http(ask) } = &task.what else { panic!("{task:?}") };
                let role = if restarted.is_empty() { r#""role":"primary""# } else { r#""role":"replica""# };
                assert!(ask.path == "/restart" && ask.body.as_ref().unwrap().contains(role), "{ask:?}");
                restarted.push(task.member);
                answers.push((label, done()));
            }
            ProcedureStep::Done(_) => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(restarted, [1, 2, 3].map(MemberId));
    let again = ServiceFacts { records: &records, ..it.clone() };
    assert_eq!(lower::due(&again), None, "a second restart would not help");
    it.members[0].seen.as_mut().unwrap().ready = false;
    let again = ServiceFacts { records: &records, ..it.clone() };
    assert!(matches!(Postgres.proceed(&again, &due, &answers[..1]), ProcedureStep::Wait(_)));
    let refused = vec![("it/1 restarts".to_owned(), TaskOutcome::Refused { why: "paused".to_owned() })];
    let why = super::reason::restart_refused("it/1", "paused");
    assert_eq!(Postgres.proceed(&it, &due, &refused), ProcedureStep::Failed(why), "it may be tried again");
}

#[test]
fn a_restart_in_place_is_guarded_by_the_live_cluster_state() {
    let parts = parts();
    let it = service(&parts, with_pending_restarts([LOWERED, LOWERED, LOWERED]));
    let due = Postgres.due(&it).unwrap();
    let ProcedureStep::Task { task, .. } = Postgres.proceed(&it, &due, &[]) else { panic!("no task") };
    let holds = |role: &str, state: &str, paused: bool| {
        let body = json!({"pause": paused, "members": [{"name":"it-1-1","role":role,"state":"running"},
            {"name":"it-2-2","role":"replica","state":state}]});
        task.guard.as_ref().unwrap().accept.holds(&Answer { ok: true, code: None, body: body.to_string() })
    };
    assert!(holds("leader", "streaming", false));
    assert!(!holds("replica", "streaming", false), "it gave its role away");
    assert!(!holds("leader", "running", false), "no failover candidate");
    assert!(!holds("leader", "streaming", true));
}

#[test]
fn nothing_is_stopped_that_a_paused_patroni_would_not_start_again() {
    let parts = parts();
    let mut it = service(&parts, with_pending_restarts(["", "", "yes"]));
    assert_eq!(Postgres.asks_for_restart(&it), [3]);
    assert!(Postgres.may_stop(&it, MemberId(3)).is_ok());
    it.members[0].seen.as_mut().unwrap().flag(MemberFlag::FailoverPaused);
    assert_eq!(Postgres.asks_for_restart(&it), Vec::<u32>::new());
    let why = Postgres.may_stop(&it, MemberId(3)).unwrap_err();
    assert!(why.text().contains("`muster exec it/1 -- patronictl -c /muster/patroni.yml resume`"), "{why}");
    assert_eq!(Postgres.next_update(&it), UpdateStep::Done, "nothing is left to stop");
    it.members[2] = MemberFacts { current: false, ..member(3, "replica", false) };
    assert_eq!(Postgres.next_update(&it), UpdateStep::Wait(why), "its server may run all the same");
}

#[test]
fn a_paused_patroni_is_flagged() {
    let paused = |pause: bool| {
        let body = json!({"state":"running","role":"primary","pause":pause});
        seen(STRICT, &[("patroni", true, body)]).has(MemberFlag::FailoverPaused)
    };
    assert!(paused(true) && !paused(false));
}

#[test]
fn an_update_waits_for_a_copy_and_not_for_one_that_fails_again_and_again() {
    let parts = parts();
    let next = |state: &str| {
        let mut members = trio();
        let body = json!({"state":state,"role":"replica"});
        members[2].seen = Some(seen(STRICT, &[("patroni", true, body)]));
        members[2].current = false;
        Postgres.next_update(&service(&parts, members))
    };
    let UpdateStep::Wait(why) = next("creating replica") else { panic!("the clone would restart") };
    assert!(why.text().contains("it/3 on host-3: creating replica"), "{why}");
    assert_eq!(next("stopped"), UpdateStep::Recreate(MemberId(3)), "between two attempts");
}

#[test]
fn plan_warns_that_a_lower_value_stops_writes() {
    let costs = |from: &str, to: &str| {
        let of = |parameters: &str| spec(&format!(r#"{{"kind":"postgres","parameters":{{{parameters}}}}}"#));
        Postgres.costs(&name("it"), &of(from), &of(to)).join("\n")
    };
    assert!(costs(r#""max_connections":200"#, r#""max_connections":"150""#).contains("`max_connections`"));
    assert!(costs(r#""max_worker_processes":16"#, "").contains("writes stop"), "back to the default");
    assert_eq!(costs("", r#""max_connections":200,"work_mem":"1MB""#), "");
}

#[test]
fn a_server_that_waits_for_missing_wal_is_recloned() {
    let starting = json!({"state":"starting","role":"replica"});
    let lost = |waits| seen(STRICT, &[("patroni", true, starting.clone()), ("recovery", waits, json!(""))]);
    assert_eq!(lost(false).detail, "starting", "it may still read what it has");
    let mut members = trio();
    members[1].seen = Some(lost(true));
    members[2].seen.as_mut().unwrap().role = Some("sync_standby".to_owned());
    let parts = parts();
    let mut it = service(&parts, members);
    it.now = Timestamp(181_000);
    assert_eq!(Postgres.due(&it).map(|due| due.name).as_deref(), Some("reclone"));
}

/// A service whose primary is waiting for a synchronous standby.
fn waiting<'a>(
    parts: &'a super::tests::Parts,
    spec: &'a muster_model::spec::ServiceSpec,
) -> ServiceFacts<'a> {
    let mut members =
        vec![member(1, "leader", false), member(2, "replica", false), member(3, "replica", false)];
    members[0].seen.as_mut().unwrap().writes = Some(false);
    for replica in &mut members[1..] {
        replica.seen.as_mut().unwrap().flag(MemberFlag::NotStreaming);
    }
    let mut it = service(parts, members);
    it.spec = spec;
    it.now = Timestamp(181_000);
    it
}

#[test]
fn blocked_writes_do_not_prevent_creating_a_replica() {
    let (parts, strict, usual) = (parts(), spec(STRICT), spec(r#"{"kind":"postgres"}"#));
    let it = waiting(&parts, &strict);
    assert!(Postgres.is_formed(&it), "the first member waits for the second one, which waits for this");
    assert!(Postgres.may_replace(&it, MemberId(2)).is_ok());
    assert_eq!(Postgres.due(&it).map(|due| due.name).as_deref(), Some("reclone"));
    let health = Postgres.health(&it);
    assert!(
        health.word == HealthWord::Down
            && health.reasons.iter().any(|r| r.code() == "postgres-writes-blocked")
    );
    let it = waiting(&parts, &usual);
    assert!(!Postgres.is_formed(&it) && Postgres.may_replace(&it, MemberId(2)).is_err());
    assert_eq!(Postgres.due(&it), None);
}

#[test]
fn a_strict_service_needs_two_members_to_write() {
    let (parts, strict) = (parts(), spec(STRICT));
    let stops = |count: usize| {
        let mut it = service(&parts, trio());
        (it.spec, it.slots) = (&strict, count as u32);
        it.members.truncate(count);
        let found = Postgres.survivability(&it);
        assert!(found.stops_reads.is_empty() && found.may_lose.is_empty());
        found.stops_writes.len()
    };
    assert_eq!((stops(3), stops(2)), (0, 2));
    assert!(Postgres.remarks(&name("it"), &strict)[0].contains("writes stop"));
    assert!(Postgres.remarks(&name("it"), &spec(r#"{"kind":"postgres"}"#)).is_empty());
}

#[test]
fn an_asynchronous_replica_has_its_data_once_it_has_streamed() {
    let has_data = |spec: &str, state: Value, received: u64| {
        let body = json!({"state":"running","role":"replica","replication_state":state,
            "database_system_identifier":"77","xlog":{"received_location":received}});
        seen(spec, &[("patroni", true, body)]).system_id.is_some()
    };
    // The replica requested WAL from the start of a segment and received none.
    assert!(!has_data(ASYNCHRONOUS, Value::Null, 5 << 24));
    assert!(has_data(ASYNCHRONOUS, json!("streaming"), 5 << 24));
    assert!(has_data(ASYNCHRONOUS, Value::Null, (5 << 24) + 272), "its leader was lost since");
    assert!(has_data(STRICT, Value::Null, 5 << 24));
}

#[test]
fn a_slot_near_the_wal_limit_degrades_the_service() {
    let leads = json!({"state":"running","role":"primary"});
    let filling = |names: &str| {
        let answers = [
            ("patroni", true, leads.clone()),
            ("write", true, json!(["7"])),
            (slots::FILLING, true, json!([names])),
        ];
        seen(STRICT, &answers)
    };
    assert!(filling("").facts.is_empty());
    let parts = parts();
    let mut members = trio();
    members[0].seen = Some(filling("cdc it_3_3"));
    let health = Postgres.health(&service(&parts, members));
    assert_eq!((health.word, health.reasons.len()), (HealthWord::Degraded, 2));
    assert_eq!(health.reasons[0], super::reason::slot_wal_near_limit("cdc"));
    assert_eq!(health.reasons[1], super::reason::replica_wal_near_limit(&name("it"), 3));
}

#[test]
fn a_running_member_that_lags_is_listed_as_not_caught_up() {
    let parts = parts();
    let behind = |running: bool, caught_up: bool| {
        let mut members = trio();
        let replica = members[2].seen.as_mut().expect("it was seen");
        (replica.running, replica.caught_up) = (running, caught_up);
        Postgres.detail(&service(&parts, members)).contains(&"not caught up: slot 3".to_owned())
    };
    assert!(behind(true, false));
    assert!(!behind(true, true));
    assert!(!behind(false, false), "it does not run");
}

#[test]
fn replay_progress_is_reported_in_steps_of_four_segments() {
    let replayed = |segments: u64| {
        let xlog = json!({"replayed_location": segments << 24});
        let body = json!({"state":"running","role":"replica","xlog":xlog});
        seen(STRICT, &[("patroni", true, body)]).facts.remove("replayed").expect("it does not stream")
    };
    assert_eq!([7, 8, 11, 12].map(replayed), ["1", "2", "2", "3"]);
}

#[test]
fn a_member_that_reports_the_primary_role_is_not_recloned() {
    let parts = parts();
    let due = |role: &str| {
        let mut members = trio();
        members[2] = member(3, role, false);
        members[2].seen.as_mut().expect("it runs").flag(MemberFlag::NotStreaming);
        let it = ServiceFacts { now: Timestamp(181_000), ..service(&parts, members) };
        Postgres.due(&it).map(|due| due.name)
    };
    assert_eq!(due("replica").as_deref(), Some("reclone"));
    assert_eq!(due("leader"), None);
}

#[test]
fn a_takeover_first_reads_the_wal_position_of_the_survivors() {
    let parts = parts();
    let mut members = trio();
    members[..2].iter_mut().for_each(|member| (member.host_up, member.seen) = (false, None));
    members[2].seen.as_mut().expect("it runs").ready = false;
    let it = ServiceFacts { now: Timestamp(60_000), ..service(&parts, members) };
    let due = Postgres.due(&it).expect("a takeover is due");
    let ProcedureStep::Task { task, .. } = Postgres.proceed(&it, &due, &[]) else { panic!("no task") };
    assert_eq!(task.member, MemberId(3));
}

#[test]
fn each_new_password_is_verified_with_its_own_user() {
    let parts = parts();
    let secrets = ["it/probe", "it/metrics", "it/user-shop"].map(str::to_owned);
    let tasks = Postgres.confirm(&service(&parts, trio()), &secrets).into_iter();
    let logins = tasks.map(|(_, task)| match task.guard.expect("the task has a guard").probe.ask {
        Ask::Sql(ask) => format!("{} with {}", ask.user, ask.secret),
        other => panic!("{other:?}"),
    });
    let expected = ["muster_probe with it/probe", "muster_metrics with it/metrics", "shop with it/user-shop"];
    assert_eq!(logins.collect::<Vec<_>>(), expected);
}

#[test]
fn without_a_synchronous_standby_the_status_shows_whether_writes_block() {
    let (parts, strict) = (parts(), spec(STRICT));
    let mut it = service(&parts, trio());
    it.members[1] = member(2, "sync_standby", false);
    let first_line = |it: &ServiceFacts<'_>| Postgres.detail(it).remove(0);
    assert_eq!(first_line(&it), "no synchronous standby: only the primary has the latest writes");
    it.spec = &strict;
    assert_eq!(first_line(&it), "no synchronous standby: writes are blocked");
}

/// The messages are those of PostgreSQL 15 and 16.
#[test]
fn a_primary_without_a_free_connection_is_still_ready() {
    let serves = |refusal: &str| {
        let leads = json!({"state":"running","role":"primary"});
        let write = json!(format!("53300 {refusal}"));
        seen(STRICT, &[("patroni", true, leads), ("write", false, write)]).ready
    };
    assert!(serves("sorry, too many clients already"));
    assert!(serves("remaining connection slots are reserved for roles with the SUPERUSER attribute"));
    assert!(!serves("too many connections for role \"muster_probe\""), "others may get one");
}
