//! Seeds in which a clone is refreshed while hosts, agents and leaders fail, and then stops being a clone (`--clones`).
//!
//! Both services are apps, because the fake databases have no backups. The decisions about a refresh do not depend on the kind.

use std::collections::BTreeMap;

use muster_core::facts::clones::{latest, refreshed_from};
use muster_core::review::restore::{self, Request};
use muster_core::state::Outcome;
use muster_core::state::command::{CommandKind, Verb};
use muster_model::ids::{MemberId, OperationId};
use muster_model::spec::BACKUP_SERVICE;
use serde_json::json;

use super::containers::{Containers, DAMAGED, MASKED, restored};
use super::disturb::{confirm, degrade_network, fault, recall};
use super::{APP, QUIET, REPAIR, apply, with_repository};
use crate::oracle::unfinished;
use crate::scenario::{Failure, RunStats, outcome};
use crate::world::{RELIABLE, World, name};

const CLONE: &str = "staging";
/// The longest phase with faults, in milliseconds.
const FAULTS: u64 = 300_000;

struct Run {
    world: World,
    containers: Containers,
    /// The content of every member of either service that has run, and whether it is one of the clone.
    used: BTreeMap<MemberId, (u64, bool)>,
    /// The first members have been created, so no other may start without data.
    is_created: bool,
    /// The content of the newest refresh that succeeded before the opt-out. Only older content may be deleted.
    refreshed: u64,
    /// The newest refresh that may still take effect, once the service is no longer a clone.
    last_permitted: Option<Option<OperationId>>,
}

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the platform did not recover.
pub fn run(seed: u64) -> Result<RunStats, Failure> {
    let mut run = Run {
        world: with_repository(seed),
        containers: Containers::default(),
        used: BTreeMap::new(),
        is_created: false,
        refreshed: 0,
        last_permitted: None,
    };
    let result = run.play();
    outcome(&run.world, result)
}

impl Run {
    fn play(&mut self) -> Result<u64, String> {
        self.declare(Some("app"), false);
        self.settle(|run| latest(&run.world.state, &name(APP)).is_ok())?;
        self.is_created = true;
        self.declare(Some("app"), true);
        self.disturb()?;

        // The schedule has survived the faults, and no replaced data remains.
        self.declare(Some("app"), true);
        let before = self.refreshed;
        self.settle(|run| {
            let kept = run.world.state.kept.keys();
            run.refreshed > before && kept.copied().all(|set| !run.has_succeeded(OperationId(set)))
        })?;

        self.disturb()?;
        self.declare(None, false);
        let state = &self.world.state;
        let is_committed = |id: &OperationId| {
            let operation = &state.operations[id];
            operation.outcome.is_some() || operation.swap_step().is_some_and(|step| step.is_committed())
        };
        self.last_permitted = Some(state.operations.keys().copied().rfind(is_committed));
        self.disturb()?;
        self.settle(|_| true)
    }

    /// `mask` names the database of the script. Without it, the service is no clone.
    fn declare(&mut self, mask: Option<&str>, is_scheduled: bool) {
        let app = |backup| json!({ "kind": "app", "image": "demo/wiki:1", "backup": backup, "volumes": ["data:/data"] });
        let mut clone = app(false);
        if let Some(database) = mask {
            (clone["copy_of"], clone["mask"]) = (json!(APP), json!({ database: "TRUNCATE people" }));
        }
        if is_scheduled {
            clone["refresh"] = json!("*/2 * * * *");
        }
        let backups = json!({ "kind": "backup", "image": "muster/backup:3" });
        apply(&mut self.world, &json!({ APP: app(true), CLONE: clone, BACKUP_SERVICE: backups }));
    }

    fn disturb(&mut self) -> Result<(), String> {
        degrade_network(&mut self.world);
        let end = self.world.now + self.world.rng.between(FAULTS / 3, FAULTS);
        while self.world.now < end {
            self.tick()?;
            if self.world.now.is_multiple_of(1_000) {
                fault(&mut self.world);
                self.act_randomly();
            }
        }
        Ok(())
    }

