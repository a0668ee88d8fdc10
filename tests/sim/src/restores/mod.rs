//! Seeds in which an app with volumes is backed up, restored and recalled while hosts, agents and leaders fail.
//!
//! They are a series of their own (`--restores`). A fake volume holds a number that tells one restore's data from another's.

pub mod clones;
mod containers;
mod disturb;
mod quarantine;
mod successor;

pub use quarantine::Quarantine;

use std::collections::{BTreeMap, BTreeSet};

use muster_core::review::restore::{self, Request};
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::format::STATE_FORMAT;
use muster_core::state::platform_backup::PlatformSnapshot;
use muster_core::state::{BackupChange, OperationKind, Outcome};
use muster_model::backup::{Source, Target};
use muster_model::ids::{MemberId, OperationId};
use muster_model::spec::{
    BACKUP_ACCESS_KEY, BACKUP_PASSPHRASE, BACKUP_SECRET_KEY, BACKUP_SERVICE, declared_secret,
};
use serde_json::{Value, json};

use self::containers::{Containers, DAMAGED, restored};
use self::disturb::{confirm, degrade_network, fault, recall};
use crate::oracle::unfinished;
use crate::scenario::{Failure, RunStats, outcome};
use crate::world::{RELIABLE, World, name};

const APP: &str = "wiki";
/// The length of the fault phase, and the deadline for convergence, in milliseconds.
const FAULTS: u64 = 400_000;
const REPAIR: u64 = 600_000;
/// How long the platform must stay converged, so that no older plan is still in transit.
const QUIET: u64 = 5_000;

/// One seed.
struct Run {
    world: World,
    containers: Containers,
    /// The content of every member that has run, until an operator deletes it.
    used: BTreeMap<MemberId, u64>,
    /// The first members have been created, so no other may start without data.
    is_created: bool,
    /// The operations whose end was checked.
    checked: BTreeSet<OperationId>,
}

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the platform did not recover.
pub fn run(seed: u64) -> Result<RunStats, Failure> {
    let (world, containers) = (with_repository(seed), Containers::default());
    let mut run =
        Run { world, containers, used: BTreeMap::new(), is_created: false, checked: BTreeSet::new() };
    let result = run.play(1 + seed % 3).and_then(|time| run.lose_data(seed % 4 < 2).map(|()| time));
    outcome(&run.world, result)
}

/// Hosts that keep replaced data, and the secrets of a backup repository.
fn with_repository(seed: u64) -> World {
    let mut world = World::new(seed, 3 + (seed % 2) as usize, None);
    for host in &mut world.hosts {
        host.quarantine = Some(Quarantine::new());
    }
    world.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
    for secret in [BACKUP_ACCESS_KEY, BACKUP_SECRET_KEY, BACKUP_PASSPHRASE] {
        let name = declared_secret(&name(secret));
        world.enter(CommandKind::PutSecret {
            name,
            sealed: "eA==".to_owned(),
            replaces: 0,
            certificate: None,
        });
    }
    world
}

fn apply(world: &mut World, services: &Value) {
    let backup = json!({ "repository": "https://s3.example.com/backups" });
    let networks = json!({ BACKUP_SERVICE: { "subnet": "172.31.60.0/22" } });
    let spec = json!({ "muster": 1, "platform": "demo", "networks": networks, "backup": backup, "services": services });
    world.apply_spec(serde_json::from_value(spec).expect("a literal spec"));
    let snapshot = PlatformSnapshot { keys: [name(APP)].into(), ..PlatformSnapshot::default() };
    world.state.platform_backup.last = Some(snapshot);
}

impl Run {
    fn play(&mut self, replicas: u64) -> Result<u64, String> {
        let app = json!({ "kind": "app", "image": "demo/wiki:1", "replicas": replicas, "backup": true, "volumes": ["data:/data"] });
        apply(&mut self.world, &json!({ APP: app }));
        self.repair()?;
        self.is_created = true;

        self.restore("first");
        self.repair()?;
        recall(&mut self.world);
        self.repair()?;
        let operations = self.world.state.operations.values();
        let done =
            operations.filter(|it| it.kind.swaps_data() && matches!(it.outcome, Some((_, Outcome::Done))));
        if done.count() != 2 {
            return Err("a restore and a recall without faults did not both succeed".to_owned());
        }

        degrade_network(&mut self.world);
        let end = self.world.now + FAULTS;
        while self.world.now < end {
            self.tick()?;
            if self.world.now.is_multiple_of(1_000) {
                fault(&mut self.world);
                self.act_randomly();
            }
        }
        self.repair()
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.tick()?;
        self.containers.tick(&mut self.world);
        self.check_running()?;
        self.check_kept()?;
        self.check_results()
    }

