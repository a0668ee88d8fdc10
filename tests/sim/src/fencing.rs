//! Seeds in which the host of PostgreSQL's primary repeatedly loses power, is partitioned, paused or impaired (`--fencing`).
//!
//! The model of Patroni checks that no acknowledged row is lost, and [`crate::fences`] that no fence is lifted early.

use muster_model::ids::MemberId;
use muster_model::spec::Detection;
use muster_model::time::Millis;
use serde_json::json;

use crate::engines::{Delays, POSTGRES, Point, REDIS, REPLICATED};
use crate::oracle::unfinished;
use crate::plant::Plant;
use crate::scenario::{Failure, RunStats, outcome};
use crate::world::{MessageFaults, RELIABLE, TICK, World};

/// Outages in one seed.
const OUTAGES: u32 = 3;
/// The time in which the service must become healthy, in milliseconds.
const REPAIR: u64 = 200_000;
/// The longest wait for a new synchronous standby, in milliseconds.
const CHANGE: u64 = 10_000;
/// Agents still report packet loss for up to this many milliseconds after it has ended.
const LOSS_REPORTED: u64 = 15_000;
/// Messages arrive in the step in which they are sent, so a release follows the detection by about five seconds.
const PROMPT: MessageFaults = MessageFaults { delay: 0, ..RELIABLE };

/// One seed.
struct Run {
    world: World,
    /// The detection timeout, in milliseconds.
    preset: u64,
    synchronous: bool,
}

/// A member and the place of its host.
type Place = (MemberId, usize);

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the service did not recover.
pub fn run(seed: u64, plant: Option<Plant>) -> Result<RunStats, Failure> {
    let mut world = World::new(seed, if seed % 8 == 7 { 4 } else { 3 }, plant);
    let has_old_agent = seed % 16 == 5;
    world.enable_fencing(has_old_agent.then_some((seed / 16 % 3) as usize));
    let (detection, synchronous) =
        (if seed % 3 == 2 { Detection::Vps } else { Detection::Lan }, seed % 32 != 9);
    let service = json!({
        "kind": "postgres", "image": "muster/postgres:good", "defaults": 1 + seed / 2 % 2,
        "synchronous": synchronous, "synchronous_strict": seed % 8 == 4,
    });
    let spec =
        json!({ "muster": 1, "platform": "demo", "detection": detection, "services": { POSTGRES: service } });
    world.apply_spec(serde_json::from_value(spec).expect("a literal spec"));
    world.engines.skip_etcd_spills();
    let mut run = Run { world, preset: detection.down_after().0, synchronous };
    let result = run.play().and_then(|repaired| {
        match run.world.fences.counts.promoted > 0 && (has_old_agent || !synchronous) {
            true => Err("a fence promoted with an old agent or an asynchronous standby".to_owned()),
            false => Ok(repaired),
        }
    });
    outcome(&run.world, result)
}

/// A phase of the ordinary series, whose faults rarely come one at a time: only the host of one primary fails.
pub(crate) fn lose_a_primary(world: &mut World) -> Result<(), String> {
    let leads = |(id, _): &Place| {
        let role = world.state.members.get(id).and_then(|row| row.seen()?.role.as_deref());
        matches!(role, Some("leader" | "master"))
    };
    let places = [POSTGRES, REDIS, REPLICATED].into_iter().flat_map(|service| world.places(service));
    let primaries: Vec<Place> = places.filter(leads).collect();
    let Some((_, at)) = world.rng.pick(&primaries).copied() else { return Ok(()) };
    let span = world.rng.between(8_000, 20_000);
    match world.rng.chance(500) {
        true => world.hosts[at].power_cut(world.now + span),
        false => world.hosts[at].isolate(world.now + span),
    }
    world.message_faults = PROMPT;
    world.run(Millis(span))
}

