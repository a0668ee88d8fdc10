//! Writes that a takeover leaves behind, and the restore of single directories.

use std::path::Path;
use std::sync::Arc;

use muster_model::ids::{LogIndex, MemberId};
use muster_model::observed::HostFacts;
use muster_model::plan::{
    CopyStage, CopyStamp, KEPT_FILES_FEATURE, KeptVolume, QUARANTINE_FEATURE, Quarantined,
};
use muster_model::time::{Millis, Timestamp};
use muster_model::view::{KeptReason, OperationState, ProblemType, ProblemView};
use muster_property::committed;
use serde_json::{Value, json};

use super::runs::{members, with};
use super::{World, all_ready, host_id, name};
use crate::describe::certificates::Outside;
use crate::describe::kept;
use crate::plan::published;
use crate::problems;
use crate::reconcile::swap_placement;
use crate::recovery::incarnation::{Beginning, begin};
use crate::report::notifications::Tracker;
use crate::review::{kept_directory, restore};
use crate::state::VolumeCopy;
use crate::state::command::{Act, Command, CommandKind};
use crate::state::format::{FORMAT_4, decode_command, decode_state, encode_command, encode_state};
use crate::state::notifications::NotifyChange;
use crate::status::view::{self, Local};

pub fn wiki(more: &Value) -> Value {
    let app = json!({ "kind": "app", "image": "wiki:1", "volumes": ["data:/data"] });
    json!({ "wiki": with(app, more) })
}

impl World {
    pub(super) fn with_services(services: Value) -> Self {
        let mut world = Self::for_apps(3);
        for number in 1..=3 {
            world.report(number, |facts| {
                facts.features = [QUARANTINE_FEATURE, KEPT_FILES_FEATURE].map(str::to_owned).into();
            });
        }
        world.settle_on(services);
        world
    }

    pub(super) fn settle_on(&mut self, services: Value) {
        self.apply_services(services);
        self.rounds(10);
        self.run_until("idle", |state| {
            all_ready(state) && state.operations.values().all(|it| it.outcome.is_some())
        });
        self.rounds(4);
    }

    pub(crate) fn report(&mut self, number: usize, change: impl FnOnce(&mut HostFacts)) {
        let row = self.state.hosts[&host_id(number)].clone();
        let mut facts = (*row.facts).clone();
        change(&mut facts);
        let (boot, facts, engine) = (row.boot.unwrap(), Arc::new(facts), row.engine);
        self.must(CommandKind::HostFacts {
            host: host_id(number),
            boot,
            facts,
            engine,
            conditions: Vec::new(),
        });
    }

    /// The host reports a directory with the volume `data`. Returns its id.
    pub(super) fn quarantine(&mut self, number: usize, member: MemberId, slot: &str) -> String {
        let volumes = vec![KeptVolume { name: name("data"), image_path: None }];
        let found = Quarantined {
            member,
            since: Timestamp(7),
            slot: slot.parse().ok(),
            foreign: false,
            bytes: 1,
            volumes,
            seal: None,
        };
        self.report(number, |facts| facts.quarantine.push(found));
        format!("vps-{number}/{member}-7")
    }

    /// The member's host goes down, and a copy of 9 s ago takes over. Returns the old member and its host.
    fn take_over(&mut self, is_sealed: bool) -> (MemberId, usize) {
        let (service, lost) = (name("wiki"), self.host_of_first("wiki"));
        let (from, target) = (self.state.members_of(&service)[&1].0, host_id(lost % 3 + 1));
        self.down(lost);
        let mut copy = VolumeCopy::new(target.clone(), self.now);
        if is_sealed {
            copy.stage = CopyStage::Sealing(1);
            copy.received.stamp = Some(CopyStamp { taken: self.now, seal: Some(1) });
        }
        let acts = vec![
            Act::Copy { member: from, copy: Some(Box::new(copy)), age: Some(Millis::seconds(9)) },
            Act::Retire { member: from, why: String::new(), destroy: false, lost: true },
            swap_placement(&self.state, &service, 1, Some(&target)).unwrap(),
            Act::UseCopy { member: self.state.next_member, from },
        ];
        self.must(CommandKind::Service { service, seen: LogIndex(u64::MAX), acts });
        self.rounds(10);
        (from, lost)
    }

    /// The same, until that host is back and has reported the directory with this id.
    fn leave_behind(&mut self) -> String {
        let (old, host) = self.take_over(false);
        self.up(host, "boot-2");
        self.run_until("it has left", |state| !state.members.contains_key(&old));
        self.quarantine(host, old, "wiki/1")
    }

