//! Restores, held services and kept sets.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use muster_model::backup::{OrderState, Source, Target};
use muster_model::ids::{MemberId, OperationId};
use muster_model::observed::HostFacts;
use muster_model::plan::{LINKS_FEATURE, Purge, Quarantined};
use muster_model::reason::Signal;
use muster_model::time::Timestamp;
use muster_model::view::{KeptReason, OperationState};
use muster_property::committed;
use serde_json::{Value, json};

use super::{World, all_ready, host_id, locks, name};
use crate::describe::kept;
use crate::facts::restore::{awaited, incompleteness, result};
use crate::plan::published;
use crate::reconcile::hosts::blocks::blocks;
use crate::review::restore::{Request, recall, restore};
use crate::state::command::{Command, CommandKind, Verb};
use crate::state::format::{decode_command, decode_state, encode_command, encode_state};
use crate::state::platform_backup::PlatformBackupChange;
use crate::state::{BackupChange, OperationKind, State, SwapStep, UpgradeSpec};

const DB: &str = "pg-main";
const APP: &str = "wiki";

fn database() -> Value {
    json!({ DB: { "kind": "postgres", "backup": true } })
}

fn app() -> Value {
    json!({ APP: { "kind": "app", "image": "wiki:1", "backup": true, "volumes": ["data:/data"] } })
}

pub(super) fn ids(state: &State, service: &str) -> Vec<MemberId> {
    state.members_of(&name(service)).into_values().map(|(id, _)| id).collect()
}

fn addresses(state: &State, service: &str) -> BTreeSet<Ipv4Addr> {
    state.members_of(&name(service)).into_values().map(|(_, member)| member.addresses[0].address).collect()
}

fn step(state: &State, id: u64) -> Option<&SwapStep> {
    state.operations[&OperationId(id)].swap_step()
}

pub(super) fn backed_up(service: &str, services: &Value) -> World {
    let mut world = World::for_apps(3);
    world.apply_with_backups(services, &json!({ "verify": "never" }));
    world.save_backup_keys();
    world.run_until("a backup", |state| {
        state.backups.get(&name(service)).is_some_and(|row| row.last.is_some())
    });
    world.run_until("idle", |state| all_ready(state) && state.holder(&name(service)).is_none());
    world
}

impl World {
    pub(super) fn restore_request(&self, service: &str, as_name: Option<&str>) -> Request {
        let lineage = self.state.backups[&name(service)].lineages[0].id.clone();
        let source =
            Source { service: name(service), lineage, backup: Some("b1".to_owned()), target: Target::Backup };
        Request { service: name(service), as_name: as_name.map(name), source, confirm_lost: false }
    }

    pub(super) fn start_restore(&mut self, service: &str, as_name: Option<&str>) -> u64 {
        let accepted = restore(&self.state, self.restore_request(service, as_name), self.now).unwrap();
        self.must(accepted.command(&self.state)).operation.unwrap().0
    }

    /// The agents report the directories of all kept members.
    fn report_quarantine(&mut self, leftover: Option<MemberId>) {
        for (host, row) in self.state.hosts.clone() {
            let members = self.state.kept.values().flat_map(|set| &set.members);
            let members = members.filter(|(_, member)| member.host == host).map(|(id, _)| *id);
            let entry = |member| Quarantined {
                member,
                since: Timestamp(7),
                slot: None,
                foreign: false,
                bytes: 100,
                volumes: Vec::new(),
                seal: None,
            };
            let quarantine = members.chain(leftover.filter(|_| host == host_id(1))).map(entry).collect();
            let facts = Arc::new(HostFacts { quarantine, ..(*row.facts).clone() });
            let (boot, engine) = (row.boot.unwrap(), row.engine);
            self.must(CommandKind::HostFacts { host, boot, facts, engine, conditions: Vec::new() });
        }
    }

    pub(super) fn start_recall(&mut self, set: u64) -> u64 {
        self.report_quarantine(None);
        let accepted = recall(&self.state, &set.to_string()).unwrap();
        self.must(accepted.command(&self.state)).operation.unwrap().0
    }

