//! Seeds with faults for which waiting loses nothing (`--shared`), beside PostgreSQL, Redis and an app with a standby.
//!
//! A fault that all hosts share, whose start and end are staggered, must take no host out and move nothing. A takeover
//! from a host that can be reached, or that returns in time, must lose no write.

use muster_core::facts::holds::FAILOVERS_MAX;
use muster_core::state::command::CommandKind;
use muster_model::plan::OUTAGE_WAIT;
use muster_model::view::Scheduling;
use serde_json::json;

use super::Run;
use crate::engines::{POSTGRES, REPLICATED};
use crate::host::FakeHost;
use crate::scenario::{Failure, RunStats, outcome};
use crate::uses::APP;
use crate::world::{TICK, name};

const ROUNDS: u32 = 3;
const NEVER: u64 = u64::MAX / 2;
/// The time within which a standby is placed after a disk has stalled, in milliseconds.
const STALL_TARGET: u64 = 22_000;

/// Runs one seed.
///
/// # Errors
/// A repair cost more than waiting, or did not happen.
pub fn run(seed: u64) -> Result<RunStats, Failure> {
    let standby = json!({ "every": "30s", "failover": "automatic", "max_loss": "10m" });
    let services = json!({
        APP: { "kind": "app", "image": "demo/wiki:1", "volumes": ["data:/data"], "standby": standby },
        POSTGRES: { "kind": "postgres", "image": "muster/postgres:good", "defaults": 2, "synchronous": true },
        REPLICATED: {
            "kind": "redis", "mode": "replicated", "image": "muster/redis:good", "defaults": 2, "replicas": 2,
            "min_replicas": 1, "failover": "automatic",
        },
    });
    let mut run = Run::new(seed, 3, true, &services);
    run.max_loss = NEVER;
    run.world.engines.skip_etcd_spills();
    let result = run.play_shared();
    outcome(&run.world, result)
}

impl Run {
    fn play_shared(&mut self) -> Result<u64, String> {
        let mut slowest = self.repair()?;
        for _ in 0..ROUNDS {
            let (at, lost) = (self.place().ok_or("the app has no member")?, self.lost);
            let (round, may_lose) = match self.world.rng.below(12) {
                0 | 1 => (self.shared_stall(), false),
                2 | 3 => (self.shared_loss(), false),
                4 => (self.shared_partition(), false),
                5 | 6 => (self.late_return(), false),
                7 => (self.lossy_host(at), false),
                8 => (self.early_return(at), false),
                9 => (self.no_return(at), true),
                10 => (self.loss_during_first_pass(at), true),
                _ => (self.stall_that_follows(), true),
            };
            round?;
            slowest = slowest.max(self.repair()?);
            if self.lost > lost && !may_lose {
                return Err(format!(
                    "{} writes were lost, and waiting would have lost none",
                    self.lost - lost
                ));
            }
            // Each round starts without the limit on repeated failovers.
            self.world.enter(CommandKind::ReleaseBrake);
        }
        Ok(slowest)
    }

    fn wait(&mut self, span: u64) -> Result<(), String> {
        (0..span / TICK).try_for_each(|_| self.tick())
    }

    fn failovers(&self, service: &str) -> u64 {
        self.world.state.services.get(&name(service)).map_or(0, |row| row.primaries.failovers)
    }

    /// Begins a fault on each host within `spread.0`, and ends it after `span` and within `spread.1`. Meanwhile agents restart
    /// and leaders change.
    fn share(
        &mut self,
        what: &str,
        span: u64,
        spread: (u64, u64),
        inject: impl Fn(&mut FakeHost, u64, u64),
    ) -> Result<(), String> {
        let (now, rng) = (self.world.now, &mut self.world.rng);
        let mut times: Vec<_> =
            (0..3).map(|at| (at, now + rng.below(spread.0), now + span + rng.below(spread.1))).collect();
        let (app, restless) = (self.serving, self.world.rng.chance(500));
        while self.world.now < now + span + spread.1 + 30_000 {
            let world = &mut self.world;
            for (at, _, until) in times.extract_if(.., |(_, from, _)| *from <= world.now) {
                inject(&mut world.hosts[at], world.now, until);
            }
            if restless && world.rng.chance(15) {
                let at = world.rng.below(3) as usize;
                world.hosts[at].restart_agent(world.now);
            }
            if restless && world.rng.chance(10) {
                world.lose_leader(world.now + 1_000);
                let at = world.rng.below(3) as usize;
                world.hosts[at].heard_at = world.now + world.rng.between(1_000, 4_000);
            }
            self.tick()?;
            if let Some(host) = self.world.state.hosts.values().find(|host| host.impaired.is_some()) {
                return Err(format!("host {} was taken out for {what}", host.name));
            }
        }
        if self.serving == app { Ok(()) } else { Err(format!("the app moved for {what}")) }
    }

    fn shared_stall(&mut self) -> Result<(), String> {
        let (span, before) = (self.world.rng.between(9_000, 14_000), self.failovers(POSTGRES));
        self.share("a shared disk stall", span, (3_000, 4_000), |host, now, until| {
            host.disk_stall = now..until;
        })?;
        if self.failovers(POSTGRES) == before {
            Ok(())
        } else {
            Err("a shared stall moved the primary".to_owned())
        }
    }

