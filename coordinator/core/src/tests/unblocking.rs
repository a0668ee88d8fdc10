//! Automatic recovery once an obstacle is gone: a corrected image, a new host, free capacity, or an unused network.

use muster_model::view::{OperationState, Scheduling};

use super::families::{found, make_part, world_of};
use super::*;
use crate::model::procedure::Procedure;
use crate::observe::liveness::{down_since, seen_since};
use crate::reconcile::{since_led, woken};
use crate::state::{OperationKind, Phase};

fn image(tag: &str, update: serde_json::Value) -> Arc<PlatformSpec> {
    let image = format!("muster/postgres:{tag}");
    spec(serde_json::json!({ "pg-main": { "kind": "postgres", "image": image, "update": update } }))
}

fn runs_everywhere(state: &State, tag: &str) -> bool {
    let members = state.members_of(&name("pg-main"));
    let is_it = |(_, row): &(MemberId, &crate::state::Member)| {
        let ready = row.observed.as_ref().is_some_and(|seen| seen.ready);
        ready && row.rendering.as_ref().is_some_and(|rendering| rendering.rendered.image.ends_with(tag))
    };
    members.len() == 3 && members.values().all(is_it)
}

fn is_paused(state: &State) -> bool {
    state.operations.values().any(|op| op.outcome.is_none() && op.needs_operator.is_some())
}

#[test]
fn a_corrected_image_is_taken_by_the_member_that_the_bad_one_broke() {
    for wait_until_paused in [false, true] {
        let mut world = World::with_postgres();
        world.bad_image = "broken".to_owned();
        let since = world.restarts.len();
        world.apply_spec(&image("broken", serde_json::json!({})));
        world.run_until("a member is broken", |s| {
            !all_ready(s)
                && (!wait_until_paused || is_paused(s))
                && s.operations.values().any(|op| op.outcome.is_none())
        });
        while world.restarts.len() == since {
            world.round();
        }
        world.apply_spec(&image("good", serde_json::json!({})));
        let begun = world.now;
        world.run_until("all have the good one", |s| {
            runs_everywhere(s, "good") && s.operations.values().all(|op| op.outcome.is_some())
        });
        assert!(world.now.since(begun) < Millis::seconds(120), "no deadline has to pass first");
        assert!(!is_paused(&world.state));
        assert_eq!(world.restarts.len() - since, 4, "the broken one twice, the others once");
    }
}