    /// The fake engines forget the old cluster when its members leave.
    pub fn await_swap(&mut self, id: u64) -> OperationState {
        self.run_until("the swap", |state| matches!(step(state, id), Some(SwapStep::Replace { .. })));
        (self.leaders, self.locks) = (Default::default(), locks::Locks::default());
        self.await_end(id)
    }

    fn steer_restore(&mut self, id: u64, verb: Verb) {
        self.must(CommandKind::SteerOperation { operation: OperationId(id), verb });
    }
}

#[test]
fn a_database_is_restored_and_brought_back() {
    let mut world = backed_up(DB, &database());
    let (old, etcd, proxies) =
        (ids(&world.state, DB), ids(&world.state, "pg-main-etcd"), ids(&world.state, "pg-main-proxy"));
    let old_addresses = addresses(&world.state, DB);
    let id = world.start_restore(DB, None);
    world.run_until("a worker", |state| !ids(state, "pg-main-restore").is_empty());
    let worker = ids(&world.state, "pg-main-restore")[0];
    let host = world.state.members[&worker].host.clone();
    assert_eq!(world.await_swap(id), OperationState::Done);

    let (state, new) = (&world.state, ids(&world.state, DB));
    let inherits: Vec<_> = new.iter().map(|id| state.members[id].inherits).collect();
    assert_eq!(inherits, [Some(worker), None, None]);
    assert_eq!(state.members[&new[0]].host, host);
    assert!(addresses(state, DB).is_disjoint(&old_addresses), "the kept members' addresses are reserved");
    assert_eq!(ids(state, "pg-main-proxy"), proxies);
    assert_eq!(state.kept[&id].members.keys().collect::<BTreeSet<_>>(), old.iter().chain(&etcd).collect());
    assert!(state.backups[&name(DB)].lineages[0].closed.is_some());
    let outcome = result(world.operation(id));
    assert_eq!((outcome.kept, outcome.backup.unwrap().id.as_str()), (Some(id), "b1"));
    world.run_until("no worker", |state| !state.services.contains_key(&name("pg-main-restore")));

    let password = world.state.kept[&id].secrets.keys().next().unwrap().clone();
    let before = world.state.secrets[&password].clone();
    let (name, sealed) = (password.clone(), "rotated".to_owned());
    world.must(CommandKind::PutSecret { name, sealed, replaces: before.version, certificate: None });
    let back = world.start_recall(id);
    assert_eq!(world.await_swap(back), OperationState::Done);
    assert_eq!((ids(&world.state, DB), addresses(&world.state, DB)), (old, old_addresses));
    assert_eq!(world.state.kept.keys().collect::<Vec<_>>(), [&back], "the restored data is kept in turn");
    let after = &world.state.secrets[&password];
    assert_eq!((&after.sealed, after.version), (&before.sealed, before.version + 2));
}

#[test]
fn a_failed_or_cancelled_stage_changes_nothing() {
    for (fails, expected) in [(true, OperationState::Failed), (false, OperationState::Cancelled)] {
        let mut world = backed_up(APP, &app());
        let old = ids(&world.state, APP);
        world.programs.backups.fail_stages = fails;
        world.programs.backups.hang_at = (!fails).then_some(OrderState::Running);
        let id = world.start_restore(APP, None);
        if !fails {
            world.rounds(20);
            assert_eq!(world.operation(id).status.code(), "swap-progress");
            world.steer_restore(id, Verb::Cancel);
        }
        assert_eq!(world.await_end(id), expected);
        assert_eq!(result(world.operation(id)).error.map(|it| it.code), fails.then(|| "damaged".to_owned()));
        assert!(world.state.members[&old[0]].started && world.state.kept.is_empty());
        world.run_until("no worker", |state| !state.services.contains_key(&name("wiki-restore")));
    }
}

