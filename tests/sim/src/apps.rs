//! Seeds with a routed app behind gateways: start-first updates, a migration, a scheduled job, and stop and start.
//!
//! They are a series of their own (`--apps`), so the seeds for databases are unaffected. Each has a phase in which only
//! messages, leaders and agents fail and no request may be lost, one with every fault, and the loss of a host during a failed update.

mod checks;

use muster_agent::container::status::ContainerPhase;
use muster_core::reconcile::{maintenance_refusal, request_refusal, rollback_of, woken};
use muster_core::state::command::{CommandKind, Verb};
use muster_core::state::format::STATE_FORMAT;
use muster_core::state::{OperationKind, State};
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::spec::PlatformSpec;
use muster_model::view::Scheduling;
use serde_json::json;

use self::checks::Checks;
use crate::engines::{GATEWAY, POSTGRES};
use crate::operators;
use crate::oracle::unfinished;
use crate::scenario::{Failure, RunStats, end_faults, fault, outcome};
use crate::uses::APP;
use crate::world::{MessageFaults, World, host_id, name};

const MIGRATION: &str = "web-migrate";
const CRON: &str = "web-tidy";
const PORT: u16 = 3000;
/// The lengths of the phases, and the deadline for convergence, in milliseconds.
const UPDATES: u64 = 120_000;
const FAULTS: u64 = 120_000;
const REPAIR: u64 = 400_000;
/// The time for a replacement, or for an update, while a host is down.
const OUTAGE: u64 = 150_000;
/// How long the platform must stay converged, so that no older plan is still in transit.
const QUIET: u64 = 5_000;

/// One seed.
struct Run {
    world: World,
    checks: Checks,
    /// The app depends on PostgreSQL.
    database: bool,
    /// A change of the image alone is a deploy.
    deploys: bool,
    replicas: u32,
    version: u32,
}

/// Runs one seed.
///
/// # Errors
/// An invariant was broken, or the platform did not recover.
pub fn run(seed: u64) -> Result<RunStats, Failure> {
    let world = World::new(seed, 3 + (seed % 2) as usize, None);
    let (database, replicas) = (seed % 4 >= 2, 1 + (seed % 3) as u32);
    let mut run =
        Run { world, checks: Checks::default(), deploys: seed % 5 < 2, database, replicas, version: 0 };
    let result = run.play();
    outcome(&run.world, result)
}

impl Run {
    fn play(&mut self) -> Result<u64, String> {
        self.world.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
        self.repair()?;

        self.degrade_network();
        // An overtaken report would say that a ready member has not started, which a session cannot do.
        self.world.orders_reports = true;
        self.checks.least_backends = Some(self.replicas as usize);
        self.during(UPDATES, |run| {
            run.control_fault();
            if run.world.rng.chance(60) {
                run.change_revision();
            }
        })?;
        self.repair()?;
        self.checks.least_backends = None;
        self.world.orders_reports = false;

        self.degrade_network();
        self.during(FAULTS, |run| {
            if run.world.rng.chance(150) {
                fault(&mut run.world, false, 0);
            }
            if run.world.rng.chance(100) {
                run.act_randomly();
            }
        })?;
        let repaired = self.repair()?;

        self.lose_host_during_failed_update()?;
        Ok(repaired.max(self.repair()?))
    }

    /// Without an operator, all replicas must serve the last good image again. Then a good update must finish without the host.
    fn lose_host_during_failed_update(&mut self) -> Result<(), String> {
        let good = self.image("good");
        let quality = if self.world.rng.chance(700) { "bad" } else { "broken" };
        self.apply(quality);
        let delay = self.world.rng.between(1_000, 45_000);
        self.during(delay, |_| ())?;
        let members =
            self.world.state.members.values().filter(|row| row.is_of(&name(APP)) && row.is_planned());
        let hosts: Vec<usize> =
            members.filter_map(|row| self.world.hosts.iter().position(|host| host.id == row.host)).collect();
        let at = *self.world.rng.pick(&hosts).ok_or("the app has no member")?;
        self.world.hosts[at].power_cut(self.world.now + 3 * OUTAGE);
        self.await_serving(&good)?;
        let before = self.world.state.clone();
        self.apply("good");
        self.wake(&before);
        self.await_serving(&self.image("good"))
    }

