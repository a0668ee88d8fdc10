//! Seeds in which an app's volume is moved and fails over to its standby while hosts, links and leaders fail (`--volumes`).
//!
//! A client writes to every member that its own host does not cut off, and to a standby once it is known to be ready.
//! No member may serve after its successor, a move
//! or a shutdown may lose no write, and a failover none older than `max_loss`. Kept data disappears only after a move whose successor has
//! served, and moves leave none behind. At the end, the app fills its disk.

pub mod copies;
mod full_disk;
mod kept;
pub mod shared;

use std::collections::BTreeSet;

use muster_core::reconcile::request_refusal;
use muster_core::state::OperationKind;
use muster_core::state::command::{CommandKind, Verb};
use muster_model::ids::MemberId;
use muster_model::plan::CopyStage;
use serde_json::{Value, json};

pub use self::copies::Copies;
pub use self::full_disk::FullDisk;
use crate::oracle::unfinished;
use crate::restored_disks::Snapshot;
use crate::restores::Quarantine;
use crate::scenario::{Failure, RunStats, end_faults, outcome};
use crate::shutdowns;
use crate::uses::APP;
use crate::world::{MessageFaults, World, name};

/// In milliseconds.
const MAX_LOSS: u64 = 30_000;
const FAULTS: u64 = 240_000;
const REPAIR: u64 = 300_000;
const QUIET: u64 = 25_000;
const OUTAGE: u64 = 30_000;

struct Run {
    world: World,
    /// The member that served last, and the times of the writes in its volume.
    serving: Option<MemberId>,
    writes: Vec<u64>,
    /// The longest time of which a failover may lose the writes.
    max_loss: u64,
    /// The number of writes that failovers have lost.
    lost: usize,
    /// The members that were replaced by a failover.
    fenced: BTreeSet<MemberId>,
    /// Those that were replaced by a planned move.
    moved: BTreeSet<MemberId>,
    /// The quarantined directories at the last tick, each with the index of its host.
    kept: BTreeSet<(usize, MemberId)>,
}

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the app did not recover.
pub fn run(seed: u64, is_guarded: bool) -> Result<RunStats, Failure> {
    let (mut app, has_standby) =
        (json!({ "kind": "app", "image": "demo/wiki:1", "volumes": ["data:/data"] }), seed % 5 != 4);
    if has_standby {
        app["standby"] = json!({ "every": "10s", "failover": "automatic", "max_loss": "30s" });
    }
    let mut run = Run::new(seed, 3 + (seed % 2) as usize, is_guarded, &json!({ APP: app }));
    if let Some(copies) = run.world.hosts[0].copies.as_mut().filter(|_| seed % 7 == 6) {
        copies.seals = None;
    }
    let result = run.play(has_standby);
    outcome(&run.world, result)
}

impl Run {
    fn new(seed: u64, hosts: usize, is_guarded: bool, services: &Value) -> Self {
        let mut world = World::new(seed, hosts, None);
        world.enable_fencing(None);
        world.orders_reports = true;
        for host in &mut world.hosts {
            (host.copies, host.quarantine) = (Some(Copies::new(is_guarded)), Some(Quarantine::new()));
        }
        let spec = json!({ "muster": 1, "platform": "demo", "services": services });
        world.apply_spec(serde_json::from_value(spec).expect("a literal spec"));
        Self {
            world,
            serving: None,
            writes: Vec::new(),
            max_loss: MAX_LOSS,
            lost: 0,
            fenced: BTreeSet::new(),
            moved: BTreeSet::new(),
            kept: BTreeSet::new(),
        }
    }

    fn play(&mut self, has_standby: bool) -> Result<u64, String> {
        self.repair()?;
        let rng = &mut self.world.rng;
        self.world.message_faults =
            MessageFaults { lost: rng.below(150), duplicated: rng.below(150), delay: rng.between(50, 1_000) };
        let (end, rate) = (self.world.now + FAULTS, rng.between(20, 120));
        while self.world.now < end {
            self.tick()?;
            if self.world.rng.chance(rate) {
                self.disturb();
            }
        }
        let repaired = self.repair()?;
        let moved = self.place().zip(self.serving).ok_or("the app has no member")?;
        self.request_move();
        self.await_successor("a move")?;
        self.repair()?;
        self.check_leftovers(moved, has_standby)?;
        if has_standby {
            self.reboot()?;
            self.restore_snapshot()?;
            let (at, until) = (self.place().ok_or("the app has no member")?, self.world.now + OUTAGE);
            match self.world.rng.chance(500) {
                true => self.world.hosts[at].power_cut(until),
                false => self.world.hosts[at].isolate(until),
            }
            self.await_successor("the loss of its host")?;
        }
        let repaired = repaired.max(self.repair()?);
        self.fill_disk()?;
        Ok(repaired.max(self.repair()?))
    }

    /// The app's host shuts down, which must lose nothing.
    fn reboot(&mut self) -> Result<(), String> {
        let (at, lost) = (self.place().ok_or("the app has no member")?, self.lost);
        shutdowns::begin(&mut self.world, at, OUTAGE);
        self.await_successor("a shutdown")?;
        while self.world.hosts[at].on(self.world.now) {
            self.tick()?;
        }
        self.repair()?;
        if self.lost > lost { Err("a shutdown lost writes".to_owned()) } else { Ok(()) }
    }

