//! Seeds in which operators apply settings that a server rejects, under faults, and correct them or roll back.
//!
//! They are a series of their own (`--settings`). No member may get a value that the check rejects, PostgreSQL must not keep a
//! value in etcd with which no server starts, and once nothing is pending, every server runs with the value of the spec.

use muster_core::reconcile::{rollback_of, rollback_refusal};
use muster_core::state::OperationKind;
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::format::STATE_FORMAT;
use muster_core::status::view::{self, Local};
use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use serde_json::json;

use crate::engines::settings::{FATAL, PARAMETER, REJECTED};
use crate::engines::{MARIADB, POSTGRES, REPLICATED};
use crate::operators;
use crate::oracle::unfinished;
use crate::scenario::{Failure, RunStats, end_faults, fault, outcome};
use crate::world::{MessageFaults, World, name};

/// The length of the fault phase, and the deadline for convergence, in milliseconds.
const FAULTS: u64 = 120_000;
const REPAIR: u64 = 400_000;
/// How long the platform must stay converged. `muster apply` waits as long.
const QUIET: u64 = 2_000;
const GOOD: &str = "value_good";

/// One seed.
struct Run {
    world: World,
    seed: u64,
    /// The tag of the image.
    image: u64,
}

/// Runs one seed: of four, two have PostgreSQL, one MariaDB and one Redis. Without `guarded`, the state stays in the format
/// of 0.1, which has no settings check; the invariants must catch that.
///
/// # Errors
/// An invariant was broken, or the service did not recover.
pub fn run(seed: u64, guarded: bool) -> Result<RunStats, Failure> {
    let mut run = Run { world: World::new(seed, 3 + (seed / 4 % 2) as usize, None), seed, image: 0 };
    if guarded {
        run.world.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
    }
    let result = run.play();
    outcome(&run.world, result)
}

impl Run {
    fn service(&self) -> Name {
        name([POSTGRES, MARIADB, POSTGRES, REPLICATED][(self.seed % 4) as usize])
    }

    fn is_postgres(&self) -> bool {
        self.service().as_str() == POSTGRES
    }

    fn play(&mut self) -> Result<u64, String> {
        if self.seed.is_multiple_of(3) {
            self.apply(REJECTED);
            self.world.run(muster_model::time::Millis::seconds(30))?;
        }
        self.apply(GOOD);
        self.settle(GOOD, false)?;
        if self.is_postgres() {
            // Muster reverts the setting without an operator, even if it came with a new image.
            self.image += self.seed / 2 % 2;
            self.apply(FATAL);
            self.settle(GOOD, false)?;
        }
        self.meddle_under_faults()?;
        end_faults(&mut self.world, None);
        self.apply("value_last");
        self.settle("value_last", true)
    }

    fn meddle_under_faults(&mut self) -> Result<(), String> {
        let rng = &mut self.world.rng;
        self.world.message_faults =
            MessageFaults { lost: rng.below(200), duplicated: rng.below(200), delay: rng.between(50, 1_000) };
        let (faults, meddling) = (self.world.rng.between(0, 100), self.world.rng.between(20, 120));
        self.apply(REJECTED);
        let end = self.world.now + FAULTS;
        while self.world.now < end {
            self.world.tick()?;
            if !self.world.now.is_multiple_of(1_000) {
                continue;
            }
            if self.world.rng.chance(faults) {
                fault(&mut self.world, self.seed.is_multiple_of(5), 0);
            }
            if self.world.rng.chance(meddling) {
                self.act_randomly();
            }
            if self.world.rng.chance(50) {
                operators::answer(&mut self.world);
            }
        }
        Ok(())
    }

    fn act_randomly(&mut self) {
        let service = self.service();
        let kind = match self.world.rng.below(10) {
            choice @ 0..=5 => {
                self.image += u64::from(self.world.rng.chance(300));
                let value = [GOOD, GOOD, REJECTED, REJECTED, FATAL, FATAL][choice as usize];
                return self.apply(&format!("{value}_{}", self.world.now));
            }
            6 => {
                let Some((operation, _)) = self.world.state.holder(&service) else { return };
                return self.world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
            }
            7 => OperationKind::Restart { slot: None },
            _ => rollback_of(&self.world.state, &service),
        };
        if rollback_refusal(&self.world.state, &service, &kind).is_none() {
            self.world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }

    fn apply(&mut self, value: &str) {
        let (kind, mode, parameter) = match self.service().as_str() {
            POSTGRES => ("postgres", "ha", PARAMETER),
            MARIADB => ("mariadb", "ha", "init_connect"),
            _ => ("redis", "replicated", "module.option"),
        };
        let on_failure = if self.seed.is_multiple_of(5) { "rollback" } else { "pause" };
        // A short deadline pauses the restart before the failed start is blamed on the settings.
        let deadline = if value == FATAL && self.seed % 8 == 4 { "10s" } else { "30s" };
        let service = json!({
            "kind": kind, "mode": if self.seed.is_multiple_of(7) && !self.is_postgres() { "single" } else { mode },
            "defaults": if kind == "redis" { 2 } else { 1 },
            "image": format!("demo/{kind}:good-{}", self.image), "parameters": { parameter: value },
            "update": { "deadline": deadline, "soak": "1s", "on_failure": on_failure },
            "replace_after": if self.seed % 16 < 8 { "15s" } else { "15m" },
        });
        let spec =
            json!({ "muster": 1, "platform": "demo", "services": { self.service().as_str(): service } });
        self.world.apply_spec(serde_json::from_value::<PlatformSpec>(spec).expect("a literal spec"));
    }

    /// Waits without faults as `muster apply` does, then requires that every server has this value.
    fn settle(&mut self, value: &str, is_helped: bool) -> Result<u64, String> {
        let began = self.world.now;
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.world.tick()?;
            if is_helped && self.world.now.is_multiple_of(5_000) {
                operators::intervene(&mut self.world, began);
            }
            match unfinished(&self.world).or_else(|| self.pending()) {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => {
                    return self.require(value).map(|()| wrong_at - began);
                }
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }

    fn pending(&self) -> Option<String> {
        let local = Local { now: self.world.clock(), ..Local::default() };
        view::service(&self.world.state, &local, &self.service())?.pending
    }

    fn require(&self, value: &str) -> Result<(), String> {
        let members = self.world.state.members_of(&self.service());
        let renderings = members.values().filter_map(|(_, member)| member.rendering.as_ref());
        let mut files = renderings.map(|rendering| &rendering.rendered.files);
        let is_rendered = files.all(|files| files.iter().any(|file| file.content.contains(value)));
        let loaded = self.world.engines.settings.values(members.values().map(|(id, _)| *id));
        match is_rendered && (!self.is_postgres() || loaded.iter().all(|loaded| *loaded == value)) {
            true => Ok(()),
            false => Err(format!("nothing is pending, but not every server has {value}: {loaded:?}")),
        }
    }
}
