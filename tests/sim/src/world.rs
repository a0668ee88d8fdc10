//! The simulated platform: one replicated state, a changing leader, an unreliable network, and modelled hosts.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_core::facts::needed_secrets;
use muster_core::observe::disk_stamps::DiskStamps;
use muster_core::observe::liveness::Tracker;
use muster_core::observe::reports::from_report;
use muster_core::state::command::{Command, CommandKind, HostRegistration, LogMeta, Rejected};
use muster_core::state::format::{REASONS_FORMAT, STATE_FORMAT};
use muster_core::state::{Member, State, downgrade};
use muster_core::{plan, reconcile};
use muster_model::capabilities::DISK_SPACE_FEATURE;
use muster_model::ids::{HostId, LogIndex, MemberId, Name};
use muster_model::observed::{
    Condition, ENGINE_NOT_ANSWERING, EngineStatus, HostFacts, MemberStatus, Report, SHUTTING_DOWN, TaskAnswer,
};
use muster_model::plan::{
    COPIES_FEATURE, FENCING, HostPlan, MEMBER_LEASES_FEATURE, PARTIAL_FAILURES_FEATURE, Task,
};
use muster_model::spec::PlatformSpec;
use muster_model::time::{Millis, Timestamp};

use crate::clocks::Clocks;
use crate::echoes::{silent_peers, vitals};
use crate::engines::{Engines, Moment};
use crate::fences::Fences;
use crate::host::FakeHost;
use crate::oracle::Oracle;
use crate::plant::{self, Plant};
use crate::questions::{Question, Questions};
use crate::rng::Rng;
use crate::volumes::Copies;

/// Length of one step of the simulation, milliseconds.
pub const TICK: u64 = 500;
/// The intervals for reconciling an unchanged state, for agents' reports, and for resending a plan, in milliseconds.
const RECONCILE_EVERY: u64 = 2_000;
const REPORT_EVERY: u64 = 1_000;
const RESEND_EVERY: u64 = 2_000;

/// The faults of control plane messages.
#[derive(Debug, Clone, Copy)]
pub struct MessageFaults {
    /// Lost messages per 1,000.
    pub lost: u64,
    /// Duplicated messages per 1,000.
    pub duplicated: u64,
    /// Longest delay, milliseconds.
    pub delay: u64,
}

/// No faults.
pub const RELIABLE: MessageFaults = MessageFaults { lost: 0, duplicated: 0, delay: 50 };

/// The simulated platform.
pub struct World {
    pub rng: Rng,
    /// Simulated milliseconds.
    pub now: u64,
    /// The coordinators' replicated state.
    pub state: State,
    pub hosts: Vec<FakeHost>,
    /// What runs in the containers.
    pub engines: Engines,
    pub oracle: Oracle,
    /// The fences so far.
    pub fences: Fences,
    pub message_faults: MessageFaults,
    /// A host's reports arrive in the order in which they were sent, as on a session's stream.
    pub orders_reports: bool,
    /// There is a leader from this time on.
    pub leader_at: u64,
    /// The coordinators' clocks, or `None` if they are exact.
    pub clocks: Option<Clocks>,
    /// The log index after which the leader is lost, and for how many milliseconds.
    pub loses_leader: Option<(u64, u64)>,
    /// The injected bug.
    pub plant: Option<Plant>,
    /// The state format for which commands are proposed: 2 while the group has a coordinator of 0.1.
    pub format: u32,
    /// What operators were asked.
    pub questions: Questions,
    /// The number of confirmations that operators gave.
    pub confirmations: u64,
    /// The numbers of applied and of rejected entries.
    pub entries: (u64, u64),
    /// The leader's knowledge of the hosts' stamps.
    pub disk_stamps: DiskStamps,
    tracker: Tracker,
    commands: Vec<(u64, Command)>,
    plans: Vec<(u64, usize, HostPlan)>,
    /// With the times of arrival and of sending.
    reports: Vec<(u64, u64, HostId, Report)>,
    /// When each host sent the newest report that has arrived.
    newest_reports: BTreeMap<HostId, u64>,
    sent: BTreeMap<usize, (u64, u64)>,
    past: Option<State>,
    reconciled: (u64, u64),
    /// The log index at which reconciliation last found nothing to do.
    settled: Option<LogIndex>,
    /// The log index of the last check for missing secrets.
    provided: Option<LogIndex>,
}