#[test]
fn a_member_on_a_silent_host_is_replaced_only_after_confirmation() {
    let mut world = backed_up(APP, &app());
    let old = ids(&world.state, APP)[0];
    let number = (1..=3).find(|number| host_id(*number) == world.state.members[&old].host).unwrap();
    world.down(number);
    let id = world.start_restore(APP, None);
    world.run_until("the question", |state| matches!(step(state, id), Some(SwapStep::Confirm { .. })));
    world.rounds(20);
    assert_eq!(world.operation(id).needs_operator.as_ref().unwrap().signal, Some(Signal::NeedsConfirmation));
    assert_eq!(ids(&world.state, APP), [old]);
    world.steer_restore(id, Verb::Continue);
    assert_eq!(world.await_end(id), OperationState::Done);

    world.must(CommandKind::DiscardKept { set: id });
    world.up(number, "boot-2");
    for _ in 0..4 {
        world.lead();
    }
    let plan = published(&world.state, &host_id(number)).unwrap();
    assert!(plan.discard.contains(&old) && plan.purge == [Purge { member: old, since: None }]);
}

#[test]
fn a_copy_is_created_stopped_and_removed_if_staging_fails() {
    let mut world = backed_up(APP, &app());
    world.programs.backups.fail_stages = true;
    let id = world.start_restore(APP, Some("copy"));
    assert_eq!(world.await_end(id), OperationState::Failed);
    world.run_until("it is gone", |state| !state.services.contains_key(&name("copy")));
    assert!(!world.state.spec().unwrap().services.contains_key(&name("copy")) && world.state.held.is_empty());

    world.programs.backups.fail_stages = false;
    let id = world.start_restore(APP, Some("copy"));
    assert_eq!(world.await_end(id), OperationState::Done);
    let member = &world.state.members[&ids(&world.state, "copy")[0]];
    assert!(member.inherits.is_some() && !member.started && world.state.kept.is_empty());
}

#[test]
fn a_held_service_and_its_dependents_wait() {
    let mut world = World::for_apps(3);
    world.must(CommandKind::HoldForRestore { services: [name(APP)].into() });
    let mut services = app();
    services["web"] = json!({ "kind": "app", "image": "web:1", "depends_on": [APP] });
    world.apply_with_backups(&services, &json!({}));
    world.rounds(20);
    assert!(ids(&world.state, APP).is_empty() && world.state.members.values().all(|member| !member.started));
    world.must(CommandKind::StartEmpty { service: name(APP) });
    world.run_until("both run", |state| ids(state, APP).len() == 1 && all_ready(state));
}

#[test]
fn the_data_of_a_removed_service_is_listed_and_brought_back() {
    let mut world = backed_up(APP, &app());
    let old = ids(&world.state, APP);
    let set =
        world.must(CommandKind::RemoveService { service: name(APP), destroy: false }).operation.unwrap().0;
    assert_eq!(world.await_end(set), OperationState::Done);
    assert_eq!(recall(&world.state, &set.to_string()).unwrap_err().code(), "recall-data-missing");
    world.report_quarantine(Some(MemberId(999)));
    let listed: Vec<_> =
        kept::list(&world.state).into_iter().map(|it| (it.id, it.reason, it.bytes)).collect();
    let leftover = "vps-1/999-7".to_owned();
    assert_eq!(
        listed,
        [(set.to_string(), KeptReason::Removal, 100), (leftover.clone(), KeptReason::Leftover, 100)]
    );
    world.must(kept::discard(&world.state, &leftover).unwrap());
    assert_eq!(kept::list(&world.state).len(), 1);

    let id = world.start_recall(set);
    assert!(world.state.purges.is_empty(), "the host no longer reports the directory");
    assert!(world.propose(CommandKind::DiscardKept { set }).is_err(), "it is being recalled");
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(ids(&world.state, APP), old);
    assert!(world.state.spec().unwrap().services.contains_key(&name(APP)) && world.state.kept.is_empty());
}

#[test]
fn what_cannot_succeed_is_refused_before_it_starts() {
    let mut services = database();
    services[APP] = app()[APP].clone();
    let mut world = backed_up(DB, &services);
    let good = world.restore_request(DB, None);
    let code = |world: &World, request: Request| {
        restore(&world.state, request, world.now).unwrap_err().code().to_owned()
    };
    let source = Source { lineage: "19990101T000000Z".to_owned(), ..good.source.clone() };
    assert_eq!(code(&world, Request { source, ..good.clone() }), "restore-unknown-lineage");
    assert_eq!(code(&world, Request { service: name(APP), ..good.clone() }), "restore-other-engine");
    assert_eq!(code(&world, Request { as_name: Some(name(APP)), ..good.clone() }), "restore-name-taken");
    world.down(3);
    assert_eq!(code(&world, good.clone()), "swap-no-capacity");
    world.up(3, "boot-1");
    world.start_restore(DB, None);
    assert_eq!(code(&world, good), "restore-busy");
}

