//! A modelled host: power, links, Docker with its containers, and volumes. The real agent's decision logic drives it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::ops::Range;

use muster_agent::container::status::{ContainerPhase, ContainerStatus, container_name};
use muster_agent::decide::diff::{Gates, Step, StepKind};
use muster_agent::decide::disk_stamp::{DiskStamp, Verification};
use muster_agent::decide::host::{Host as Agent, Outcome};
use muster_agent::state::persistent::PersistentState;
use muster_model::ids::{BootId, HostId, MemberId};
use muster_model::observed::Refusal;
use muster_model::plan::{HostPlan, MemberPlan};
use muster_model::time::Timestamp;

use crate::engines::{Engines, Replies};
use crate::rate::Rate;
use crate::rng::Rng;
use crate::world::stamp;

/// The true state of a container.
#[derive(Debug, Clone)]
pub struct Container {
    /// Its status in Docker.
    pub seen: ContainerStatus,
    /// The plan from which it was created.
    pub created_from: MemberPlan,
    /// When its server has finished starting.
    pub serves_at: u64,
}

/// The true state of a data directory.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    /// Something was initialised or copied into it.
    pub data: bool,
    /// PostgreSQL's position, in rows.
    pub position: u64,
}

#[derive(Debug)]
pub struct FakeHost {
    pub id: HostId,
    /// Its number, from 1.
    pub number: usize,
    /// Its wall clock at simulated time zero.
    pub clock: Timestamp,
    /// How fast that clock runs.
    pub rate: Rate,
    /// It has power, from this time on.
    pub power_at: u64,
    /// Set while its system shuts down.
    pub shutdown: Option<crate::shutdowns::Shutdown>,
    /// The number of power cuts.
    pub cuts: u32,
    /// The number of agent starts.
    pub boots: u32,
    pub agent: Agent,
    /// The agent's persistent state before its last restart.
    pub backup: Option<PersistentState>,
    pub containers: BTreeMap<MemberId, Container>,
    pub volumes: BTreeMap<MemberId, Volume>,
    /// Quarantined volumes. With `None` they are not modelled, and disappear.
    pub quarantine: Option<crate::restores::Quarantine>,
    /// Its part in volume copies, or `None` if its agent lacks that feature.
    pub copies: Option<crate::volumes::Copies>,
    /// Steps under way, with the time at which they end.
    pub steps: Vec<(u64, Step)>,
    /// Docker responds from this time on.
    pub engine_at: u64,
    /// Whether Docker responds, and since when, for the agent's reports.
    pub engine_since: (bool, u64),
    /// Its messages reach the coordinators from this time on.
    pub heard_at: u64,
    /// The coordinators' messages reach it from this time on.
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
    /// Set once a member has filled its disk.
    pub full_disk: Option<crate::volumes::FullDisk>,
    /// Until this time, so many of 1,000 pings from and to it are lost.
    pub lossy: (u64, u64),
    /// `None` until its agent has pinged since its last start.
    pub pings: Option<crate::echoes::Pings>,
    /// The addresses that the leader's last acknowledgement fenced.
    pub fenced: Vec<Ipv4Addr>,
    /// Its agent has the fencing feature.
    pub fencing: bool,
    /// The time of the first unanswered echo request to each silent peer.
    pub unanswered: BTreeMap<HostId, u64>,
    /// Until when an operator keeps it powered off, having confirmed that it is.
    pub kept_off: u64,
    /// It has left the platform permanently.
    pub removed: bool,
    /// The members whose volume was destroyed, and which must never run again.
    pub destroyed: BTreeSet<MemberId>,
    /// What its last test write stored.
    pub disk_stamp: DiskStamp,
    /// The members whose volumes a snapshot has set back. The engines' models have no data for them.
    pub outdated: BTreeSet<MemberId>,
}

impl FakeHost {
    #[must_use]
    pub fn new(number: usize, id: HostId) -> Self {
        Self {
            id,
            number,
            clock: stamp(0),
            rate: Rate::EXACT,
            power_at: 0,
            shutdown: None,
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
            full_disk: None,
            lossy: (0, 0),
            pings: None,
            fenced: Vec::new(),
            fencing: false,
            unanswered: BTreeMap::new(),
            kept_off: 0,
            removed: false,
            destroyed: BTreeSet::new(),
            disk_stamp: DiskStamp::default(),
            outdated: BTreeSet::new(),
        }
    }