    fn act_randomly(&mut self) {
        let is_clone = self.last_permitted.is_none();
        match self.world.rng.below(100) {
            0..=4 => self.refresh(),
            5 if is_clone => self.declare(Some(DAMAGED), true),
            6..=8 if is_clone => self.declare(Some("app"), true),
            9 => {
                let Some((operation, _)) = self.world.state.holder(&name(CLONE)) else { return };
                self.world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
            }
            10..=30 => confirm(&mut self.world, CLONE),
            _ => {}
        }
    }

    fn refresh(&mut self) {
        let state = &self.world.state;
        let Ok(source) = latest(state, &name(APP)) else { return };
        let request = Request { service: name(CLONE), as_name: None, source, confirm_lost: false };
        if let Ok(accepted) = restore::restore(state, request, self.world.clock()) {
            self.world.enter(accepted.command(&self.world.state));
        }
    }

    /// All faults end. Returns the time until the platform was healthy and `is_done` held.
    fn settle(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<u64, String> {
        self.world.message_faults = RELIABLE;
        let began = self.world.now;
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.tick()?;
            self.recall_if_held();
            let pending =
                || (!is_done(self)).then(|| "a backup, a refresh or a deletion is missing".to_owned());
            match unfinished(&self.world).or_else(pending) {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => return Ok(wrong_at - began),
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }

    /// A cancelled refresh can leave the service held. Without a schedule to repeat it, the operator restores the kept data.
    fn recall_if_held(&mut self) {
        let state = &self.world.state;
        if self.last_permitted.is_some() && state.held.contains(&name(CLONE)) && self.world.is_quiescent() {
            recall(&mut self.world);
        }
    }

    fn has_succeeded(&self, id: OperationId) -> bool {
        let operation = self.world.state.operations.get(&id);
        operation
            .is_some_and(|it| refreshed_from(it).is_some() && matches!(it.outcome, Some((_, Outcome::Done))))
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.tick()?;
        self.containers.tick(&mut self.world);
        let newest = self.world.state.operations.keys().copied().rfind(|id| self.has_succeeded(*id));
        if let Some(id) = newest.filter(|_| self.last_permitted.is_none()) {
            self.refreshed = restored(id.0) | MASKED;
        }
        let spec = self.world.state.services.get(&name(CLONE)).map(|row| &row.spec);
        if self.last_permitted.is_some() && spec.is_some_and(|it| it.settings.contains_key("copy_of")) {
            return Err(format!("{CLONE} has become a clone again"));
        }
        self.check_running()?;
        self.check_kept()
    }

    /// The original has its initial data. The clone has that, or the whole result of a permitted refresh.
    fn check_running(&mut self) -> Result<(), String> {
        let newest =
            self.last_permitted.map_or(u64::MAX - 1, |id| id.map_or(0, |id| restored(id.0) | MASKED));
        for host in &mut self.world.hosts {
            for (id, container) in host.containers.iter().filter(|(_, it)| it.seen.running()) {
                let is_clone = match container.seen.slot.service.as_str() {
                    APP => false,
                    CLONE => true,
                    _ => continue,
                };
                let volume = host.volumes.entry(*id).or_default();
                let is_masked = is_clone && (MASKED..=newest).contains(&volume.position);
                if self.is_created && !volume.data || volume.position != 0 && !is_masked {
                    return Err(format!(
                        "{} runs with the content {:#x}",
                        container.seen.slot, volume.position
                    ));
                }
                volume.data = true;
                self.used.insert(*id, (volume.position, is_clone));
            }
        }
        Ok(())
    }

    fn check_kept(&self) -> Result<(), String> {
        for (id, &(content, is_clone)) in &self.used {
            let all = self.world.hosts.iter().flat_map(|host| host.quarantine.iter().chain([&host.volumes]));
            let exists = all.filter_map(|volumes| volumes.get(id)).any(|volume| volume.position == content);
            if !(exists || is_clone && content < self.refreshed) {
                return Err(format!("the data of member {id} was destroyed"));
            }
        }
        Ok(())
    }
}