    fn left_behind(&self) -> Vec<ProblemView> {
        let view = view::platform(&self.state, &Local { now: self.now, ..Local::default() }).unwrap();
        let outside = Outside { now: self.now, ca_expires: None, certificate_life: Millis::seconds(86_400) };
        let mut all = problems::complete(&self.state, view, &outside).problems;
        all.retain(|problem| problem.code == ProblemType::WritesLeftBehind);
        all
    }

    fn restore_directory(&mut self, id: &str) -> u64 {
        let command = kept_directory::recall(&self.state, id, None, false).unwrap();
        let operation = self.must(command).operation.unwrap().0;
        assert_eq!(self.await_end(operation), OperationState::Done);
        operation
    }

    fn wiki_members(&self) -> Vec<MemberId> {
        self.state.members_of(&name("wiki")).into_values().map(|(id, _)| id).collect()
    }
}

#[test]
fn a_takeover_is_a_problem_until_it_is_dismissed() {
    let mut world = World::with_services(wiki(&json!({})));
    let (old, host) = world.take_over(false);
    let problem = world.left_behind().remove(0);
    assert!(problem.summary.contains(&format!("host vps-{host} from 1970-01-01 00:16:")), "{problem:?}");
    assert!(problem.summary.ends_with("UTC (9.0s)") && problem.details[0].contains("is back"), "{problem:?}");
    let (mut tracker, all) = (Tracker::default(), world.left_behind());
    let message = (0..20)
        .find_map(|turn| tracker.check(&world.state, &all, world.now.after(Millis::seconds(2 * turn))));
    assert!(matches!(message, Some(NotifyChange::Problems { message: Some(it), .. }) if it.started == all));

    world.up(host, "boot-2");
    world.run_for(Millis::seconds(86_400));
    let id = world.quarantine(host, old, "wiki/1");
    assert_eq!(world.left_behind()[0].command, format!("muster data files {id}"));
    let dismiss = |service| {
        Command::from_actor("operator ann", None, CommandKind::DismissLeftBehind { service: name(service) })
    };
    assert!(world.command(&dismiss("other")).is_err() && !world.left_behind().is_empty());
    world.command(&dismiss("wiki")).unwrap();
    assert_eq!(
        world.state.audit.entries.back().unwrap().action,
        "dismiss the writes that service wiki left behind"
    );
    assert_eq!((world.left_behind(), kept::list(&world.state).len()), (Vec::new(), 1));
}

#[test]
fn a_sealed_copy_leaves_nothing_behind_and_format_4_records_nothing() {
    for is_sealed in [true, false] {
        let mut world = World::with_services(wiki(&json!({})));
        if !is_sealed {
            world.state.format = FORMAT_4;
        }
        world.take_over(is_sealed);
        assert!(world.state.left_behind.is_empty());
    }
}

#[test]
fn restoring_or_deleting_the_writes_ends_the_problem() {
    for restores in [true, false] {
        let mut world = World::with_services(wiki(&json!({})));
        let id = world.leave_behind();
        if restores {
            world.restore_directory(&id);
        } else {
            world.must(kept::discard(&world.state, &id).unwrap());
        }
        assert_eq!(world.left_behind(), []);
    }
}

#[test]
fn a_directory_replaces_one_replica_whose_data_is_kept_in_turn() {
    let mut world = World::with_services(wiki(&json!({ "replicas": 3 })));
    let (before, revision) = (world.wiki_members(), world.state.services[&name("wiki")].revision);
    let id = world.quarantine(1, MemberId(999), "wiki/2");
    let set = world.restore_directory(&id);
    let after = world.wiki_members();
    assert!(after[0] == before[0] && after[1] != before[1] && after[2] == before[2], "{before:?} {after:?}");
    let plan = published(&world.state, &host_id(1)).unwrap();
    let new = plan.members.iter().find(|it| it.member == after[1]).unwrap();
    assert_eq!((new.inherits, new.restores), (Some(MemberId(999)), Some(Timestamp(7))));
    assert_eq!(world.state.services[&name("wiki")].revision, revision);
    let listed = Vec::from_iter(kept::list(&world.state).into_iter().map(|it| (it.reason, it.slots)));
    assert_eq!(listed, [(KeptReason::Recall, vec!["wiki/2".parse().unwrap()])]);

    let host = (1..=3).find(|it| host_id(*it) == world.state.kept[&set].members[&before[1]].host).unwrap();
    world.quarantine(host, before[1], "wiki/2");
    let undo = restore::recall(&world.state, &set.to_string()).unwrap().command(&world.state);
    let undo = world.must(undo).operation.unwrap().0;
    assert_eq!(world.await_end(undo), OperationState::Done);
    assert_eq!(world.wiki_members(), before);
    assert_eq!(Vec::from_iter(world.state.kept[&undo].members.keys()), [&after[1]]);
}