/// The exact wall clock at a simulated time.
#[must_use]
pub const fn stamp(now: u64) -> Timestamp {
    Timestamp(1_000_000 + now)
}

/// Parses a name that is known to be valid.
#[must_use]
pub fn name(text: &str) -> Name {
    Name::new(text).expect("a literal name")
}

/// Identity of host `number`.
#[must_use]
pub fn host_id(number: usize) -> HostId {
    HostId::new(format!("{number:016x}")).expect("16 hex digits")
}

impl World {
    /// The members of a service, each with its host's index in [`World::hosts`].
    #[must_use]
    pub fn places(&self, service: &str) -> Vec<(MemberId, usize)> {
        let members = self.state.members_of(&name(service)).into_values();
        let place =
            |(id, row): (MemberId, &Member)| Some((id, self.hosts.iter().position(|h| h.id == row.host)?));
        members.filter_map(place).collect()
    }

    /// A platform with joined hosts and nothing on them.
    #[must_use]
    pub fn new(seed: u64, hosts: usize, plant: Option<Plant>) -> Self {
        let mut world = Self {
            rng: Rng::new(seed),
            now: 0,
            state: State::default(),
            hosts: (1..=hosts).map(|number| FakeHost::new(number, host_id(number))).collect(),
            engines: Engines::new(plant),
            oracle: Oracle::default(),
            fences: Fences::default(),
            message_faults: RELIABLE,
            orders_reports: false,
            leader_at: 0,
            clocks: None,
            loses_leader: None,
            plant,
            format: REASONS_FORMAT,
            questions: Questions::default(),
            confirmations: 0,
            entries: (0, 0),
            disk_stamps: DiskStamps::default(),
            tracker: Tracker::new(stamp(0)),
            commands: Vec::new(),
            plans: Vec::new(),
            reports: Vec::new(),
            newest_reports: BTreeMap::new(),
            sent: BTreeMap::new(),
            past: None,
            reconciled: (0, 0),
            settled: None,
            provided: None,
        };
        world.enter(CommandKind::Init { id: "f00d".to_owned(), name: name("demo") });
        for number in 1..=hosts {
            world.register(number);
        }
        world
    }

    fn register(&mut self, number: usize) {
        self.enter(CommandKind::RegisterHost(HostRegistration {
            id: host_id(number),
            name: name(&format!("vps-{number}")),
            address: std::net::Ipv4Addr::new(203, 0, 113, u8::try_from(number).unwrap_or(250)).into(),
            zone: format!("zone-{number}"),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        }));
    }

    /// Raises the state format, and gives every agent but the one at `old` the fencing feature.
    pub fn enable_fencing(&mut self, old: Option<usize>) {
        self.enter(CommandKind::RaiseFormat { to: STATE_FORMAT });
        for (at, host) in self.hosts.iter_mut().enumerate() {
            host.fencing = old != Some(at);
        }
    }

    pub fn join_host(&mut self) {
        let number = self.hosts.len() + 1;
        let fencing = self.hosts.iter().any(|host| host.fencing);
        let copies = self.hosts.iter().any(|host| host.copies.is_some()).then(|| Copies::new(true));
        self.hosts.push(FakeHost { fencing, copies, ..FakeHost::new(number, host_id(number)) });
        self.register(number);
    }

    /// Commits an operator's command at once, and ignores a rejection.
    pub fn enter(&mut self, what: CommandKind) {
        let _ = self.commit(&Command::internal(what));
    }

    /// Commits an operator's spec at once.
    pub fn apply_spec(&mut self, spec: PlatformSpec) {
        self.enter(CommandKind::ApplySpec { spec: Arc::new(spec), yaml: "".into(), at: None });
    }

    fn commit(&mut self, command: &Command) -> Result<(), Rejected> {
        let question = Question::asked_by(&self.state, command);
        let proposed = downgrade::for_format(command, self.format);
        let command: &Command = &proposed;
        let planted = self.plant.map(|plant| plant::on_entry(plant, &self.state, command.clone()));
        let command = planted.as_ref().unwrap_or(command);
        let meta = LogMeta { index: self.state.index.next(), at: self.clock() };
        let violations = self.oracle.before(&self.state, command, meta.at);
        let result = plant::apply(self.plant, &mut self.state, command, meta).map(|_| ());
        if let Some(clocks) = &mut self.clocks {
            clocks.follow(&self.state, self.now);
        }
        if result.is_ok() {
            self.entries.0 += 1;
            self.oracle.after(&self.state, violations);
            self.fences.follow(command, &self.hosts, &self.engines, self.now);
            if let Some((operation, question)) = question {
                self.questions.record(operation, question);
            }
        } else {
            self.entries.1 += 1;
        }
        if let Some((_, span)) = self.loses_leader.take_if(|(entry, _)| *entry <= self.state.index.0) {
            self.lose_leader(self.now + span);
        }
        result
    }