    /// The app's host returns from a snapshot before the standby has taken over, or afterwards.
    fn restore_snapshot(&mut self) -> Result<(), String> {
        let at = self.place().ok_or("the app has no member")?;
        let (snapshot, volumes) = (Snapshot::of(&self.world.hosts[at]), self.world.hosts[at].volumes.clone());
        let end = self.world.now + 2 * MAX_LOSS;
        while self.world.now < end {
            self.tick()?;
        }
        let until = end + self.world.rng.between(500, 12_000);
        snapshot.restore(&mut self.world.hosts[at], until);
        self.world.hosts[at].volumes = volumes;
        // The leader first waits for 10 s, in case the snapshot runs beside its original.
        self.await_successor_from("the boot from a snapshot", until + 10_000)?;
        self.repair().map(drop)
    }

    fn place(&self) -> Option<usize> {
        self.world.places(APP).first().map(|(_, at)| *at)
    }

    fn disturb(&mut self) {
        let (own, world) = (self.place(), &mut self.world);
        let at = own
            .filter(|_| world.rng.chance(500))
            .unwrap_or_else(|| world.rng.below(world.hosts.len() as u64) as usize);
        let (now, until, peer) =
            (world.now, world.now + world.rng.between(1_000, 25_000), (at + 1) % world.hosts.len() + 1);
        let host = &mut world.hosts[at];
        match world.rng.below(14) {
            0 => host.power_cut(until),
            1 | 2 => {
                host.isolate(until);
                host.mesh_peer = world.rng.chance(300).then_some(peer);
            }
            3 => host.mesh_at = until,
            4 => (host.heard_at, host.hears_at) = (until, until),
            5 => host.hears_at = until,
            6 => host.disk_stall = now..until,
            7 => host.restart_agent(now),
            8 => world.lose_leader(now + 3_000),
            9 => self.steer(Verb::Cancel),
            10 => host.lossy = (until + 20_000, 500),
            11 => shutdowns::begin(world, at, until - now),
            _ => self.request_move(),
        }
    }

    fn request_move(&mut self) {
        let (service, kind) = (name(APP), OperationKind::Replace { slot: 1, confirm_lost: false });
        if request_refusal(&self.world.state, &service, &kind).is_none() {
            self.world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }

    fn steer(&mut self, verb: Verb) {
        if let Some((operation, _)) = self.world.state.holder(&name(APP)) {
            self.world.enter(CommandKind::SteerOperation { operation, verb });
        }
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.tick()?;
        let now = self.world.now;
        let retired = self.world.state.members.iter().filter(|(_, row)| !row.is_planned());
        for (id, row) in retired {
            match row.copy.as_ref().map(|copy| copy.stage) {
                Some(CopyStage::Fencing) => _ = self.fenced.insert(*id),
                Some(CopyStage::Sealing(_)) => _ = self.moved.insert(*id),
                _ => {}
            }
        }
        let members = &self.world.state.members;
        for host in self.world.hosts.iter_mut().filter(|host| host.awake(now)) {
            let is_open = |id: MemberId| {
                host.copies.as_ref().is_some_and(|it| !it.cuts_off(id, now))
                    && members.get(&id).is_none_or(|row| row.origin.is_none())
            };
            let apps = host.containers.iter().filter(|(_, it)| it.seen.slot.service.as_str() == APP);
            for (id, _) in apps.filter(|(id, it)| it.seen.running() && is_open(**id)) {
                let (volume, before) =
                    (host.volumes.entry(*id).or_default(), self.serving.replace(*id).unwrap_or(*id));
                if *id < before {
                    return Err(format!("member {id} serves after its successor {before}"));
                }
                let lost = self.writes.split_off(self.writes.partition_point(|at| *at <= volume.position));
                if let Some((first, last)) = lost.first().zip(lost.last())
                    && (!self.fenced.contains(&before) || last - first > self.max_loss)
                {
                    return Err(format!(
                        "member {id} lacks the writes to member {before} from {first} to {last} ms"
                    ));
                }
                self.lost += lost.len();
                (volume.data, volume.position) = (true, now);
                self.writes.push(now);
            }
        }
        self.check_kept_data()
    }

    fn await_successor(&mut self, after: &str) -> Result<(), String> {
        self.await_successor_from(after, self.world.now)
    }

    fn await_successor_from(&mut self, after: &str, at: u64) -> Result<(), String> {
        let (before, end) = (self.serving, at + OUTAGE);
        while self.serving == before {
            self.tick()?;
            if self.world.now >= end {
                return Err(format!("no other member serves {OUTAGE} ms after {after}"));
            }
        }
        Ok(())
    }

    /// All faults end. Returns the time until the app served steadily.
    fn repair(&mut self) -> Result<u64, String> {
        let began = self.world.now;
        end_faults(&mut self.world, None);
        for host in &mut self.world.hosts {
            (host.mesh_peer, host.disk_stall, host.lossy) = (None, 0..0, (0, 0));
        }
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.tick()?;
            if self.world.state.holder(&name(APP)).is_some_and(|(_, it)| it.needs_operator.is_some()) {
                self.steer(Verb::Continue);
            }
            let is_cut_off = self.writes.last() != Some(&self.world.now);
            match unfinished(&self.world).or_else(|| is_cut_off.then(|| "no member serves".to_owned())) {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => return Ok(wrong_at - began),
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn leases_that_never_expire_are_caught() {
        assert!((0..10).any(|seed| super::run(seed, false).is_err() && super::run(seed, true).is_ok()));
    }
}