#[test]
fn a_directory_of_a_per_host_app_returns_to_the_member_on_its_host() {
    let mut world = World::with_services(wiki(&json!({ "per_host": true })));
    let id = world.quarantine(2, MemberId(999), "wiki/7");
    world.restore_directory(&id);
    let restored =
        members(&world.state, "wiki").into_iter().map(|it| (it.host.clone(), it.restores.is_some()));
    assert_eq!(Vec::from_iter(restored), [(host_id(1), false), (host_id(2), true), (host_id(3), false)]);
}

#[test]
fn a_restore_that_cannot_succeed_or_would_empty_a_volume_is_refused() {
    let mut services = wiki(&json!({ "volumes": ["data:/data", "config:/config"] }));
    services["blog"] = json!({ "kind": "app", "image": "blog:1", "volumes": ["files:/data"] });
    services["cache"] = json!({ "kind": "redis", "mode": "single" });
    let mut world = World::with_services(services);
    let id = world.quarantine(1, MemberId(999), "wiki/1");
    let refusal = |world: &World, id: &str, into: &str, allow_empty| {
        kept_directory::recall(&world.state, id, into.parse().ok(), allow_empty)
            .err()
            .map(|why| why.code().to_owned())
    };
    for (into, expected) in [
        ("", "recall-volumes-missing"),
        ("wiki/2", "recall-slot-missing"),
        ("blog/1", "recall-volumes-unmounted"),
        ("cache/1", "recall-not-an-app"),
        ("gone/1", "recall-service-missing"),
    ] {
        assert_eq!(refusal(&world, &id, into, false).as_deref(), Some(expected));
    }
    assert_eq!(refusal(&world, &id, "", true), None);
    world.report(1, |facts| facts.quarantine[0].volumes[0].image_path = Some("/data".to_owned()));
    assert_eq!(refusal(&world, &id, "blog/1", false), None, "an image's volume is matched by its path");
    world.report(1, |facts| facts.features.truncate(1));
    assert_eq!(refusal(&world, &id, "", true).as_deref(), Some("kept-needs-upgrade"));
    world.down(1);
    assert_eq!(refusal(&world, &id, "", true).as_deref(), Some("kept-host-down"));
    assert_eq!(kept::locate(&world.state, &id, None).unwrap_err().code(), "kept-host-down");
}

#[test]
fn a_set_with_several_members_is_read_one_member_at_a_time() {
    let mut world = World::with_services(wiki(&json!({ "replicas": 2 })));
    let (first, host) = (world.wiki_members()[0], world.host_of_first("wiki"));
    let set =
        world.must(CommandKind::RemoveService { service: name("wiki"), destroy: false }).operation.unwrap().0;
    world.await_end(set);
    world.quarantine(host, first, "wiki/1");
    let locate = |slot: &str| kept::locate(&world.state, &set.to_string(), slot.parse().ok().as_ref());
    assert_eq!(
        ["", "wiki/2"].map(|slot| locate(slot).unwrap_err().code().to_owned()),
        ["kept-needs-member", "kept-not-reported"]
    );
    assert_eq!(locate("wiki/1").map(|it| (it.member, it.service)), Ok((first, None)));
}

#[test]
fn after_a_recovery_a_member_that_has_run_takes_nothing_from_the_quarantine() {
    let mut world = World::with_services(wiki(&json!({})));
    world.take_over(true);
    assert!(members(&world.state, "wiki")[0].inherits.is_some());
    let (index, at) = (world.state.index, world.now);
    let beginning = Beginning { node: 1, key: String::new(), incarnation: 2, index, at, how: String::new() };
    assert!(begin(&mut world.state, &beginning, &Default::default()));
    assert_eq!(members(&world.state, "wiki")[0].inherits, None);
}

#[test]
fn stored_takeovers_and_partial_sets_are_read_and_written_without_loss() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let mut world = World::with_services(wiki(&json!({})));
    let id = world.leave_behind();
    let unmounted = json!([{ "member": 2, "name": "old", "since": 5, "bytes": 1 }]);
    world.report(2, |facts| facts.unmounted = serde_json::from_value(unmounted).unwrap());
    let recall = kept_directory::recall(&world.state, &id, None, false).unwrap();
    world.must(recall.clone());
    let bytes = committed(&fixture("state-5-kept.json"), || encode_state(&world.state));
    let read = decode_state(&bytes).unwrap();
    assert!(!read.left_behind.is_empty() && read.kept.values().any(|set| set.partial));
    assert!(encode_state(&read) == bytes);
    let log = [recall, CommandKind::DismissLeftBehind { service: name("wiki") }];
    let written = || log.map(|what| encode_command(&Command::internal(what))).join(&b'\n');
    for line in committed(&fixture("commands-5-kept.jsonl"), written).split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}
