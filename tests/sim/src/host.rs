//! A fake host: power, links, an engine with containers, volumes, and the real agent's pure parts deciding what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;

use muster_agent::container::status::{ContainerPhase, ContainerStatus, container_name};
use muster_agent::decide::diff::{Gates, Step, StepKind};
use muster_agent::decide::host::{Host as Agent, Outcome};
use muster_agent::state::persistent::PersistentState;
use muster_model::ids::{BootId, HostId, MemberId};
use muster_model::plan::{HostPlan, MemberPlan};
use muster_model::time::Timestamp;

use crate::engines::{Engines, Replies};
use crate::rate::Rate;
use crate::rng::Rng;
use crate::world::stamp;

/// A container as it really is.
#[derive(Debug, Clone)]
pub struct Container {
    /// As the engine shows it.
    pub seen: ContainerStatus,
    /// The plan that it was made of.
    pub made_of: MemberPlan,
    /// Its program serves from this time on, if it runs and nothing else is wrong.
    pub serves_at: u64,
}

/// A data directory as it really is.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    /// Something was initialised or copied into it.
    pub data: bool,
    /// Position of a database.
    pub position: u64,
}

/// A fake host.
#[derive(Debug)]
pub struct FakeHost {
    /// Its identity.
    pub id: HostId,
    /// Its number, from 1.
    pub number: usize,
    /// What its clock showed at the beginning.
    pub clock: Timestamp,
    /// How fast that clock runs.
    pub rate: Rate,
    /// It has power, from this time on.
    pub power_at: u64,
    /// How often it lost power.
    pub cuts: u32,
    /// How often it was started.
    pub boots: u32,
    /// The agent.
    pub agent: Agent,
    /// Its directory as its last run but one left it.
    pub backup: Option<PersistentState>,
    /// Containers by member.
    pub containers: BTreeMap<MemberId, Container>,
    /// Volumes by member.
    pub volumes: BTreeMap<MemberId, Volume>,
    /// The volumes that were put aside; absent = they are not modelled, and disappear.
    pub quarantine: Option<crate::restores::Quarantine>,
    /// Its part in volume copies; absent = its agent lacks that feature.
    pub copies: Option<crate::volumes::Copies>,
    /// Steps under way, with the time at which they end.
    pub steps: Vec<(u64, Step)>,
    /// The engine answers from this time on.
    pub engine_at: u64,
    /// Since when the engine answers or not, for its reports.
    pub engine_since: (bool, u64),
    /// What it says reaches the coordinators from this time on.
    pub heard_at: u64,
    /// What the coordinators say reaches it from this time on.
    pub hears_at: u64,
    /// Other hosts reach its members from this time on.
    pub mesh_at: u64,
    /// The number of a host that it reaches even before `mesh_at`.
    pub mesh_peer: Option<usize>,
    /// Until this time etcd's traffic passes any partition and fence.
    pub leaks_until: u64,
    /// Until this time none of its processes runs. Only the model of PostgreSQL supports this.
    pub paused_until: u64,
    /// While its disk is stalled, its agent stores no plan and takes no step. Only the model of PostgreSQL stalls too.
    pub disk_stall: Range<u64>,
    /// Until this time, so many of 1,000 pings from and to it are lost.
    pub lossy: (u64, u64),
    /// Absent until the present run of its agent has pinged.
    pub pings: Option<crate::echoes::Pings>,
    /// The addresses that the leader's last acknowledgement fenced.
    pub fenced: Vec<Ipv4Addr>,
    /// Its agent has the fencing feature.
    pub fencing: bool,
    /// The time of the first unanswered echo request to each silent peer.
    pub unanswered: BTreeMap<HostId, u64>,
    /// An operator who said that it is off keeps it so until then.
    pub kept_off: u64,
    /// It left the platform for good.
    pub removed: bool,
    /// Members whose volume was destroyed: they never run again.
    pub ruined: BTreeSet<MemberId>,
}

