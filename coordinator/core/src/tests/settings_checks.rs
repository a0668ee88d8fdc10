//! The settings check in whole updates. The simulator's `--settings` series covers restarts and faults.

use muster_model::observed::{Failure, FailureCause};
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::{World, all_ready, name, revision, spec};
use crate::model::observed::Observed;
use crate::reconcile::rollback_of;
use crate::state::command::{Act, CommandKind};
use crate::state::format::STATE_FORMAT;
use crate::state::{OperationKind, State, Step};

fn apply(world: &mut World, image: &str, library: &str) {
    let parameters = json!({ "shared_preload_libraries": library });
    let db = json!({ "kind": "postgres", "image": image, "parameters": parameters, "replace_after": "15s" });
    world.apply_spec(&spec(json!({ "pg-main": db })));
    world.run_for(Millis::seconds(1));
}

fn is_calm(state: &State) -> bool {
    state.members_of(&name("pg-main")).len() == 3
        && all_ready(state)
        && state.holder(&name("pg-main")).is_none()
}

fn running() -> World {
    let mut world = World::new(4);
    world.must(CommandKind::RaiseFormat { to: STATE_FORMAT });
    apply(&mut world, "demo/pg:1", "value_first");
    world.run_until("it runs", is_calm);
    world.run_for(Millis::seconds(10));
    world
}

fn pause(state: &State) -> Option<String> {
    Some(state.holder(&name("pg-main"))?.1.needs_operator.as_ref()?.reason.to_string())
}

/// How many members have the text in a file.
fn having(state: &State, text: &str) -> usize {
    let renderings =
        state.members.values().filter(|row| row.is_planned()).filter_map(|row| row.rendering.as_ref());
    renderings.filter(|it| it.rendered.files.iter().any(|file| file.content.contains(text))).count()
}

#[test]
fn a_rejected_value_reaches_no_member_and_no_replacement() {
    let mut world = running();
    apply(&mut world, "demo/pg:1", "value_rejected");
    world.run_until("it pauses", |state| pause(state).is_some());
    assert!(pause(&world.state).unwrap().ends_with("FATAL: no such value"));
    let (lost, member) = world.state.members_of(&name("pg-main"))[&3];
    let host = (1..=4).find(|number| super::host_id(*number) == member.host).unwrap();
    world.down(host);
    world.run_until("the member is replaced", |state| {
        state.members_of(&name("pg-main")).get(&3).is_some_and(|(id, row)| *id != lost && row.started)
    });
    assert_eq!((having(&world.state, "value_rejected"), having(&world.state, "value_first")), (0, 3));
}

#[test]
fn a_corrected_spec_resumes_the_update_and_a_rollback_skips_the_rejected_revision() {
    let mut world = running();
    apply(&mut world, "demo/pg:1", "value_rejected");
    world.run_until("it pauses", |state| pause(state).is_some());
    let before = world.state.clone();
    apply(&mut world, "demo/pg:1", "value_third");
    for command in crate::reconcile::woken(&before, &world.state, world.now) {
        world.command(&command).unwrap();
    }
    world.run_until("it is in effect", |state| is_calm(state) && having(state, "value_third") == 3);
    assert_eq!(
        rollback_of(&world.state, &name("pg-main")),
        OperationKind::RollbackTo { revision: revision(1), scope: Default::default() }
    );
}

#[test]
fn a_check_without_its_image_is_repeated_and_passes_nothing_meanwhile() {
    let mut world = running();
    "missing".clone_into(&mut world.bad_image);
    apply(&mut world, "demo/pg:missing", "value_second");
    world.run_until("it pauses", |state| pause(state).is_some());
    assert!(pause(&world.state).unwrap().contains("cannot check the settings"));
    world.run_for(Millis::seconds(200));
    assert_eq!(having(&world.state, "value_second"), 0);
    "never".clone_into(&mut world.bad_image);
    world.run_until("it is in effect", |state| is_calm(state) && having(state, "value_second") == 3);
}

#[test]
fn new_log_lines_reset_no_timer() {
    let mut world = running();
    let (id, member) = world.state.members_of(&name("pg-main"))[&1];
    let (host, since, mut seen) = (member.host.clone(), member.observed_at, member.observed.clone().unwrap());
    seen.failure = Some(Failure { cause: FailureCause::NotReady, log: vec!["line".to_owned()] });
    world.must(CommandKind::Observe(crate::state::command::Observation {
        boot: world.state.hosts[&host].boot.clone().unwrap(),
        host,
        generation: super::generation(0),
        members: vec![(id, Some(seen.clone()))],
        gone: Vec::new(),
        answers: Vec::new(),
    }));
    assert_eq!(
        (world.state.members[&id].observed_at, &world.state.members[&id].observed),
        (since, &Some(seen))
    );
}

/// `MUSTER_BLESS=1` writes the file if it is missing.
#[test]
fn what_format_3_stores_for_checks_and_failures_is_read_as_it_was_written() {
    let cause = FailureCause::Exited { exit_code: 137, out_of_memory: true };
    let failure = Some(Failure { cause, log: vec!["line".to_owned()] });
    let steps = [Step::Check { revision: revision(2) }, Step::Confirm { revision: revision(2) }];
    let all = (steps, Act::GoBackTo { revision: revision(1) }, Observed { failure, ..Observed::default() });
    let file = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/settings-3.json");
    let stored = muster_property::committed(&file, || serde_json::to_vec(&all).unwrap());
    assert_eq!(serde_json::from_slice::<Value>(&stored).unwrap(), json!(all));
    assert_eq!(serde_json::from_slice::<([Step; 2], Act, Observed)>(&stored).unwrap(), all);
}