/// A rolling update would deadlock: the first corrected member waits for the others.
#[test]
fn a_new_service_recovers_once_its_mistyped_image_is_corrected() {
    let kinds = [
        ("pg-main", r#"{"kind":"postgres"}"#, "image"),
        ("pg-main", r#"{"kind":"postgres"}"#, "etcd_image"),
        ("shop", r#"{"kind":"mariadb"}"#, "image"),
        ("cache", r#"{"kind":"redis","shards":3,"replicas":1}"#, "image"),
        ("cache", r#"{"kind":"redis","mode":"replicated","replicas":2}"#, "image"),
        ("files", r#"{"kind":"s3"}"#, "image"),
        ("bus", r#"{"kind":"nats"}"#, "image"),
        ("web", r#"{"kind":"app","replicas":2}"#, "image"),
    ];
    let cases = kinds.into_iter().flat_map(|kind| [(kind, true), (kind, false)]);
    for ((service, settings, key), lacks_bad_image) in cases {
        let case = format!("{settings}, {key}, no container: {lacks_bad_image}");
        let with = |image: &str| {
            let mut settings: serde_json::Value = serde_json::from_str(settings).unwrap();
            settings[key] = image.into();
            spec(serde_json::json!({ service: settings }))
        };
        let mut world = World::new(3);
        (world.bad_image, world.lacks_bad_image) = ("typo".to_owned(), lacks_bad_image);
        world.needs_all = service != "web";
        world.apply_spec(&with("demo/it:typo"));
        world.run_for(Millis::seconds(120));
        let serves = |(_, row): &(MemberId, &crate::state::Member)| row.seen().is_some_and(|seen| seen.ready);
        assert!(!world.state.members_of(&name(service)).values().any(serves), "{case}");
        world.apply_spec(&with("demo/it:right"));
        let begun = world.now;
        world.run_until(&case, |s| all_ready(s) && s.operations.values().all(|op| op.outcome.is_some()));
        assert!(world.now.since(begun) < Millis::seconds(30), "{case}: {:?}", world.now.since(begun));
    }
}

/// Its agent kept the old container, so the member appears healthy.
#[test]
fn a_corrected_image_is_taken_by_the_member_that_serves_on_because_there_was_none() {
    let mut world = World::with_postgres();
    world.apply_spec(&image("nowhere", serde_json::json!({})));
    // Run only the leader, without the agents.
    let lead = |world: &mut World| {
        for _ in 0..10 {
            world.lead();
        }
    };
    lead(&mut world);
    let taken = world.state.operations.values().find_map(|op| match &op.step {
        Step::Settle { member, .. } => Some(*member),
        _ => None,
    });
    let row = world.state.members.get_mut(taken.unwrap()).unwrap();
    row.seen_under = row.told.unwrap();
    row.observed.as_mut().unwrap().successor = "the image muster/postgres:nowhere is missing".to_owned();
    assert!(row.is_kept());
    world.apply_spec(&image("good", serde_json::json!({})));
    lead(&mut world);
    let row = &world.state.members[&taken.unwrap()];
    assert!(row.rendering.as_ref().unwrap().rendered.image.ends_with("good"));
    world.run_until("all have the good one", |s| runs_everywhere(s, "good"));
}

#[test]
fn a_failed_update_does_not_roll_back_to_an_image_that_never_served() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    let update = serde_json::json!({ "on_failure": "rollback", "deadline": "20s" });
    world.apply_spec(&image("broken-1", update.clone()));
    world.run_until("a member is broken", |s| !all_ready(s));
    world.apply_spec(&image("broken-2", update));
    world.run_until("paused", is_paused);
    let spec = format!("{:?}", world.state.services[&name("pg-main")].spec);
    assert!(spec.contains("broken-2"), "an operator says where to: {spec}");
}

#[test]
fn an_update_that_awaits_a_lost_host_allows_replacements_and_then_resumes() {
    let mut world = World::with_postgres();
    world.join(4);
    let leader = world.state.members[&world.leaders[&name("pg-main")]].host.clone();
    let lost = (1..=3).find(|number| host_id(*number) != leader).unwrap();
    world.down(lost);
    world.apply_spec(&image("next", serde_json::json!({ "on_failure": "rollback" })));
    world.run_until("paused", is_paused);
    assert!(
        format!("{:?}", world.state.services[&name("pg-main")].spec).contains("next"),
        "nothing speaks against it"
    );
    world.run_for(Millis::seconds(1_000));
    world.run_until("replaced and updated", |s| runs_everywhere(s, "next"));
    assert!(!is_paused(&world.state));
}

#[test]
fn two_services_do_not_claim_the_same_free_capacity() {
    let mut world = World::new(2);
    let app = |memory: &str, hosts: &[&str]| {
        serde_json::json!({ "kind": "app", "image": "demo/web:1", "replicas": 1, "resources": { "memory": memory },
            "place": { "hosts": hosts } })
    };
    let both = ["vps-1", "vps-2"];
    let services = serde_json::json!({ "big": app("4GiB", &["vps-2"]), "one": app("2GiB", &both), "two": app("2GiB", &both) });
    let schedule = |world: &mut World, number: usize, scheduling: Scheduling| {
        world.must(CommandKind::SetScheduling { host: host_id(number), scheduling, outage: false });
    };
    world.apply_spec(&spec(serde_json::json!({ "big": app("4GiB", &["vps-2"]) })));
    world.run_until("the big one runs", |s| s.members.len() == 1 && all_ready(s));
    schedule(&mut world, 2, Scheduling::Cordoned);
    world.apply_spec(&spec(services));
    world.run_until("all run", |s| s.members.len() == 3 && all_ready(s));
    schedule(&mut world, 2, Scheduling::Open);
    schedule(&mut world, 1, Scheduling::Draining);
    for _ in 0..600 {
        world.round();
        let planned = world.state.members.values().filter(|m| m.phase == Phase::Active).count();
        assert!(planned >= 2, "one at most is between two hosts");
    }
    assert!(world.state.members.len() == 3 && all_ready(&world.state), "what finds no room stays and serves");
    let left = world.state.members_on(&host_id(1)).count();
    assert_eq!(left, 1);
}

#[test]
fn an_unused_network_can_be_redefined() {
    let network = |subnet: &str, services: serde_json::Value| -> Arc<PlatformSpec> {
        let value = serde_json::json!({ "muster": 1, "platform": "demo", "services": services,
            "networks": { "shopnet": { "subnet": subnet } } });
        Arc::new(serde_json::from_value(value).unwrap())
    };
    let web = || serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1", "replicas": 2, "networks": ["shopnet"] } });
    let mut world = World::new(2);
    world.apply_spec(&network("172.31.90.0/24", web()));
    world.run_until("it runs", |s| s.members.len() == 2 && all_ready(s));
    world.must(CommandKind::RemoveService { service: name("web"), destroy: true });
    world.run_until("gone", |s| s.members.is_empty() && s.services.is_empty());
    assert!(!world.state.blocks.is_empty(), "hosts keep their blocks for what comes back");
    world.apply_spec(&network("172.31.91.0/24", web()));
    world.run_until("it runs again", |s| s.members.len() == 2 && all_ready(s));
    let addresses = world.state.members.values().flat_map(|m| &m.addresses);
    assert!(addresses.clone().count() == 2 && addresses.clone().all(|a| a.address.octets()[2] == 91));
    assert_eq!(world.state.check(), Vec::new());
}

#[test]
fn a_new_leader_distrusts_earlier_host_outage_times() {
    let mut world = World::new(3);
    world.down(2);
    let since = world.state.hosts[&host_id(2)].since;
    assert_eq!(down_since(&world.state, since), None);
    let later = since.after(Millis::seconds(900));
    let doubted = down_since(&world.state, later).unwrap();
    assert_eq!(doubted.hosts[&host_id(2)].since, later);
    assert_eq!(doubted.hosts[&host_id(1)].since, world.state.hosts[&host_id(1)].since);
}

/// Otherwise a new leader whose clock is ahead would skip the guard of a member that was only briefly unresponsive.
#[test]
fn member_durations_count_from_the_start_of_the_leaders_term() {
    let world = World::with_postgres();
    let led = world.now.after(Millis::seconds(120));
    let seen = seen_since(&world.state, led).expect("they were seen before");
    assert!(seen.members.values().all(|row| row.observed_at == led));
    assert!(seen.members.values().filter_map(|row| row.last_start).all(|start| start.counts_from == led));
    assert_eq!(seen_since(&seen, led), None);
}

#[test]
fn no_operation_fails_before_agents_had_a_moment_to_return() {
    let mut world = World::with_postgres();
    world.apply_spec(&image("good", serde_json::json!({})));
    let deadline = |state: &State| state.operations.values().find_map(|operation| operation.deadline);
    world.run_until("an update is under way", |state| deadline(state).is_some());
    let at = deadline(&world.state).unwrap();
    let led = |ago: u64| since_led(&world.state, Timestamp(at.0 - ago)).and_then(|state| deadline(&state));
    assert_eq!(led(60_000), None, "there is a minute");
    assert_eq!(led(10_000), Some(at.after(Millis::seconds(50))));
    let late = since_led(&world.state, at.after(Millis::seconds(600)));
    assert_eq!(late, None, "it expired without a leader, and is reset");
}

#[test]
fn another_spec_wakes_an_update_that_waits_and_answers_no_question_of_its_kind() {
    let mut world = World::with_postgres();
    world.bad_image = "broken".to_owned();
    world.apply_spec(&image("broken", serde_json::json!({})));
    world.run_until("paused", is_paused);
    let before = world.state.clone();
    assert!(woken(&before, &world.state, world.now).is_empty(), "nothing changed");
    world.apply_spec(&image("good", serde_json::json!({})));
    let [command] = &woken(&before, &world.state, world.now)[..] else { panic!("one update waits") };
    world.command(command).unwrap();
    assert!(!is_paused(&world.state));
    // The same while a procedure waits for confirmation.
    let mut asking = before;
    let operation = asking.operations.values_mut().find(|op| op.outcome.is_none()).unwrap();
    let then = Box::new(operation.step.clone());
    let procedure = Procedure {
        name: "takeover".to_owned(),
        why: String::new(),
        can_wait: false,
        arguments: BTreeMap::new(),
    };
    let service = name("pg-main");
    operation.step = Step::Procedure { service, procedure, then, until: None, paused: None };
    let mut after = asking.clone();
    after.services.get_mut(&name("pg-main")).unwrap().revision = revision(99);
    assert!(woken(&asking, &after, world.now).is_empty(), "only an operator gives that word");
}

#[test]
fn another_spec_wakes_an_update_whose_leader_did_not_give_its_role_away() {
    let mut world = World::with_postgres();
    world.refuse_switch = Some("lag 5 MiB".to_owned());
    world.apply_spec(&image("next", serde_json::json!({})));
    world.run_until("paused", is_paused);
    assert!(world.state.operations.values().any(|op| matches!(op.step, Step::Switching { .. })));
    world.refuse_switch = None;
    let before = world.state.clone();
    world.apply_spec(&image("newest", serde_json::json!({})));
    for command in woken(&before, &world.state, world.now) {
        world.command(&command).unwrap();
    }
    world.run_until("updated or paused", |s| runs_everywhere(s, "newest") || is_paused(s));
    assert!(!is_paused(&world.state));
}

#[test]
fn a_role_that_moved_late_needs_no_operator() {
    let mut world = World::with_postgres();
    world.refuse_switch = Some("lag 5 MiB".to_owned());
    let kind = OperationKind::Switchover { to: Some(3) };
    let id = world.must(CommandKind::StartOperation { service: name("pg-main"), kind, seen: None }).operation;
    world.run_until("paused", is_paused);
    let (third, _) = world.state.members_of(&name("pg-main"))[&3];
    world.leaders.insert(name("pg-main"), third);
    assert_eq!(world.await_end(id.unwrap().0), OperationState::Done);
}

#[test]
fn a_deadline_that_passed_without_a_leader_fails_nothing() {
    let mut world = World::with_postgres();
    world.bad_image = "next".to_owned();
    world.apply_spec(&image("next", serde_json::json!({ "on_failure": "rollback" })));
    let comes_up = |s: &State| {
        let mut running = s.operations.values().filter(|op| op.outcome.is_none());
        !all_ready(s) && running.any(|op| matches!(op.step, Step::Settle { .. }) && op.deadline.is_some())
    };
    world.run_until("a member comes up", comes_up);
    // After a full outage, the new leader has only outdated reports.
    world.now = world.now.after(Millis::seconds(1_200));
    world.lead();
    assert!(!is_paused(&world.state));
    world.bad_image = "never".to_owned();
    world.run_until("updated", |s| runs_everywhere(s, "next"));
    assert!(world.state.operations.values().all(|op| op.kind == OperationKind::Update));
}

#[test]
fn an_image_that_was_missing_is_rolled_out_once_it_is_there() {
    let mut world = super::shut_out::files();
    world.bad_image = "next".to_owned();
    world.apply_spec(&spec(serde_json::json!({ "files": { "kind": "s3", "image": "muster/minio:next" } })));
    world.run_until("paused", is_paused);
    let untouched = world.restarts.len();
    world.run_for(Millis::seconds(180));
    assert!(is_paused(&world.state) && world.restarts.len() == untouched, "it is still missing");
    world.bad_image = "never".to_owned();
    world.run_until("updated", |s| {
        let members = s.members_of(&name("files"));
        let new = |m: &crate::state::Member| {
            m.rendering.as_ref().is_some_and(|r| r.rendered.image.ends_with("next"))
        };
        members.values().all(|(_, m)| new(m)) && s.operations.values().all(|op| op.outcome.is_some())
    });
}

#[test]
fn one_replacement_that_was_cancelled_keeps_no_other_member_on_a_host_that_is_emptied() {
    let mut world = World::new(4);
    let web = serde_json::json!({ "web": { "kind": "app", "image": "demo/web:1", "replicas": 2 } });
    world.apply_spec(&spec(web));
    world.run_until("ready", |s| s.members.len() == 2 && all_ready(s));
    world.run_for(Millis::seconds(5));
    let before = world.state.members_of(&name("web")).into_values().map(|(id, m)| (id, m.host.clone()));
    let before: Vec<(MemberId, HostId)> = before.collect();
    let kind = OperationKind::Replace { slot: 1, confirm_lost: false };
    let what = CommandKind::StartOperation { service: name("web"), kind, seen: None };
    let operation = world.must(what).operation.unwrap();
    world.must(CommandKind::SteerOperation { operation, verb: crate::state::command::Verb::Cancel });
    assert_eq!(world.await_end(operation.0), OperationState::Cancelled);
    for (_, host) in &before {
        let what = CommandKind::SetScheduling {
            host: host.clone(),
            scheduling: Scheduling::Draining,
            outage: false,
        };
        world.must(what);
    }
    world.run_for(Millis::seconds(60));
    let after = world.state.members_of(&name("web"));
    assert_eq!(after[&1].0, before[0].0, "its turn comes later");
    assert_ne!(after[&2].0, before[1].0);
}

/// Otherwise a child's update could wait for a member whose own update waits for the child's.
#[test]
fn a_blocked_update_yields_to_one_that_precedes_it() {
    let mut world = World::with_postgres();
    let (root, proxy) = (name("pg-main"), name("pg-main-proxy"));
    let renew = |world: &mut World, service: &Name| {
        let ids: Vec<MemberId> = world.state.members_of(service).values().map(|(id, _)| *id).collect();
        for id in &ids {
            let row = world.state.members.get_mut(*id).unwrap();
            row.pending = row.rendering.clone();
        }
        ids
    };
    let ids = renew(&mut world, &proxy);
    let kind = OperationKind::Update;
    let started = world.must(CommandKind::StartOperation { service: proxy, kind, seen: None });
    let id = started.operation.unwrap().0;
    let row = world.state.members.get_mut(ids[1]).unwrap();
    row.pending = None;
    row.observed.as_mut().unwrap().ready = false;
    let look = |world: &World| crate::reconcile::run(&world.state, world.now);
    let ends = |commands: &[Command]| {
        commands.iter().any(|command| match &command.what {
            CommandKind::Advance(advance) => {
                advance.operation.0 == id
                    && advance.status.text().starts_with("deferred until pg-main is updated")
            }
            _ => false,
        })
    };
    assert!(!ends(&look(&world)));
    renew(&mut world, &root);
    assert!(ends(&look(&world)), "{:#?}", look(&world));
}

/// Otherwise a child's update could wait for a member with a bad image, and block the update that fixes it.
#[test]
fn a_stopped_update_blocks_the_updates_after_it() {
    let mut world = World::with_postgres();
    for row in world.state.members.values_mut() {
        row.pending = row.rendering.clone();
    }
    let mut next_after_stop_of = |service: &str| {
        let row = world.state.services.get_mut(&name(service)).unwrap();
        row.held = Some(row.revision);
        let begun = found(&world, "rollout").into_iter().filter_map(|command| match command.what {
            CommandKind::StartOperation { service, .. } => Some(service),
            _ => None,
        });
        begun.collect::<Vec<_>>()
    };
    assert_eq!(next_after_stop_of("pg-main-etcd"), [name("pg-main")]);
    assert_eq!(next_after_stop_of("pg-main"), []);
    for row in world.state.members.values_mut().filter(|row| row.is_of(&name("pg-main"))) {
        row.pending = None;
    }
    assert_eq!(found(&world, "rollout").len(), 1, "the owner has nothing left to wait for");
}

#[test]
fn status_shows_a_stopped_update_while_it_is_incomplete() {
    let mut world = World::with_postgres();
    let told = |state: &State| {
        let view = super::health::status(state);
        view.notices.iter().filter(|line| line.contains("run `muster service update pg-main`")).count()
    };
    let stop = |state: &mut State, stopped: bool| {
        let row = state.services.get_mut(&name("pg-main")).unwrap();
        row.held = stopped.then_some(row.revision);
    };
    stop(&mut world.state, true);
    assert_eq!(told(&world.state), 0);
    for row in world.state.members.values_mut() {
        row.pending = row.rendering.clone();
    }
    assert_eq!(told(&world.state), 1);
    stop(&mut world.state, false);
    assert_eq!(told(&world.state), 0);
}

/// A service and two children, whose members have pending renderings and have not served for a minute. Also returns the
/// member of the single-member child.
fn waiting() -> (World, MemberId) {
    let app = |replicas: u32| serde_json::json!({ "kind": "app", "image": "web:1", "replicas": replicas });
    let mut world = world_of(1, serde_json::json!({ "shop": app(1), "lone": app(1), "pair": app(2) }));
    make_part(&mut world, "shop", "lone");
    make_part(&mut world, "shop", "pair");
    for row in world.state.members.values_mut() {
        row.pending = row.rendering.clone();
        row.observed.as_mut().expect("it was seen").ready = false;
    }
    world.now = world.now.after(Millis::seconds(60));
    let (lone, _) = world.state.members_of(&name("lone"))[&1];
    (world, lone)
}

#[test]
fn only_a_single_member_child_is_repaired_out_of_turn() {
    let (world, member) = waiting();
    let service = name("lone");
    let seen = world.state.fence(&service);
    let adopt =
        CommandKind::Service { service, seen, acts: vec![crate::state::command::Act::Adopt { member }] };
    assert_eq!(found(&world, "repair"), [Command::internal(adopt)]);
}

#[test]
fn a_child_is_not_repaired_without_a_pending_rendering_or_while_held() {
    let (mut world, member) = waiting();
    let lone = world.state.services.get_mut(&name("lone")).expect("it is in the spec");
    lone.held = Some(lone.revision);
    assert!(found(&world, "repair").is_empty());
    world.state.services.get_mut(&name("lone")).expect("it is in the spec").held = None;
    world.state.members.get_mut(member).expect("it is placed").pending = None;
    assert!(found(&world, "repair").is_empty());
}