    /// No member starts empty or on a partial restore, and old data never runs beside new data.
    fn check_running(&mut self) -> Result<(), String> {
        let mut contents = BTreeSet::new();
        for host in &mut self.world.hosts {
            let members = host.containers.iter().filter(|(_, it)| it.seen.slot.service.as_str() == APP);
            for (id, _) in members.filter(|(_, container)| container.seen.running()) {
                let volume = host.volumes.entry(*id).or_default();
                if self.is_created && !volume.data || volume.position == u64::MAX {
                    return Err(format!("member {id} runs without its data"));
                }
                volume.data = true;
                contents.insert(volume.position);
                if self.world.state.members.get(id).is_some_and(|row| row.is_planned()) {
                    self.used.insert(*id, volume.position);
                }
            }
        }
        if contents.len() > 1 {
            Err(format!("members run with different data: {contents:?}"))
        } else {
            Ok(())
        }
    }

    /// Data that was in use stays on its host, and can be brought back, until an operator deletes it.
    fn check_kept(&self) -> Result<(), String> {
        let state = &self.world.state;
        for (id, content) in &self.used {
            let all = self.world.hosts.iter().flat_map(|host| host.quarantine.iter().chain([&host.volumes]));
            if !all.filter_map(|volumes| volumes.get(id)).any(|volume| volume.position == *content) {
                return Err(format!("the data of member {id} was destroyed"));
            }
            let is_used = state.members.get(id).is_some_and(|row| row.is_planned());
            if !is_used && !state.kept.values().any(|set| set.members.contains_key(id)) {
                return Err(format!("the data of member {id} is in no kept set"));
            }
        }
        Ok(())
    }

    /// A restore that succeeds leaves the restored data in every member whose host is up.
    fn check_results(&mut self) -> Result<(), String> {
        let state = &self.world.state;
        for (id, operation) in &state.operations {
            let is_done = matches!(
                (&operation.kind, operation.outcome),
                (OperationKind::Restore(_), Some((_, Outcome::Done)))
            );
            if !is_done || !self.checked.insert(*id) {
                continue;
            }
            for (member, at) in self.world.places(APP) {
                let host = &self.world.hosts[at];
                let content = host.volumes.get(&member).map(|volume| volume.position);
                if state.hosts[&host.id].is_up() && content != Some(restored(id.0)) {
                    return Err(format!("restore {id} succeeded, but member {member} has {content:?}"));
                }
            }
        }
        Ok(())
    }

    fn act_randomly(&mut self) {
        match self.world.rng.below(100) {
            0..=5 => self.restore("good"),
            6 => self.restore(DAMAGED),
            7..=10 => recall(&mut self.world),
            11 => self.discard(),
            12 => {
                let change = BackupChange::Request { full: false };
                self.world.enter(CommandKind::RequestBackup { service: name(APP), change });
            }
            13 => {
                let Some((operation, _)) = self.world.state.holder(&name(APP)) else { return };
                self.world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
            }
            14..=30 => confirm(&mut self.world, APP),
            _ => {}
        }
    }

    fn restore(&mut self, backup: &str) {
        let state = &self.world.state;
        let Some(lineage) = state.backups.get(&name(APP)).and_then(|row| row.lineages.last()) else { return };
        let (lineage, backup) = (lineage.id.clone(), Some(backup.to_owned()));
        let source = Source { service: name(APP), lineage, backup, target: Target::Backup };
        let request = Request { service: name(APP), as_name: None, source, confirm_lost: false };
        if let Ok(accepted) = restore::restore(state, request, self.world.clock()) {
            self.world.enter(accepted.command(&self.world.state));
        }
    }

    /// Deletes the oldest set, and leaves some for the end.
    fn discard(&mut self) {
        let kept = &self.world.state.kept;
        let Some((set, row)) = kept.first_key_value().filter(|_| kept.len() > 2) else { return };
        let (set, members): (u64, Vec<MemberId>) = (*set, row.members.keys().copied().collect());
        self.world.enter(CommandKind::DiscardKept { set });
        if !self.world.state.kept.contains_key(&set) {
            self.used.retain(|id, _| !members.contains(id));
        }
    }

    /// Ends all faults, and returns the time until convergence. An operator acts only if a cancelled operation left the app
    /// held.
    fn repair(&mut self) -> Result<u64, String> {
        self.world.message_faults = RELIABLE;
        let began = self.world.now;
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.tick()?;
            if self.world.state.held.contains(&name(APP)) && self.world.is_quiescent() {
                self.restore("last");
            }
            match unfinished(&self.world).or_else(|| self.untidy()) {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => return Ok(wrong_at - began),
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }

    fn untidy(&self) -> Option<String> {
        let state = &self.world.state;
        if state.services.contains_key(&name(&format!("{APP}-restore"))) {
            return Some("the restore worker is still there".to_owned());
        }
        let is_open = state.backups.get(&name(APP)).is_some_and(|row| row.open_lineage().is_some());
        (!is_open).then(|| format!("{APP} has no open lineage"))
    }
}