    fn shared_loss(&mut self) -> Result<(), String> {
        let (span, permille) = (self.world.rng.between(30_000, 100_000), self.world.rng.between(150, 500));
        self.share("shared packet loss", span, (8_000, 10_000), |host, _, until| {
            host.lossy = (until, permille);
        })
    }

    fn shared_partition(&mut self) -> Result<(), String> {
        let span = self.world.rng.between(8_000, 12_000);
        self.share("a shared outage of the mesh", span, (2_000, 4_000), |host, _, until| host.mesh_at = until)
    }

    /// All hosts lose power or their network, and one of them returns `late` milliseconds after the others.
    fn outage(&mut self, last: usize, late: u64, cuts_power: bool) -> Result<(), String> {
        let (now, span) = (self.world.now, self.world.rng.between(6_000, 14_000));
        for (at, host) in self.world.hosts.iter_mut().enumerate() {
            let until = now + span + if at == last { late } else { self.world.rng.below(2_000) };
            if cuts_power { host.power_cut(until) } else { host.isolate(until) }
        }
        self.world.lose_leader(now + span + 2_000);
        self.wait(span)
    }

    fn late_return(&mut self) -> Result<(), String> {
        let rng = &mut self.world.rng;
        let (last, late, cuts_power) = (rng.below(3) as usize, rng.between(3_000, 120_000), rng.chance(700));
        let before = (self.serving, self.failovers(REPLICATED));
        self.outage(last, late, cuts_power)?;
        self.wait(late)?;
        match (self.serving, self.failovers(REPLICATED)) == before {
            true => Ok(()),
            false => {
                Err(format!("a failover did not wait for a host that returned {late} ms after the others"))
            }
        }
    }

    /// The wait ends on time, or at the operator's command.
    fn no_return(&mut self, at: usize) -> Result<(), String> {
        let before = self.serving;
        self.outage(at, NEVER, true)?;
        let is_released = self.world.rng.chance(700);
        self.wait(if is_released { 30_000 } else { OUTAGE_WAIT.0 })?;
        if self.serving != before {
            return Err("the standby took over before the end of the wait".to_owned());
        }
        if is_released {
            self.world.enter(CommandKind::ReleaseBrake);
        }
        self.await_successor("the end of the wait")
    }

    fn lossy_host(&mut self, at: usize) -> Result<(), String> {
        self.world.hosts[at].lossy = (NEVER, 500);
        self.wait(15_000)?;
        self.await_successor("lasting packet loss")
    }

    /// The host returns while its standby cannot start yet.
    fn early_return(&mut self, at: usize) -> Result<(), String> {
        let (original, cuts_power) = (self.world.places(APP), self.world.rng.chance(500));
        if cuts_power {
            self.world.hosts[at].power_cut(NEVER);
        } else {
            self.world.hosts[at].isolate(NEVER);
        }
        let end = self.world.now + super::OUTAGE;
        let standby = loop {
            self.tick()?;
            match self.world.places(APP).into_iter().find(|place| !original.contains(place)) {
                Some((_, standby)) => break standby,
                None if self.world.now > end => return Err("no standby was placed".to_owned()),
                None => {}
            }
        };
        self.world.hosts[standby].engine_at = self.world.now + 8_000;
        let (back, host) = (self.world.now + self.world.rng.below(3_000), &mut self.world.hosts[at]);
        (host.power_at, host.engine_at) = (host.power_at.min(back), host.engine_at.min(back));
        host.isolate(back);
        self.wait(10_000)
    }

    /// The standby's host is drained, and the app's host is lost before the next copy is complete.
    fn loss_during_first_pass(&mut self, at: usize) -> Result<(), String> {
        let target =
            |run: &Self| run.world.state.members.of(&name(APP)).find_map(|(_, row)| row.copy.clone());
        let host = target(self).ok_or("the app has no standby")?.host;
        self.world.enter(CommandKind::SetScheduling {
            host: host.clone(),
            scheduling: Scheduling::Draining,
            outage: false,
        });
        let end = self.world.now + super::OUTAGE;
        while target(self).is_some_and(|copy| copy.host == host) && self.world.now < end {
            self.tick()?;
        }
        self.world.hosts[at].power_cut(NEVER);
        self.await_successor("a loss during the first pass to a new host")
    }

    /// Whichever host has the app stalls, until the app stays there.
    fn stall_that_follows(&mut self) -> Result<(), String> {
        for earlier in 0..=FAILOVERS_MAX {
            let at = self.place().ok_or("the app has no member")?;
            self.world.hosts[at].disk_stall = self.world.now..NEVER;
            self.wait(STALL_TARGET)?;
            if (self.place() != Some(at)) != (earlier < FAILOVERS_MAX) {
                return Err(format!("the wrong reaction to a stalled disk after {earlier} failovers"));
            }
            self.repair()?;
        }
        Ok(())
    }
}