impl Run {
    fn play(&mut self) -> Result<u64, String> {
        let mut slowest = self.settle()?;
        for _ in 0..OUTAGES {
            let rng = &mut self.world.rng;
            if rng.chance(200) {
                self.world.message_faults = MessageFaults {
                    lost: rng.below(150),
                    duplicated: rng.below(150),
                    delay: rng.between(50, 1_000),
                };
            }
            match self.world.rng.below(20) {
                0 => self.short_pause()?,
                12 => self.harmless_stall()?,
                13..=15 => self.impairment()?,
                16 | 17 => self.losses_in_turn()?,
                18 | 19 => self.straggler()?,
                1 | 2 if self.synchronous => self.lost_response()?,
                3..=5 if self.synchronous => self.leaking_fence()?,
                6 | 7 => {
                    self.change_standby()?;
                    self.outage(true)?;
                }
                8 => {
                    // The next primary is lost while the last one may still be fenced.
                    self.outage(false)?;
                    self.wait(0, 6_000)?;
                    self.outage(false)?;
                }
                _ => self.outage(true)?,
            }
            slowest = slowest.max(self.settle()?);
        }
        Ok(slowest)
    }

    /// The holder of the leader key, and its first synchronous standby.
    fn roles(&self) -> (Option<Place>, Option<Place>) {
        let primary = self.world.engines.postgres_roles().0;
        let place = self.world.places(POSTGRES).into_iter().find(|(id, _)| Some(*id) == primary);
        (place, self.standbys().first().copied())
    }

    fn standbys(&self) -> Vec<Place> {
        let standbys = self.world.engines.postgres_roles().1;
        self.world.places(POSTGRES).into_iter().filter(|(id, _)| standbys.contains(id)).collect()
    }

    /// With quorum commit: one standby lags, the other is lost, and then the primary.
    fn losses_in_turn(&mut self) -> Result<(), String> {
        let &[slow, (_, at)] = &self.standbys()[..] else { return self.outage(true) };
        let until = self.world.now + self.world.rng.between(3_000, 25_000);
        self.delay(Some(slow), |delays| delays.lags_until = until);
        self.wait(TICK, 2_000)?;
        self.world.hosts[at].power_cut(self.world.now + self.world.rng.between(2_000, 6_000));
        self.wait(1_000, 4_000)?;
        self.outage(false)
    }

    /// With quorum commit: the primary stalls until its key has expired, and still reaches a standby whose watch is late.
    fn straggler(&mut self) -> Result<(), String> {
        let ((primary @ Some((_, at)), _), &[first, late]) = (self.roles(), &self.standbys()[..]) else {
            return self.outage(true);
        };
        let (now, rng) = (self.world.now, &mut self.world.rng);
        let (span, lag, pause) = (rng.between(26_000, 32_000), rng.between(18_000, 26_000), rng.below(3_000));
        let until = now + span;
        self.delay(primary, |delays| delays.stall = Some((Point::Renewed, span)));
        self.delay(Some(first), |delays| delays.stall = Some((Point::Locked, pause)));
        self.delay(Some(late), |delays| (delays.watch_at, delays.lags_until) = (until, now + lag));
        (self.world.hosts[at].mesh_at, self.world.hosts[at].mesh_peer) = (until, Some(late.1 + 1));
        self.run_until(until)?;
        self.world.hosts[at].mesh_peer = None;
        Ok(())
    }

    fn delay(&mut self, member: Option<Place>, change: impl FnOnce(&mut Delays)) {
        if let Some(delays) = member.and_then(|(id, _)| self.world.engines.delays(id)) {
            change(delays);
        }
    }

    fn wait(&mut self, least: u64, most: u64) -> Result<(), String> {
        let span = self.world.rng.between(least, most);
        self.world.run(Millis(span))
    }

    /// A pause that is shorter than the detection timeout must cause no failover.
    fn short_pause(&mut self) -> Result<(), String> {
        // Together with the outages of earlier rounds, it would be lasting packet loss.
        self.world.run(Millis(LOSS_REPORTED))?;
        let (Some((primary, at)), _) = self.roles() else { return Ok(()) };
        let before = self.world.fences.counts.started;
        self.world.hosts[at].paused_until = self.world.now + self.world.rng.between(TICK, self.preset - 1);
        self.take_coordinator();
        self.world.run(Millis(self.preset + 3_000))?;
        let fence = self.world.state.services.values().find_map(|service| service.last_fence.as_ref());
        let was_confirmed =
            self.world.fences.counts.started > before && fence.is_some_and(|it| it.isolated_at.is_some());
        match was_confirmed || self.roles().0 != Some((primary, at)) {
            true => Err("a pause shorter than the detection timeout caused a failover".to_owned()),
            false => Ok(()),
        }
    }