#[test]
fn an_unfinished_load_stops_backups_and_dependents_until_the_data_is_accepted() {
    let cache = name("cache");
    let mut services = json!({ "cache": { "kind": "redis", "mode": "single", "backup": true } });
    let mut world = backed_up("cache", &services);
    let id = world.start_restore("cache", None);
    world.run_until("the new members", |state| step(state, id) == Some(&SwapStep::Start));
    world.steer_restore(id, Verb::Cancel);
    assert_eq!(world.await_end(id), OperationState::Cancelled);
    assert!(world.operation(id).status.text().contains("muster restore cache --empty"));

    services["web"] = json!({ "kind": "app", "image": "web:1", "depends_on": ["cache"] });
    world.apply_with_backups(&services, &json!({ "verify": "never" }));
    world.rounds(100);
    assert!(world.state.backups[&cache].open_lineage().is_none());
    assert!(awaited(&world.state, &name("web")).is_some());
    assert_eq!(incompleteness(&world.state, &cache).unwrap().code(), "data-incomplete");

    world.run_until("idle", |state| state.holder(&cache).is_none());
    world.must(CommandKind::StartEmpty { service: cache.clone() });
    assert!(awaited(&world.state, &name("web")).is_none());
    world.run_until("a lineage", |state| state.backups[&cache].open_lineage().is_some());
}

#[test]
fn clients_cannot_connect_while_data_is_loaded() {
    let is_open = |state: &State| {
        let members: Vec<_> = state.members.iter().map(|(id, member)| (*id, member)).collect();
        let rules = crate::plan::rules::rules(state, &members);
        let links = crate::plan::links::AllLinks::of(state).of_member(&state.members[&ids(state, "web")[0]]);
        [
            rules.iter().any(|rule| rule.public || rule.sources.iter().any(|net| net.prefix_len() < 32)),
            links.addresses.iter().any(|link| !link.targets.is_empty()),
        ]
    };
    let services = json!({
        "cache": { "kind": "redis", "mode": "single", "backup": true },
        "web": { "kind": "app", "image": "web:1", "uses": ["cache"], "networks": ["cachenet"] },
    });
    let mut world = backed_up("cache", &services);
    for host in world.state.hosts.values_mut() {
        Arc::make_mut(&mut host.facts).features.push(LINKS_FEATURE.to_owned());
    }
    world.programs.backups.warnings = vec!["1 key was not restored".to_owned()];
    let id = world.start_restore("cache", None);
    world.run_until("the stop", |state| matches!(step(state, id), Some(SwapStep::Stop { .. })));
    assert_eq!(is_open(&world.state), [true; 2], "the old data is served during staging");
    world.run_until("the load", |state| step(state, id) == Some(&SwapStep::Load));
    assert_eq!(is_open(&world.state), [false; 2]);
    world.programs.backups.warnings.push("1 function was not restored".to_owned());
    assert_eq!(world.await_end(id), OperationState::Done);
    assert_eq!(is_open(&world.state), [true; 2]);
    assert_eq!(result(world.operation(id)).warnings, world.programs.backups.warnings);
}

#[test]
fn a_restore_fails_if_a_member_does_not_get_its_volumes() {
    let mut world = backed_up(APP, &app());
    let id = world.start_restore(APP, None);
    world.run_until("the swap", |state| matches!(step(state, id), Some(SwapStep::Replace { .. })));
    world.emptied.extend([world.state.next_member]);
    assert_eq!(world.await_end(id), OperationState::Failed);
    assert!(world.operation(id).status.text().contains(&format!("muster data restore {id}")));
    assert!(world.state.is_incomplete(&name(APP)));

    let back = world.start_recall(id);
    assert_eq!(world.await_end(back), OperationState::Done);
    assert!(!world.state.is_incomplete(&name(APP)));
}