    /// Advances everything by one tick, and returns any broken invariant.
    pub fn tick(&mut self) -> Result<(), String> {
        self.now += TICK;
        self.hosts_tick();
        crate::volumes::copies::tick_all(self);
        let mut moment = Moment { hosts: &mut self.hosts, now: self.now, rng: &mut self.rng };
        self.engines.tick(&mut moment)?;
        self.lead();
        self.deliver();
        if self.now.is_multiple_of(RECONCILE_EVERY) {
            crate::replacements::check(&self.state, self.clock())?;
        }
        let oracle = std::mem::take(&mut self.oracle);
        let (oracle, verdict) = oracle.check(self);
        self.oracle = oracle;
        self.fences.violation.take().map_or(verdict, Err)
    }

    fn hosts_tick(&mut self) {
        for at in 0..self.hosts.len() {
            let now = self.now;
            crate::shutdowns::tick(self, at);
            if !self.hosts[at].awake(now) {
                continue;
            }
            if self.hosts[at].fencing {
                crate::restored_disks::exchange_stamps(self, at, self.leads());
            }
            if !self.hosts[at].disk_stall.contains(&now) {
                let mut moment = Moment { hosts: &mut self.hosts, now, rng: &mut self.rng };
                let replies = self.engines.reply(&mut moment, at);
                self.hosts[at].round(now, &mut self.rng, &mut self.engines, &replies);
                self.tasks(at);
            }
            if self.leads() && self.hosts[at].fencing && self.hosts[at].hears_at <= now {
                self.hosts[at].fenced = muster_core::facts::impaired::fenced_addresses(&self.state);
            }
            let echoes = self.hosts[at]
                .fencing
                .then(|| (silent_peers(&mut self.hosts, at, now), vitals(&mut self.hosts, at, now)));
            let host = &self.hosts[at];
            if self.leads() && host.heard_at <= now && now.is_multiple_of(500) {
                let heard = self.monotonic(now);
                self.tracker.beat(&host.id, &host.boot(), heard);
                if let Some((silent, vitals)) = echoes {
                    self.tracker.echoes(&host.id, silent, heard);
                    self.tracker.vitals(&host.id, vitals, heard);
                }
            }
            if now.is_multiple_of(REPORT_EVERY) && host.heard_at <= now {
                let report = (self.hosts[at].id.clone(), self.report(at));
                self.send(report, |world, at, (id, report)| world.reports.push((at, now, id, report)));
            }
        }
    }

    /// Sends a message, which may be lost, delayed or duplicated.
    fn send<T: Clone>(&mut self, message: T, put: impl Fn(&mut Self, u64, T)) {
        let message_faults = self.message_faults;
        if self.rng.chance(message_faults.lost) {
            return;
        }
        let at = self.now + self.rng.below(message_faults.delay + 1);
        if self.rng.chance(message_faults.duplicated) {
            let late = self.now + self.rng.below(message_faults.delay * 20 + 1);
            put(self, at, message.clone());
            put(self, late, message);
        } else {
            put(self, at, message);
        }
    }

