//! Seeds in which operators grow Redis or MariaDB from `mode: single` under faults, change their minds, and roll back.
//!
//! They are a series of their own (`--growth`), so the other seeds are unaffected. The engines' models check that no
//! acknowledged write is lost, that no empty member leads, and that no second database is made.

use std::sync::Arc;

use muster_core::reconcile::{rollback_of, rollback_refusal};
use muster_core::review::dry_run;
use muster_core::state::OperationKind;
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::format::STATE_FORMAT;
use muster_model::spec::PlatformSpec;
use serde_json::json;

use crate::engines::{MARIADB, REPLICATED};
use crate::operators;
use crate::oracle::unfinished;
use crate::scenario::{Failure, RunStats, end_faults, fault, outcome};
use crate::world::{MessageFaults, World, name};

/// The length of the fault phase, and the deadline for convergence, in milliseconds.
const FAULTS: u64 = 120_000;
const REPAIR: u64 = 400_000;
/// How long the platform must stay converged.
const QUIET: u64 = 5_000;
const LAST_IMAGE: &str = "good-last";

/// One seed.
struct Run {
    world: World,
    seed: u64,
    /// Specs and rollbacks are accepted only if the coordinators would accept them.
    guarded: bool,
    image: String,
}

/// Runs one seed: Redis if it is even, MariaDB otherwise. Without `guarded`, operators may go back to `mode: single` at any
/// time, which the invariants must catch.
///
/// # Errors
/// An invariant was broken, or the service did not finish its growth.
pub fn run(seed: u64, guarded: bool) -> Result<RunStats, Failure> {
    let world = World::new(seed, 3 + (seed / 2 % 2) as usize, None);
    let mut run = Run { world, seed, guarded, image: "good-0".to_owned() };
    let result = run.play();
    outcome(&run.world, result)
}

impl Run {
    const fn service(&self) -> &'static str {
        if self.seed.is_multiple_of(2) { REPLICATED } else { MARIADB }
    }

    fn play(&mut self) -> Result<u64, String> {
        self.world.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
        self.world.apply_spec(self.spec(false));
        self.settle(false)?;
        let rng = &mut self.world.rng;
        self.world.message_faults =
            MessageFaults { lost: rng.below(200), duplicated: rng.below(200), delay: rng.between(50, 1_000) };
        let (faults, meddling) = (self.world.rng.between(30, 200), self.world.rng.between(0, 100));
        self.apply(true);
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
            if self.world.rng.chance(100) {
                operators::answer(&mut self.world);
            }
        }
        end_faults(&mut self.world, None);
        LAST_IMAGE.clone_into(&mut self.image);
        self.settle(true)
    }

    fn act_randomly(&mut self) {
        let service = name(self.service());
        let kind = match self.world.rng.below(12) {
            0..=2 => return self.apply(true),
            3 | 4 => return self.apply(false),
            choice @ (5 | 6) => {
                self.image = format!("{}-{}", if choice == 5 { "good" } else { "bad" }, self.world.now);
                return self.apply(true);
            }
            7 => {
                let Some((operation, _)) = self.world.state.holder(&service) else { return };
                return self.world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
            }
            8 => OperationKind::Restart { slot: None },
            9 => OperationKind::Switchover { to: None },
            _ => rollback_of(&self.world.state, &service),
        };
        if !self.guarded || rollback_refusal(&self.world.state, &service, &kind).is_none() {
            self.world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }

    /// Applies a spec as `muster apply` does: only if its plan has no refusals.
    fn apply(&mut self, grown: bool) {
        let (spec, state) = (Arc::new(self.spec(grown)), &self.world.state);
        if state.spec() == Some(&spec) {
            return;
        }
        let refusals = dry_run::plan(state, &spec, &Default::default(), self.world.clock(), &[]).refusals;
        if refusals.is_empty() || !self.guarded && !grown {
            self.world.apply_spec((*spec).clone());
        }
    }

    fn spec(&self, grown: bool) -> PlatformSpec {
        let (kind, mode) =
            if self.service() == MARIADB { ("mariadb", "ha") } else { ("redis", "replicated") };
        let on_failure = if self.seed.is_multiple_of(3) { "rollback" } else { "pause" };
        let mut service = json!({
            "kind": kind, "mode": if grown { mode } else { "single" }, "image": format!("muster/{kind}:{}", self.image),
            "update": { "deadline": "20s", "soak": "1s", "on_failure": on_failure },
            "replace_after": if self.seed % 8 < 4 { "15s" } else { "15m" },
        });
        match (grown, kind) {
            (true, "redis") => {
                service["replicas"] = json!(1 + self.seed / 8 % 2);
                service["min_replicas"] = json!(u32::from(self.seed.is_multiple_of(7)));
            }
            (true, _) if self.seed.is_multiple_of(7) => service["members"] = json!(2),
            _ => {}
        }
        serde_json::from_value(
            json!({ "muster": 1, "platform": "demo", "services": { self.service(): service } }),
        )
        .expect("a literal spec")
    }

    /// Waits without faults until the service matches its spec. Returns how long that took.
    fn settle(&mut self, grown: bool) -> Result<u64, String> {
        let began = self.world.now;
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.world.tick()?;
            if grown && self.world.now.is_multiple_of(5_000) {
                self.pursue_growth();
                operators::intervene(&mut self.world, began);
            }
            let is_applied = self.world.state.spec().is_some_and(|spec| *spec == self.spec(grown).into());
            match unfinished(&self.world).or_else(|| (!is_applied).then(|| "the spec is refused".to_owned()))
            {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => return Ok(wrong_at - began),
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }

    /// As the plan advises: a single member with a broken image is repaired in `mode: single` first.
    fn pursue_growth(&mut self) {
        let members = self.world.state.members_of(&name(self.service()));
        let renderings: Vec<_> =
            members.values().filter_map(|(_, member)| member.rendering.as_ref()).collect();
        let is_broken = matches!(renderings[..], [only] if only.rendered.image.contains("bad"));
        self.apply(!is_broken);
    }
}