#[test]
fn the_block_of_a_kept_member_outlives_its_network() {
    let mut world = backed_up(APP, &app());
    let set =
        world.must(CommandKind::RemoveService { service: name(APP), destroy: false }).operation.unwrap().0;
    world.await_end(set);
    let gone = name("gone");
    let member = Arc::make_mut(world.state.kept.get_mut(&set).unwrap()).members.values_mut().next().unwrap();
    (member.addresses[0].network, member.addresses[0].address) = (gone.clone(), Ipv4Addr::new(10, 44, 0, 18));
    let host = member.host.clone();
    world.state.blocks.entry(gone.clone()).or_default().give("10.44.0.16/28".parse().unwrap(), host.clone());
    let free = CommandKind::FreeBlocks { network: gone, host };
    assert!(blocks(&world.state).iter().all(|command| command.what != free));
    world.must(CommandKind::DiscardKept { set });
    assert!(blocks(&world.state).iter().any(|command| command.what == free));
}

/// The commands about backups and kept data that only operators and the leader's own tasks propose.
fn requests(world: &World, set: u64) -> Vec<CommandKind> {
    let copy = restore(&world.state, world.restore_request(APP, Some("copy")), world.now).unwrap();
    let start = |kind| CommandKind::StartOperation { service: name(APP), kind, seen: None };
    let request = |change| CommandKind::RequestBackup { service: name(APP), change };
    let (repository, platform) = ("https://s3.example.com/backups".to_owned(), &world.state.platform_backup);
    let snapshots = [
        PlatformBackupChange::Request,
        PlatformBackupChange::Failed {
            repository: repository.clone(),
            error: Default::default(),
            requests: 1,
        },
        PlatformBackupChange::Saved {
            repository,
            snapshot: platform.last.clone().unwrap(),
            passphrase: world.state.secrets.values().next().unwrap().clone(),
        },
    ];
    let mut all = vec![
        request(BackupChange::Request { full: true }),
        request(BackupChange::RequestVerification { backup: None, awaited: true }),
        CommandKind::HoldForRestore { services: [name("later")].into() },
        CommandKind::DiscardKept { set },
        CommandKind::StartEmpty { service: name("later") },
        copy.command(&world.state),
        start(OperationKind::Recall { set }),
        start(OperationKind::Upgrade(Box::new(UpgradeSpec { to: "18".to_owned(), rehearse: true }))),
        CommandKind::DiscardDirectory {
            host: host_id(1),
            purge: Purge { member: MemberId(999), since: Some(Timestamp(7)) },
        },
    ];
    all.extend(snapshots.map(|change| CommandKind::PlatformBackup(Box::new(change))));
    all
}

#[test]
fn stored_backups_restores_and_kept_data_are_read_and_written_without_loss() {
    let fixture = |file: &str| Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(file);
    let mut world = backed_up(APP, &app());
    let id = world.start_restore(APP, None);
    let mut log: Vec<Command> = Vec::new();
    for _ in 0..200 {
        let found = crate::reconcile::run(&world.state, world.now).into_iter();
        log.extend(found.filter(|command| world.command(command).is_ok()));
        world.agents();
        world.now = world.now.after(muster_model::time::Millis(500));
    }
    // Other fixtures have renderings.
    log.retain(|command| !String::from_utf8_lossy(&encode_command(command)).contains(r#""rendered":"#));
    assert_eq!(world.await_end(id), OperationState::Done);
    log.extend(requests(&world, id).into_iter().map(Command::internal));
    world.report_quarantine(Some(MemberId(999)));
    world.must(kept::discard(&world.state, "vps-1/999-7").unwrap());
    world.must(CommandKind::HoldForRestore { services: [name("later")].into() });
    world.start_restore(APP, None);

    let bytes = committed(&fixture("state-3-backups.json"), || encode_state(&world.state));
    let read = decode_state(&bytes).unwrap();
    assert!(!read.kept.is_empty() && !read.purges.is_empty() && !read.held.is_empty());
    assert!(read.backups[&name(APP)].last.is_some() && read.platform_backup.last.is_some());
    assert!(encode_state(&read) == bytes);
    let written = || log.iter().map(encode_command).collect::<Vec<_>>().join(&b'\n');
    for line in committed(&fixture("commands-3-backups.jsonl"), written).split(|byte| *byte == b'\n') {
        assert_eq!(encode_command(&decode_command(line).unwrap()), line);
    }
}