    /// A short disk stall, or one that all hosts share, must cause no failover.
    fn harmless_stall(&mut self) -> Result<(), String> {
        let (primary @ Some((_, at)), _) = self.roles() else { return Ok(()) };
        let (now, is_shared) =
            (self.world.now, self.world.rng.chance(500) && self.world.hosts.iter().all(|host| host.fencing));
        let span = if is_shared { 30_000 } else { self.world.rng.between(TICK, self.preset - TICK) };
        for (_, host) in
            self.world.hosts.iter_mut().enumerate().filter(|(other, _)| is_shared || *other == at)
        {
            host.disk_stall = now..now + span;
        }
        self.world.run(Millis(span + 3_000))?;
        match self.world.state.hosts.values().all(|host| host.is_up()) && self.roles().0 == primary {
            true => Ok(()),
            false => Err("a short or shared disk stall took a host out of service".to_owned()),
        }
    }

    /// The primary's host keeps sending heartbeats with a stalled disk, lossy links or no mesh. After a stall or a cut, the
    /// role must move even if the fence is declined.
    fn impairment(&mut self) -> Result<(), String> {
        let (primary @ Some((_, at)), _) = self.roles() else { return Ok(()) };
        let (now, lasts) = (self.world.now, self.world.rng.chance(500));
        let until = now + if lasts { 55_000 } else { self.world.rng.between(self.preset, 20_000) };
        let (fault, host) = (self.world.rng.below(4), &mut self.world.hosts[at]);
        match fault {
            0 => host.lossy = (until, 500),
            1 => host.mesh_at = until,
            _ => host.disk_stall = now..until,
        }
        self.take_coordinator();
        if !lasts {
            if self.synchronous {
                self.stall_both();
            }
            // A failover for packet loss can follow its end, and must not be attributed to the next round.
            return self.run_until(until + if fault == 0 { LOSS_REPORTED } else { 0 });
        }
        self.world.run(Millis(until - now - TICK))?;
        let must_move = fault != 0 && self.world.hosts.iter().all(|host| host.fencing);
        match must_move && [primary, None].contains(&self.roles().0) {
            true => Err("the primary stayed on an impaired host".to_owned()),
            false => Ok(()),
        }
    }

    /// In some outages the host had the leading coordinator.
    fn take_coordinator(&mut self) {
        if self.world.rng.chance(300) {
            let until = self.world.now + self.world.rng.between(500, 2_500);
            self.world.lose_leader(until);
        }
    }

    /// Interrupts the standby's replication, and returns at a random point of its replacement.
    fn change_standby(&mut self) -> Result<(), String> {
        let (primary, Some((_, at))) = self.roles() else { return Ok(()) };
        self.world.hosts[at].mesh_at = self.world.now + 3_500;
        let span = self.world.rng.between(0, 3_000);
        self.delay(primary, |delays| delays.stall = Some((Point::Picked, span)));
        self.wait(1_500, 8_000)
    }

    /// Loses the primary's host in one of several ways, until it returns.
    fn outage(&mut self, may_stall: bool) -> Result<(), String> {
        let (Some((_, at)), _) = self.roles() else { return Ok(()) };
        let (now, rng) = (self.world.now, &mut self.world.rng);
        let longest = if rng.chance(150) { 30_000 } else { self.preset + 11_000 };
        let until = now + rng.between(self.preset, longest);
        let peer = (at + 1) % self.world.hosts.len() + 1;
        let host = &mut self.world.hosts[at];
        match rng.below(12) {
            0..=2 => host.power_cut(until),
            3..=5 => host.paused_until = until,
            6 | 7 => host.isolate(until),
            // It still receives its plans.
            8 => (host.mesh_at, host.heard_at) = (until, until),
            // The coordinators still receive its heartbeats.
            9 => (host.mesh_at, host.hears_at) = (until, until),
            10 => (host.heard_at, host.hears_at) = (until, until),
            _ => {
                host.isolate(until);
                host.mesh_peer = Some(peer);
            }
        }
        if rng.chance(300) {
            self.world.engines.lead_etcd_from(&self.world.hosts[at], rng.between(1_000, 5_000));
        }
        if may_stall && self.synchronous && self.world.rng.chance(400) {
            self.stall_both();
        }
        self.take_coordinator();
        self.run_until(until)?;
        self.world.hosts[at].mesh_peer = None;
        Ok(())
    }