    fn report(&mut self, at: usize) -> Report {
        let now = self.now;
        let host = &mut self.hosts[at];
        let engine = host.engine(now);
        if host.engine_since.0 != engine {
            host.engine_since = (engine, now);
        }
        self.record_system_ids(at);
        let host = &self.hosts[at];
        let list = host.list();
        let gates = host.gates();
        let steps = host.agent.steps(host.stamp(now), &list, &gates);
        let probes = |member: MemberId| self.engines.probes(&self.hosts, at, member, now);
        let seen = engine.then_some(list.as_slice());
        let members = host.agent.plan().map(|plan| {
            muster_agent::decide::report::status(plan, seen, &host.agent.facts(&gates), &steps, &probes)
        });
        let members = members.unwrap_or_default();
        let good = |status: &&MemberStatus| status.probes.iter().any(|probe| probe.answer.ok);
        let good: Vec<MemberId> = members.iter().filter(good).map(|status| status.member).collect();
        for member in good {
            self.hosts[at].agent.probe_succeeded(member);
        }
        let host = &self.hosts[at];
        Report {
            boot: host.boot(),
            generation: host.agent.ledger.generation(),
            engine: EngineStatus {
                answering: engine,
                since: host.stamp(host.engine_since.1),
                version: "fake".to_owned(),
            },
            facts: HostFacts {
                cpu_millis: 4_000,
                memory_bytes: 16 << 30,
                mesh_key: format!("key-{}", host.number),
                quarantine: host.quarantined(),
                restored: host.agent.ledger.restored.clone(),
                unverified: host.agent.disk.is_pending(),
                shut_out: host.agent.plan().map(|plan| plan.network.shut_out.clone()).unwrap_or_default(),
                features: [
                    (FENCING, host.fencing),
                    (PARTIAL_FAILURES_FEATURE, host.fencing),
                    (COPIES_FEATURE, host.copies.is_some()),
                    (MEMBER_LEASES_FEATURE, host.copies.is_some()),
                    (DISK_SPACE_FEATURE, host.full_disk.is_some()),
                ]
                .into_iter()
                .filter(|(_, has)| *has)
                .map(|(name, _)| name.to_owned())
                .collect(),
                ..HostFacts::default()
            },
            members,
            answers: host.agent.ledger.answers(),
            conditions: [(ENGINE_NOT_ANSWERING, !engine), (SHUTTING_DOWN, host.shutdown.is_some())]
                .into_iter()
                .filter(|(_, holds)| *holds)
                .map(|(code, _)| Condition { code: code.to_owned(), text: String::new() })
                .collect(),
            images: None,
            links: None,
            copies: host.copies.as_ref().map(|copies| copies.report(host, now)).unwrap_or_default(),
            disk: host.disk_report(now),
        }
    }

    /// Records the system identifiers that a host's agent does not know yet.
    fn record_system_ids(&mut self, at: usize) {
        let unknown =
            self.hosts[at].agent.ledger.volumes.iter().filter(|(_, known)| known.system_id.is_none());
        let unknown: Vec<MemberId> = unknown.map(|(member, _)| *member).collect();
        for member in unknown {
            let id = self.engines.system_id(&self.hosts, at, member, self.now);
            if let Some(known) = self.hosts[at].agent.ledger.volumes.get_mut(&member) {
                known.system_id = id;
            }
        }
    }

    fn tasks(&mut self, at: usize) {
        let now = self.now;
        if !self.hosts[at].engine(now) {
            return;
        }
        let tasks: Vec<Task> = self.hosts[at].agent.plan().map(|plan| plan.tasks.clone()).unwrap_or_default();
        let mut ended = Vec::new();
        for task in tasks {
            if self.hosts[at].agent.ledger.begin_task(task.id) {
                let mut moment = Moment { hosts: &mut self.hosts, now, rng: &mut self.rng };
                ended.extend(
                    self.engines.start_task(&mut moment, at, &task).map(|outcome| (task.id, outcome)),
                );
            }
        }
        ended.extend(self.engines.continue_tasks(&self.hosts, at, now));
        for (id, outcome) in ended {
            let answer = TaskAnswer { id, at: self.hosts[at].stamp(now), outcome };
            self.hosts[at].agent.ledger.answer_task(answer);
        }
    }

    /// Restarts an agent from an older copy of its directory. Plans in transit to it are lost.
    pub fn restore_agent(&mut self, at: usize) {
        self.plans.retain(|(_, to, _)| *to != at);
        self.hosts[at].restore_agent(self.now);
    }

    fn leads(&self) -> bool {
        self.leader_at <= self.now
    }

    /// Removes the leader until `until`. Its successor has seen no heartbeats, and its stale commands still arrive.
    pub fn lose_leader(&mut self, until: u64) {
        let now = self.clock();
        if let Some(clocks) = &mut self.clocks {
            clocks.change(&self.state, until);
        }
        self.leader_at = until;
        self.tracker = Tracker::new(self.monotonic(until));
        (self.settled, self.disk_stamps) = (None, DiskStamps::default());
        let stale = self.past.take().unwrap_or_else(|| self.state.clone());
        for command in reconcile::run(&stale, now) {
            let at = self.now + self.rng.below(5_000);
            self.commands.push((at, command));
        }
    }