    fn await_serving(&mut self, image: &str) -> Result<(), String> {
        let (end, replicas) = (self.world.now + OUTAGE, self.replicas as usize);
        while self.world.now < end {
            self.tick()?;
            if checks::serving(&self.world, image) >= replicas
                && checks::routing_error(&self.world, replicas).is_none()
            {
                return Ok(());
            }
        }
        Err(format!("with one host down, {replicas} members do not serve {image} after {OUTAGE} ms"))
    }

    fn image(&self, quality: &str) -> String {
        format!("demo/web:{quality}-{}", self.version)
    }

    fn degrade_network(&mut self) {
        let rng = &mut self.world.rng;
        self.world.message_faults =
            MessageFaults { lost: rng.below(200), duplicated: rng.below(200), delay: rng.between(50, 1_000) };
    }

    /// Lets time pass, with `act` once a second.
    fn during(&mut self, span: u64, act: impl Fn(&mut Self)) -> Result<(), String> {
        let end = self.world.now + span;
        while self.world.now < end {
            self.tick()?;
            if self.world.now.is_multiple_of(1_000) {
                act(self);
            }
        }
        Ok(())
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.tick()?;
        self.end_jobs();
        self.checks.check(&self.world)
    }

    /// A migration takes a few seconds, and fails with a broken image. Some scheduled runs outlast their interval.
    fn end_jobs(&mut self) {
        let now = self.world.now;
        for container in self.world.hosts.iter_mut().flat_map(|host| host.containers.values_mut()) {
            let rendered = &container.created_from.rendered;
            let is_slow = container.seen.slot.service.as_str() == CRON && container.seen.member.0 % 3 == 0;
            let ends_at = container.serves_at.saturating_add(if is_slow { 65_000 } else { 0 });
            if rendered.options.run_once && container.seen.running() && now >= ends_at {
                let fails = rendered.image.contains("broken");
                container.seen.state = ContainerPhase::Stopped { code: i64::from(fails) };
                if !fails && container.seen.slot.service.as_str() == MIGRATION {
                    self.checks.migrated.insert(rendered.image.clone());
                }
            }
        }
    }

    /// A fault that no running container notices.
    fn control_fault(&mut self) {
        let (now, at) = (self.world.now, self.world.rng.below(self.world.hosts.len() as u64) as usize);
        match self.world.rng.below(30) {
            0 => self.world.lose_leader(now + 3_000),
            1 => self.world.hosts[at].restart_agent(now),
            2 => self.world.hosts[at].hears_at = now + 12_000,
            _ => {}
        }
    }

    /// A good image, one that never serves, one whose migration fails, a rollback, or an answer to the operation.
    fn change_revision(&mut self) {
        match self.world.rng.below(7) {
            0..=2 => self.apply("good"),
            3 => self.apply("bad"),
            4 => self.apply("broken"),
            5 => self.request(rollback_of(&self.world.state, &name(APP))),
            _ => {
                let Some((operation, row)) = self.world.state.holder(&name(APP)) else { return };
                let verb = if row.needs_operator.is_some() { Verb::Continue } else { Verb::Cancel };
                self.world.enter(CommandKind::SteerOperation { operation, verb });
            }
        }
    }

    fn act_randomly(&mut self) {
        match self.world.rng.below(10) {
            0 => self.request(OperationKind::Stop),
            1 => self.request(OperationKind::Start),
            2 => self.request(OperationKind::Restart { slot: None }),
            3 => self.world.enter(CommandKind::RunJob { service: name(CRON) }),
            4 => {
                self.replicas = self.world.rng.between(1, 3) as u32;
                self.apply("good");
            }
            5 => {
                let host = host_id(self.world.rng.between(1, self.world.hosts.len() as u64) as usize);
                let refusal = maintenance_refusal(&self.world.state, &host, false, &[], self.world.clock());
                let scheduling = if refusal.is_none() { Scheduling::Maintenance } else { Scheduling::Open };
                self.world.enter(CommandKind::SetScheduling { host, scheduling, outage: false });
            }
            _ => self.change_revision(),
        }
    }