impl FakeHost {
    /// A host without anything.
    #[must_use]
    pub fn new(number: usize, id: HostId) -> Self {
        Self {
            id,
            number,
            clock: stamp(0),
            rate: Rate::RIGHT,
            power_at: 0,
            cuts: 0,
            boots: 1,
            agent: Agent::default(),
            backup: None,
            containers: BTreeMap::new(),
            volumes: BTreeMap::new(),
            quarantine: None,
            copies: None,
            steps: Vec::new(),
            engine_at: 0,
            engine_since: (true, 0),
            heard_at: 0,
            hears_at: 0,
            mesh_at: 0,
            mesh_peer: None,
            leaks_until: 0,
            paused_until: 0,
            disk_stall: 0..0,
            lossy: (0, 0),
            pings: None,
            fenced: Vec::new(),
            fencing: false,
            unanswered: BTreeMap::new(),
            kept_off: 0,
            removed: false,
            ruined: BTreeSet::new(),
        }
    }

    /// What its clock shows.
    #[must_use]
    pub const fn stamp(&self, now: u64) -> Timestamp {
        self.clock.after(self.rate.counted(now))
    }

    /// It has power.
    #[must_use]
    pub const fn on(&self, now: u64) -> bool {
        self.power_at <= now
    }

    /// It has power and is not paused.
    #[must_use]
    pub const fn awake(&self, now: u64) -> bool {
        self.on(now) && self.paused_until <= now
    }

    /// Partitions it from the coordinators and from all other hosts.
    pub const fn isolate(&mut self, until: u64) {
        (self.mesh_at, self.heard_at, self.hears_at) = (until, until, until);
    }

    /// Whether its agent fences off a container of this service on the other host.
    #[must_use]
    pub fn refuses(&self, other: &Self, service: &str) -> bool {
        self.agent.plan().into_iter().flat_map(|plan| &plan.network.shut_out).chain(&self.fenced).any(
            |refused| {
                let mut there =
                    other.containers.values().filter(|it| it.seen.slot.service.as_str() == service);
                there.any(|it| it.seen.addresses.values().any(|address| address == refused))
            },
        )
    }

    /// Its engine answers.
    #[must_use]
    pub const fn engine(&self, now: u64) -> bool {
        self.on(now) && self.engine_at <= now
    }

    /// The agent's run.
    #[must_use]
    pub fn boot(&self) -> BootId {
        BootId(format!("boot-{}", self.boots))
    }

    /// Loses power until `until`: containers stop, the agent forgets all but its ledger.
    pub fn power_cut(&mut self, until: u64) {
        if self.removed {
            return;
        }
        let until = until.max(self.kept_off);
        self.power_at = until;
        self.cuts += 1;
        for container in self.containers.values_mut() {
            if container.seen.running() {
                container.seen.state = ContainerPhase::Stopped { code: 137 };
            }
        }
        self.engine_at = until;
        self.restart_agent(until);
    }

    /// Another run of the agent.
    pub fn restart_agent(&mut self, now: u64) {
        self.boots += 1;
        self.steps.clear();
        self.unanswered.clear();
        self.pings = None;
        self.fenced.clear();
        let mut ledger = std::mem::take(&mut self.agent.ledger);
        self.backup = Some(ledger.clone());
        ledger.resume(self.stamp(now));
        self.agent = Agent { ledger, ..Agent::default() };
    }

    /// The same on a directory that somebody put back from a backup.
    pub fn restore_agent(&mut self, now: u64) {
        if let Some(older) = self.backup.take() {
            self.agent.ledger = older;
        }
        self.restart_agent(now);
    }

    /// The agent takes a plan.
    pub fn take_plan(&mut self, mut plan: HostPlan) {
        if let Some(present) = self.agent.ledger.plan.as_mut().filter(|p| p.generation < plan.generation) {
            keep_hashes(std::sync::Arc::make_mut(present), &mut plan);
        }
        let id = self.id.clone();
        let platform = plan.platform.clone();
        // A refusal is the ledger's business: that is what is under test.
        let _ = self.agent.ledger.accept(plan, &id, &platform);
    }

    /// The engine's complete list.
    #[must_use]
    pub fn list(&self) -> Vec<ContainerStatus> {
        self.containers.values().map(|container| container.seen.clone()).collect()
    }

    /// What must be there before a start.
    #[must_use]
    pub fn gates(&self) -> Gates {
        let mut gates = Gates::default();
        let Some(plan) = self.agent.plan() else { return gates };
        for member in &plan.members {
            gates.images.insert(member.rendered.image.clone());
            self.gate_inheritance(member, &mut gates);
            let known = self.agent.ledger.volumes.get(&member.member);
            let had_data = member.has_data || known.is_some_and(|known| !known.with_data.is_empty());
            let has = self.volumes.get(&member.member).is_some_and(|volume| volume.data);
            if has || member.rendered.volumes.is_empty() {
                continue;
            }
            gates.volumes_empty.insert(member.member);
            if had_data {
                gates.volumes_lost.insert(member.member, "an empty directory".to_owned());
            }
        }
        gates
    }