    fn lead(&mut self) {
        if !self.leads() {
            return;
        }
        let monotonic = self.monotonic(self.now);
        for command in self.tracker.transitions(&self.state, monotonic) {
            let _ = self.commit(&command);
        }
        // Only a new entry can create the need for a secret.
        if self.provided.replace(self.state.index) != Some(self.state.index) {
            for name in needed_secrets(&self.state) {
                let sealed = "eA==".to_owned();
                self.enter(CommandKind::PutSecret { name, sealed, replaces: 0, certificate: None });
            }
        }
        let (index, at) = self.reconciled;
        if self.state.index.0 != index || self.now - at >= RECONCILE_EVERY {
            self.reconciled = (self.state.index.0, self.now);
            for command in self.reconcile() {
                self.send(command, |world, at, command| world.commands.push((at, command)));
            }
            if self.rng.chance(50) {
                self.past = Some(self.state.clone());
            }
        }
        if self.leads() {
            self.send_plans();
        }
    }

    /// Reconciles as the real leader does: if this state had nothing to do before, only time-dependent work is checked.
    fn reconcile(&mut self) -> Vec<Command> {
        let now = self.clock();
        let again = self.settled == Some(self.state.index);
        let with_grace = self.clocks.as_ref().and_then(|clocks| clocks.with_grace(&self.state, self.now));
        let state = with_grace.as_ref().unwrap_or(&self.state);
        let suspected = self.tracker.with_suspects(state, self.monotonic(self.now));
        let state = suspected.as_ref().unwrap_or(state);
        let found = if again { reconcile::run_again(state, now) } else { reconcile::run(state, now) };
        self.settled = found.is_empty().then_some(self.state.index);
        found
    }

    fn send_plans(&mut self) {
        for at in 0..self.hosts.len() {
            let id = self.hosts[at].id.clone();
            let Some(row) = self.state.hosts.get(&id) else { continue };
            let (counter, when) = self.sent.get(&at).copied().unwrap_or_default();
            let has = &self.hosts[at].agent.ledger;
            let missing = has.unconfirmed || has.generation().counter < row.plan_counter;
            let again = missing && self.now - when >= RESEND_EVERY;
            if row.plan_counter == counter && !again {
                continue;
            }
            let Some(plan) = plan::published(&self.state, &id) else { continue };
            self.sent.insert(at, (row.plan_counter, self.now));
            self.send(plan, |world, due, plan| world.plans.push((due, at, plan)));
        }
    }

    fn deliver(&mut self) {
        let now = self.now;
        for (due, at, plan) in std::mem::take(&mut self.plans) {
            if due > now {
                self.plans.push((due, at, plan));
            } else if self.hosts[at].awake(now)
                && self.hosts[at].hears_at <= now
                && !self.hosts[at].disk_stall.contains(&now)
            {
                plant::on_plan(self.plant, &mut self.hosts[at]);
                self.hosts[at].take_plan(plan);
            }
        }
        for (due, sent, id, report) in std::mem::take(&mut self.reports) {
            if due > now {
                self.reports.push((due, sent, id, report));
                continue;
            }
            let newest = self.newest_reports.entry(id.clone()).or_default();
            let is_overtaken = sent < *newest;
            *newest = sent.max(*newest);
            if self.leads() && !(is_overtaken && self.orders_reports) {
                for command in from_report(&self.state, &id, &report) {
                    if self.leads() {
                        let _ = self.commit(&command);
                    }
                }
            }
        }
        for (due, command) in std::mem::take(&mut self.commands) {
            if due > now || !self.leads() {
                self.commands.push((due, command));
            } else {
                let _ = self.commit(&command);
            }
        }
    }

    /// Whether no task or operation is open.
    #[must_use]
    pub fn is_quiescent(&self) -> bool {
        self.state.tasks.is_empty() && self.state.operations.values().all(|op| op.outcome.is_some())
    }

    /// The leader's clock, which is never behind the log.
    #[must_use]
    pub fn clock(&self) -> Timestamp {
        let own = self.clocks.as_ref().map_or_else(|| stamp(self.now), |clocks| clocks.now(self.now));
        own.max(self.state.at)
    }

    /// The leader's monotonic clock, by which it measures silence.
    fn monotonic(&self, now: u64) -> Timestamp {
        stamp(self.clocks.as_ref().map_or(now, |clocks| clocks.monotonic(now).0))
    }

    /// Ticks for this long.
    pub fn run(&mut self, span: Millis) -> Result<(), String> {
        let end = self.now + span.0;
        while self.now < end {
            self.tick()?;
        }
        Ok(())
    }
}