    fn request(&mut self, kind: OperationKind) {
        let service = name(APP);
        if request_refusal(&self.world.state, &service, &kind).is_none() {
            self.world.enter(CommandKind::StartOperation { service, kind, seen: None });
        }
    }

    fn apply(&mut self, quality: &str) {
        self.version += 1;
        let (image, present) = (self.image(quality), self.world.state.services.get(APP));
        if !present.is_some_and(|app| self.deploys && app.spec.settings["replicas"] == self.replicas) {
            return self.world.apply_spec(self.spec(&image));
        }
        let content = Content::Local { fingerprint: image.clone(), architecture: "amd64".to_owned() };
        let before = self.world.state.clone();
        self.world.enter(CommandKind::Deploy {
            pins: [(name(APP), Pin { image, content })].into(),
            commits: Default::default(),
            began: None,
        });
        self.wake(&before);
    }

    fn wake(&mut self, before: &State) {
        for command in woken(before, &self.world.state, self.world.clock()) {
            self.world.enter(command.what);
        }
    }

    fn spec(&self, image: &str) -> PlatformSpec {
        let on_failure = if self.world.hosts.len() == 3 { "pause" } else { "rollback" };
        let strategy = if self.deploys && self.version.is_multiple_of(2) { "blue-green" } else { "rolling" };
        let mut services = json!({
            GATEWAY: { "kind": "gateway", "replicas": 2 },
            APP: {
                "kind": "app", "build": ".", "image": image, "replicas": self.replicas,
                "update": { "deadline": "20s", "soak": "1s", "drain": "2s", "on_failure": on_failure, "strategy": strategy },
                "routes": [{ "host": "shop.example.com", "port": PORT }],
                "jobs": {
                    "migrate": { "command": ["migrate"], "run": "before-rollout", "timeout": "30s" },
                    "tidy": { "command": ["tidy"], "schedule": "* * * * *", "timeout": "100s" },
                },
            },
        });
        if self.database {
            services[POSTGRES] = json!({ "kind": "postgres" });
            services[APP]["depends_on"] = json!([POSTGRES]);
        }
        serde_json::from_value(json!({ "muster": 1, "platform": "demo", "services": services }))
            .expect("a literal spec")
    }

    /// Ends all faults, applies a good image, and returns the time until convergence.
    fn repair(&mut self) -> Result<u64, String> {
        let began = self.world.now;
        end_faults(&mut self.world, None);
        self.apply("good");
        let (mut missing, mut wrong_at) = (String::new(), began);
        while self.world.now < began + REPAIR {
            self.tick()?;
            if self.world.now.is_multiple_of(5_000) {
                operators::intervene(&mut self.world, began);
                self.cancel_replacement();
                if self.world.state.services[APP].stopped {
                    self.request(OperationKind::Start);
                }
            }
            match unfinished(&self.world).or_else(|| self.outdated()) {
                Some(what) => (missing, wrong_at) = (what, self.world.now),
                None if self.world.now - wrong_at >= QUIET => return Ok(wrong_at - began),
                None => {}
            }
        }
        Err(format!("after {REPAIR} ms without faults: {missing}"))
    }

    /// A replacement with an image that never serves holds up the update to a good one until an operator cancels it.
    fn cancel_replacement(&mut self) {
        let holder = self.world.state.holder(&name(APP));
        if let Some((operation, _)) =
            holder.filter(|(_, row)| matches!(row.kind, OperationKind::Replace { .. }))
        {
            self.world.enter(CommandKind::SteerOperation { operation, verb: Verb::Cancel });
        }
    }

    fn outdated(&self) -> Option<String> {
        let service = &self.world.state.services[APP];
        let members = self.world.state.members_of(&name(APP));
        let is_old = |revision| revision != service.revision;
        let old =
            members.values().any(|(_, row)| row.rendering.as_ref().is_none_or(|it| is_old(it.revision)));
        old.then(|| format!("{APP} is not at its newest revision"))
            .or_else(|| checks::routing_error(&self.world, self.replicas as usize))
    }
}