    /// Its wall clock at a simulated time.
    #[must_use]
    pub const fn stamp(&self, now: u64) -> Timestamp {
        self.clock.after(self.rate.counted(now))
    }

    /// Whether it has power.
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

    /// Whether its kernel cuts a container of this service off, because a lease has lapsed.
    #[must_use]
    pub fn cuts_off(&self, service: &str, now: u64) -> bool {
        let mut here = self.containers.iter().filter(|(_, it)| it.seen.slot.service.as_str() == service);
        self.copies.as_ref().is_some_and(|copies| here.any(|(id, _)| copies.cuts_off(*id, now)))
    }

    /// Whether Docker responds.
    #[must_use]
    pub const fn engine(&self, now: u64) -> bool {
        self.on(now) && self.engine_at <= now
    }

    /// The ID of the agent's current run.
    #[must_use]
    pub fn boot(&self) -> BootId {
        BootId(format!("boot-{}", self.boots))
    }

    /// Cuts the power until `until`. Containers stop, and the agent keeps only its persistent state.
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

    pub fn restart_agent(&mut self, now: u64) {
        self.boots += 1;
        self.shutdown = None;
        self.steps.clear();
        self.unanswered.clear();
        self.pings = None;
        self.fenced.clear();
        let mut ledger = std::mem::take(&mut self.agent.ledger);
        self.backup = Some(ledger.clone());
        ledger.resume(self.stamp(now));
        let disk = Verification::new(self.disk_stamp.clone(), self.stamp(now));
        self.agent = Agent { ledger, disk, ..Agent::default() };
    }

    /// Restarts the agent from the backup of its persistent state.
    pub fn restore_agent(&mut self, now: u64) {
        if let Some(older) = self.backup.take() {
            self.agent.ledger = older;
        }
        self.restart_agent(now);
    }

    /// Offers a host plan to the agent.
    pub fn take_plan(&mut self, mut plan: HostPlan) {
        if let Some(present) = self.agent.ledger.plan.as_mut().filter(|p| p.generation < plan.generation) {
            keep_hashes(std::sync::Arc::make_mut(present), &mut plan);
        }
        let id = self.id.clone();
        let platform = plan.platform.clone();
        // The agent may reject the plan. The oracle checks that it never reverts to an older one.
        let _ = self.agent.ledger.accept(plan, &id, &platform);
    }

    /// All containers, as Docker lists them.
    #[must_use]
    pub fn list(&self) -> Vec<ContainerStatus> {
        self.containers.values().map(|container| container.seen.clone()).collect()
    }

    /// The state of the preconditions for starting members.
    #[must_use]
    pub fn gates(&self) -> Gates {
        let mut gates = Gates::default();
        let Some(plan) = self.agent.plan() else { return gates };
        gates.options.extend(self.disk_stop().map(|stop| (stop.member, Refusal::DiskFull)));
        for member in &plan.members {
            gates.images.insert(member.rendered.image.clone());
            self.gate_inheritance(member, &mut gates);
            let known = self.agent.ledger.volumes.get(&member.member);
            let had_data = member.has_data || known.is_some_and(|known| !known.with_data.is_empty());
            let has = self.volumes.get(&member.member).is_some_and(|volume| volume.data);
            if has || member.rendered.volumes.is_empty() || self.outdated.contains(&member.member) {
                continue;
            }
            gates.volumes_empty.insert(member.member);
            if had_data {
                gates.volumes_lost.insert(member.member, "an empty directory".to_owned());
            }
        }
        gates
    }

    /// Runs one round of the agent: finishes the due steps, and starts new ones.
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
            StepKind::Remove | StepKind::Renew => {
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

/// Reuses the cached hashes of unchanged members. This saves time, because almost every step of an operation sends a plan.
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
    Container { seen, created_from: plan.clone(), serves_at: u64::MAX }
}