    /// One round of the agent: steps that have ended, then new ones.
    pub fn round(&mut self, now: u64, rng: &mut Rng, engines: &mut Engines, replies: &Replies) {
        if !self.engine(now) {
            self.record_data();
            return;
        }
        let clock = self.stamp(now);
        let due: Vec<Step> =
            self.steps.iter().filter(|(at, _)| *at <= now).map(|(_, step)| step.clone()).collect();
        self.steps.retain(|(at, _)| *at > now);
        for step in due {
            let outcome = match (replies.refused.get(&step.member), replies.released.get(&step.member)) {
                (Some(guard), _) => Outcome::Guarded(guard.clone()),
                (None, Some(done)) => Outcome::Released(*done),
                (None, None) => self.carry_out(&step, now, rng, engines),
            };
            self.agent.finish(clock, &step, outcome);
        }
        self.record_data();
        self.tend_quarantine();
        let list = self.list();
        self.agent.observe(clock, &list);
        for step in self.agent.steps(clock, &list, &self.gates()) {
            if matches!(step.kind, StepKind::Wait { .. }) {
                continue;
            }
            self.agent.begin(&step);
            self.steps.push((now + rng.between(100, 900), step));
        }
    }

    /// As `Shared::record_data`: the agent reads the volumes itself, whether or not Docker responds.
    fn record_data(&mut self) {
        let with_data: Vec<MemberId> =
            self.volumes.iter().filter(|(_, volume)| volume.data).map(|(id, _)| *id).collect();
        for member in with_data {
            let names = self.agent.ledger.volumes.get(&member).map(|known| known.made.clone());
            self.agent.data_seen(member, names.unwrap_or_default());
        }
    }

    fn carry_out(&mut self, step: &Step, now: u64, rng: &mut Rng, engines: &mut Engines) -> Outcome {
        let (member, clock) = (step.member, self.stamp(now));
        match &step.kind {
            StepKind::Create { first } => match self.agent.member(member) {
                Some(plan) => {
                    self.volumes.entry(member).or_default();
                    self.containers.insert(member, container(plan, *first));
                }
                None => return Outcome::Unknown,
            },
            StepKind::Start => {
                if let Some(container) = self.containers.get_mut(&member) {
                    container.seen.state = ContainerPhase::Running { since: clock };
                    container.serves_at = now + rng.between(1_000, 4_000);
                }
            }
            StepKind::Stop { .. } => {
                if let Some(container) = self.containers.get_mut(&member) {
                    container.seen.state = ContainerPhase::Stopped { code: 0 };
                    engines.stop(container, now);
                }
            }
            StepKind::Remove => {
                self.containers.remove(&member);
            }
            StepKind::Attach { network, address } => {
                if let Some(container) = self.containers.get_mut(&member) {
                    container.seen.addresses.insert(network.clone(), *address);
                }
            }
            StepKind::Release { anyway } => return Outcome::Released(engines.release(member, *anyway)),
            StepKind::Quarantine => self.put_aside(member),
            StepKind::Reload { .. } | StepKind::Wait { .. } => {}
        }
        Outcome::Done
    }
}

/// A member that is rendered as before has the hash of before. A plan comes with almost every step of an operation, and mostly with the
/// same members.
fn keep_hashes(present: &mut HostPlan, next: &mut HostPlan) {
    for member in &mut next.members {
        let same = |old: &&mut MemberPlan| old.member == member.member && old.rendered == member.rendered;
        if let Some(old) = present.members.iter_mut().find(same) {
            member.hash = std::mem::take(&mut old.hash);
        }
    }
}

fn container(plan: &MemberPlan, first: bool) -> Container {
    let seen = ContainerStatus {
        id: format!("c{}", plan.member),
        name: container_name(&plan.slot, plan.member),
        member: plan.member,
        slot: plan.slot.clone(),
        revision: plan.revision,
        hash: plan.container_hash().to_owned(),
        restarts: plan.restarts,
        first,
        addresses: plan.addresses.iter().map(|a| (a.network.clone(), a.address)).collect(),
        state: ContainerPhase::Created,
        setup: Default::default(),
    };
    Container { seen, made_of: plan.clone(), serves_at: u64::MAX }
}