    /// The primary stalls before it drops its standby, and the standby before it takes the leader key.
    fn stall_both(&mut self) {
        let (primary, standby) = self.roles();
        let rng = &mut self.world.rng;
        let (first, second) = (self.preset + rng.between(2_000, 9_000), rng.below(4_000));
        let loses_response = rng.chance(100);
        self.delay(primary, |delays| delays.stall = Some((Point::Renewed, first)));
        self.delay(standby, |delays| {
            (delays.stall, delays.loses_response) = (Some((Point::Checked, second)), loses_response);
        });
    }

    /// The primary is partitioned from everything but etcd.
    fn leak(&mut self, at: usize, until: u64) -> Result<(), String> {
        self.world.hosts[at].isolate(until);
        self.world.hosts[at].leaks_until = until;
        self.take_coordinator();
        self.run_until(until)
    }

    /// The case that loses rows if the release does not rewrite `/sync`.
    fn leaking_fence(&mut self) -> Result<(), String> {
        let (primary @ Some((_, at)), _) = self.roles() else { return Ok(()) };
        let until = self.world.now + self.preset + self.world.rng.between(8_000, 13_000);
        self.stall_both();
        let watch_at =
            if self.world.rng.chance(500) { self.world.rng.between(self.world.now, until) } else { 0 };
        self.delay(primary, |delays| delays.watch_at = watch_at);
        self.leak(at, until)
    }

    /// The primary misses the response to the write that names a new standby, so it can drop that one without another write.
    ///
    /// It keeps its lease until it has caught up. Otherwise Patroni loses rows without any fence.
    fn lost_response(&mut self) -> Result<(), String> {
        let (primary @ Some((_, at)), Some(_)) = self.roles() else { return Ok(()) };
        let deadline = self.world.now + CHANGE;
        for (_, standby_at) in self.standbys() {
            self.world.hosts[standby_at].mesh_at = self.world.now + 3_500;
        }
        self.delay(primary, |delays| delays.loses_response = true);
        let mut before = self.standbys();
        while self.world.now < deadline && self.standbys().iter().all(|it| before.contains(it)) {
            before = self.standbys();
            self.world.tick()?;
        }
        let (now, span) = (self.world.now, self.preset + self.world.rng.between(6_000, 12_000));
        // Either its watch stays behind, or the watch catches up during a cycle that started with the old view.
        let stalls = self.world.rng.chance(500);
        self.delay(primary, |delays| match stalls {
            true => (delays.watch_at, delays.stall) = (now + 2 * TICK, Some((Point::Renewed, span))),
            false => delays.watch_at = now + span,
        });
        self.wait(0, 3_000)?;
        self.leak(at, now + span + 3 * TICK)
    }

    /// Lets the outage last, while the agents of other hosts restart occasionally.
    fn run_until(&mut self, until: u64) -> Result<(), String> {
        while self.world.now < until {
            self.world.tick()?;
            let (now, at) = (self.world.now, self.world.rng.below(self.world.hosts.len() as u64) as usize);
            if self.world.rng.chance(10) && self.world.hosts[at].awake(now) {
                self.world.hosts[at].restart_agent(now);
            }
        }
        Ok(())
    }

    /// Waits until the service is healthy and every fence is lifted. Returns how long that took.
    fn settle(&mut self) -> Result<u64, String> {
        let began = self.world.now;
        self.world.message_faults = PROMPT;
        let mut healthy = 0;
        while healthy < 3 {
            self.world.tick()?;
            healthy = match unfinished(&self.world) {
                None => healthy + 1,
                Some(what) if self.world.now > began + REPAIR => {
                    return Err(format!("after {REPAIR} ms without faults: {what}"));
                }
                Some(_) => 0,
            };
        }
        for member in self.world.places(POSTGRES) {
            self.delay(Some(member), |delays| *delays = Delays::default());
        }
        Ok(self.world.now - began)
    }
}
