//! State shared by the agent's tasks, behind one lock, and the notifiers that wake them.

pub mod handshake;
pub mod image_mailbox;
pub(crate) mod log_cursor;
pub(crate) mod log_progress;
pub mod peers;
pub mod side_channel;
pub mod span_recorder;
mod spans;
pub mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_model::ids::{BootId, Generation, HostId, MemberId};
use muster_model::link::Links;
use muster_model::network::HostNetwork;
use muster_model::observed::{Condition, EngineStatus, FOUND_MEMBERS, HostFacts, ProbeResult, Report};
use muster_model::plan::{CopyReports, HostPlan, Lease, MemberPlan};
use muster_model::time::{Millis, Timestamp};
use muster_runtime::clock::SharedClock;
use muster_runtime::host_bundle::Kept;
use muster_runtime::secret::Secret;
use muster_runtime::simulated;
use muster_runtime::state_dir::StateError;
use tokio::sync::{Notify, watch};

use crate::container::launcher;
use crate::container::options::Sources;
use crate::container::profile::Places;
use crate::container::runtime::ContainerRuntime;
use crate::container::secrets::SecretMap;
use crate::container::status::ContainerStatus;
use crate::decide::diff::{Facts, Gates, Step};
use crate::decide::disk_health::DiskHealth;
use crate::decide::down_hosts::{DownHost, Tracker};
use crate::decide::egress;
use crate::decide::host::Host;
use crate::decide::network_problem::Problem;
use crate::decide::report::status;
use crate::shared::image_mailbox::ImageMailbox;
use crate::shared::log_progress::LogProgress;
use crate::shared::peers::Peers;
use crate::shared::span_recorder::Recorder;
use crate::shared::target::Target;
use crate::state::bundle;
use crate::state::faults::{self, FaultKind, LASTS_MAX};
use crate::state::persistent::{Accepted, PlanRefused};
use crate::state::secrets::{SecretStore, SecretsError};
use crate::state::store::Store;
use crate::storage::files::Files;
use crate::storage::volumes::Volumes;

/// Conditions of one host; more would be noise.
const CONDITIONS_MAX: usize = 100;

/// Between two looks at whether a drill silences this agent.
const SILENCE_LOOK: Duration = Duration::from_millis(100);

/// The agent counts as connected for so long after an acknowledged heartbeat.
const CONNECTED_FOR: Millis = Millis::seconds(3);

/// Why a plan update had no effect.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// The plan.
    #[error(transparent)]
    Refused(#[from] PlanRefused),
    /// The disk.
    #[error("cannot store the plan: {0}")]
    Store(#[from] StateError),
    /// The secrets.
    #[error("cannot store secrets: {0}")]
    Secrets(#[from] SecretsError),
}

/// Wall time at the start, moved on by the monotonic clock: a clock that is set later moves no deadline.
#[derive(Debug)]
pub struct Steady {
    clock: SharedClock,
    offset_ms: u64,
}

impl Steady {
    /// From now on.
    #[must_use]
    pub fn new(clock: SharedClock) -> Self {
        let offset_ms = clock.now_ms().saturating_sub(Millis::from(clock.monotonic()).0);
        Self { clock, offset_ms }
    }

    /// Now.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp(self.offset_ms).after(self.clock.monotonic().into())
    }
}

/// Everything known at the moment.
pub struct State {
    /// Ledger and memory.
    pub host: Host,
    /// The last confirmed list; kept while the engine is silent, so that probes go on.
    pub seen: Vec<ContainerStatus>,
    /// The engine.
    pub engine: EngineStatus,
    /// Gates of the last round.
    pub gates: Gates,
    /// Steps of the last round.
    pub steps: Vec<Step>,
    /// Last results by member and probe.
    pub probes: BTreeMap<(MemberId, String), ProbeResult>,
    /// Probes that failed once after they had worked: the last good answer still counts.
    pub missed: BTreeSet<(MemberId, String)>,
    /// Running members whose engine told another system id than their data had, and what is said of it.
    pub exchanged: BTreeMap<MemberId, Condition>,
    /// Secrets.
    pub secrets: Arc<SecretMap>,
    /// Conditions by who says them.
    pub conditions: BTreeMap<&'static str, Vec<Condition>>,
    /// What the network task last brought about, and what was wrong then.
    pub network: Option<(HostNetwork, Vec<Problem>)>,
    /// The host.
    pub facts: HostFacts,
    /// The way to the other hosts, as measured last.
    pub links: Option<Links>,
    /// The links that are not known to be clean, with their lasting packet loss in percent.
    pub packet_loss: BTreeMap<HostId, u32>,
    /// The hosts that have not responded since a recent outage of this one.
    pub awaited: BTreeSet<HostId>,
    /// The result of the test writes.
    pub disk: DiskHealth,
    /// This host's part in the copies of volumes.
    pub copies: CopyReports,
    /// When the latest freeze for a standby copy ended, or will end at the latest, by container.
    pub frozen_until: BTreeMap<String, std::time::Instant>,
    /// The leases that the kernel enforces.
    pub leases: BTreeMap<MemberId, Lease>,
    /// Members with a task under way.
    pub tasks_under_way: BTreeSet<MemberId>,
    /// Containers that the engine is starting, with their members; one that was just made is in no list yet.
    pub starting: BTreeMap<String, MemberId>,
    /// Deaths heard of and steps ended so far. A look at the engine that began before the last of them is old: what it
    /// shows as stopped may have been started since, and the other way round.
    pub turns: u64,
    /// The turn at which the last whole look at the engine began; absent = none since it answers.
    pub looked: Option<u64>,
    /// The turn at which the last step of a member ended: until a look began after it, nobody knows what it has.
    pub acted: BTreeMap<MemberId, u64>,
    /// The ledger on disk is the ledger here.
    pub data_written: bool,
}

/// The parts of one agent.
pub struct Shared {
    /// Who we are.
    pub host: HostId,
    /// The platform's id.
    pub platform: String,
    /// This run.
    pub boot: BootId,
    /// The engine.
    pub runtime: Arc<dyn ContainerRuntime>,
    /// Rendered files.
    pub files: Files,
    /// Data directories.
    pub volumes: Volumes,
    /// Time.
    pub clock: Steady,
    /// Rung when the worker should look again.
    pub wake: Notify,
    /// Rung when a network of ours may have gone, or the plan asks for another one.
    pub network_wake: Notify,
    /// Rung when the leader says of other hosts that they are down.
    pub down_wake: Notify,
    /// Which other hosts do not respond to ping.
    pub peers: Peers,
    /// Rung when a drill's fault has begun.
    pub fault_wake: Notify,
    /// Rung when the engine is told to start a container.
    pub start_wake: Notify,
    /// Images that are offered, and those that are here.
    pub images: ImageMailbox,
    /// How far the members' logs have been sent.
    pub logs: LogProgress,
    /// The spans of this agent.
    pub traces: Recorder,
    /// Rung when the report may have changed.
    pub changed: Notify,
    /// Connections to a stopped member that hands over are refused by this host's packet filter.
    pub refuse_gone: AtomicBool,
    /// The leader says that another machine has this host's key and its session.
    pub turned_away: watch::Sender<bool>,
    /// The host plan, for tasks that wait for the next one.
    pub plans: watch::Sender<Option<Arc<HostPlan>>>,
    /// When the leader last acknowledged a heartbeat, by [`Self::clock`].
    acknowledged: AtomicU64,
    /// Where all of it is stored.
    dir: PathBuf,
    store: Store,
    secret_store: SecretStore,
    state: Mutex<State>,
    resets: Mutex<Tracker>,
    // One writer at a time, so that an older ledger never replaces a newer one.
    writing: tokio::sync::Mutex<()>,
}

/// Who this agent is.
#[derive(Debug, Clone)]
pub struct Ours {
    /// The host.
    pub host: HostId,
    /// The platform's id.
    pub platform: String,
    /// This run.
    pub boot: BootId,
}

impl State {
    /// Members of which a step ended since the last look began: that one may show them as they were.
    pub fn unsure(&self) -> impl Iterator<Item = MemberId> + '_ {
        let late = |(_, turn): &(&MemberId, &u64)| self.looked.is_none_or(|looked| looked < **turn);
        self.acted.iter().filter(late).map(|(member, _)| *member)
    }

    fn copy_reports(&self, plan: &HostPlan, clock: Timestamp) -> CopyReports {
        let mut reports = CopyReports { clock, ..self.copies.clone() };
        for (member, received) in &mut reports.received {
            let mut images = plan.copies.receive.get(member).into_iter().flat_map(|order| &order.images);
            received.has_images =
                images.all(|image| image.local_tag().is_none_or(|tag| self.gates.images.contains(&tag)));
        }
        reports
    }

    /// The plan asks for the same network as the one before, which was brought about with nothing wrong.
    fn network_stays(&self, before: Option<&HostPlan>) -> bool {
        let wanted = self.host.plan().map(|plan| &plan.network);
        let same_exits = self.host.plan().map(egress::let_out) == before.map(egress::let_out);
        let done = self.network.as_ref().filter(|(_, problems)| problems.is_empty()).map(|(done, _)| done);
        wanted == before.map(|plan| &plan.network) && wanted == done && same_exits
    }
}

impl Shared {
    /// Reads what is stored under `state` and interrupts what an earlier agent had begun.
    ///
    /// # Errors
    /// Something stored cannot be read: it is never replaced by nothing.
    pub fn open(
        ours: Ours,
        state: &Path,
        files: Files,
        runtime: Arc<dyn ContainerRuntime>,
        clock: SharedClock,
    ) -> anyhow::Result<Arc<Self>> {
        let store = Store::new(state);
        let secret_store = SecretStore::open(state)?;
        let clock = Steady::new(clock);
        let mut host = Host { ledger: store.load()?, ..Host::default() };
        host.ledger.resume(clock.now());
        resume_faults(&mut host, clock.now());
        // A disk without room: what runs is cared for all the same, and nothing is begun that could not be written down.
        let written = store.save_ledger(&host.ledger);
        if let Err(error) = &written {
            tracing::error!(%error, "cannot write the agent state");
        }
        let found = host.ledger.former(&ours.platform).map(found_members);
        let engine = EngineStatus { answering: false, since: clock.now(), version: String::new() };
        let plans = watch::Sender::new(host.ledger.plan.clone());
        let initial = State {
            host,
            seen: Vec::new(),
            engine,
            gates: Gates::default(),
            steps: Vec::new(),
            probes: BTreeMap::new(),
            missed: BTreeSet::new(),
            exchanged: BTreeMap::new(),
            secrets: Arc::new(secret_store.load()?),
            conditions: found.map(|found| ("adoption", vec![found])).into_iter().collect(),
            network: None,
            facts: HostFacts::default(),
            links: None,
            packet_loss: BTreeMap::new(),
            awaited: BTreeSet::new(),
            disk: DiskHealth::default(),
            copies: CopyReports::default(),
            frozen_until: BTreeMap::new(),
            leases: BTreeMap::new(),
            tasks_under_way: BTreeSet::new(),
            starting: BTreeMap::new(),
            turns: 0,
            looked: None,
            acted: BTreeMap::new(),
            data_written: written.is_ok(),
        };
        Ok(Arc::new(Self {
            host: ours.host,
            platform: ours.platform,
            boot: ours.boot,
            runtime,
            files,
            volumes: Volumes::open(state)?,
            clock,
            wake: Notify::new(),
            network_wake: Notify::new(),
            down_wake: Notify::new(),
            peers: Peers::default(),
            fault_wake: Notify::new(),
            start_wake: Notify::new(),
            images: ImageMailbox::default(),
            logs: LogProgress::default(),
            traces: Recorder::default(),
            changed: Notify::new(),
            refuse_gone: AtomicBool::new(false),
            turned_away: watch::Sender::new(false),
            plans,
            acknowledged: AtomicU64::new(0),
            dir: state.to_owned(),
            store,
            secret_store,
            state: Mutex::new(initial),
            resets: Mutex::default(),
            writing: tokio::sync::Mutex::new(()),
        }))
    }

    /// All that is known. Never held across an await.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes what is reported about the copies of volumes.
    pub fn report_copies(&self, change: impl FnOnce(&mut CopyReports)) {
        let mut state = self.state();
        let before = state.copies.clone();
        change(&mut state.copies);
        if state.copies != before {
            self.changed.notify_one();
        }
    }

    /// Records that the leader has acknowledged a heartbeat.
    pub fn acknowledged(&self) {
        self.acknowledged.store(self.clock.now().0, Ordering::Relaxed);
    }

    /// Whether the leader has acknowledged a recent heartbeat.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.clock.now().since(Timestamp(self.acknowledged.load(Ordering::Relaxed))) < CONNECTED_FOR
    }

    /// Waits until a drill makes this agent silent, or until it may speak.
    pub async fn until_silent(&self, silent: bool) {
        let mut plans = self.plans.subscribe();
        while self.is_silenced() != silent {
            let is_quiet = {
                let host = &self.state().host;
                host.ledger.faults.is_empty() && host.plan().is_none_or(|plan| plan.tasks.is_empty())
            };
            // Only a task starts a fault, and only a new plan brings one.
            if is_quiet {
                plans.changed().await.ok();
            } else {
                tokio::time::sleep(SILENCE_LOOK).await;
            }
        }
    }

    /// Whether a `kill-host` fault is requested or active.
    #[must_use]
    pub fn emulates_power_loss(&self) -> bool {
        let (now, state) = (self.clock.now(), self.state());
        let tasks = state.host.plan().map_or(&[][..], |plan| &plan.tasks);
        faults::emulates_power_loss(&state.host.ledger.faults, now, tasks)
    }

    fn is_silenced(&self) -> bool {
        let (now, state) = (self.clock.now(), self.state());
        let tasks = state.host.plan().map_or(&[][..], |plan| &plan.tasks);
        state.host.ledger.faults.iter().any(|fault| fault.silences(now, tasks))
    }

    /// Says whether this machine is turned away; only news wakes anybody.
    pub fn turn_away(&self, away: bool) {
        self.turned_away.send_if_modified(|known| std::mem::replace(known, away) != away);
    }

    /// What is known of dark hosts. Never held across an await.
    pub fn resets(&self) -> MutexGuard<'_, Tracker> {
        self.resets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records which other hosts are down and which addresses are fenced, according to the leader.
    pub fn tell_down(&self, down: Vec<DownHost>, fenced: BTreeSet<Ipv4Addr>) {
        self.resets().fence(fenced);
        self.resets().tell(down, self.clock.now());
        self.down_wake.notify_one();
    }

    /// Keeps, unread, what a rebuild of the control plane would need.
    ///
    /// # Errors
    /// It cannot be stored.
    pub async fn keep(&self, kept: Kept) -> Result<(), StateError> {
        let _writing = self.writing.lock().await;
        let store = self.store.clone();
        let written = simulated::blocking(move || store.keep(&kept)).await;
        written.unwrap_or(Ok(()))
    }

    /// The file that `muster-agent bundle` would write.
    ///
    /// # Errors
    /// Something stored cannot be read.
    pub async fn bundle(&self) -> anyhow::Result<Secret<Vec<u8>>> {
        // Plan and secrets of one moment.
        let _writing = self.writing.lock().await;
        let dir = self.dir.clone();
        simulated::blocking(move || bundle::read(&dir).map(|found| found.encode())).await?
    }

    /// Takes a plan with its secrets: stored first, acted on afterwards.
    ///
    /// # Errors
    /// It is not for us, old, or cannot be stored; then everything stays as it was.
    pub async fn accept(&self, plan: HostPlan, secrets: SecretMap) -> Result<Accepted, UpdateError> {
        let _writing = self.writing.lock().await;
        let mut trial = self.state().host.ledger.clone();
        let begun = trial.tasks.clone();
        let accepted = trial.accept(plan.clone(), &self.host, &self.platform);
        let accepted = accepted.inspect_err(|error| {
            if matches!(error, PlanRefused::Found(_)) {
                return;
            }
            let condition = Condition { code: "foreign-plan".to_owned(), text: error.to_string() };
            self.say("plan", vec![condition]);
        })?;
        // A plan that may only add leaves members alone that it does not name: they need what they had.
        let mut secrets = secrets;
        if plan.additive_only {
            for (name, value) in self.state().secrets.iter() {
                secrets.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        // Until the plan is stored the one before counts, after a restart too: what it asked for must not be done a second time.
        trial.tasks = begun;
        // A secret may be new under an unchanged plan: its text names the secret, not its value.
        simulated::in_place(|| {
            self.secret_store.store(&secrets)?;
            if let Some(taken) = trial.plan.as_ref().filter(|_| accepted == Accepted::Newer) {
                // First, since it says how the plan came.
                self.store.save_ledger(&trial)?;
                self.store.save_plan(taken)?;
            }
            Ok::<_, UpdateError>(())
        })?;
        let network_stays = {
            let mut state = self.state();
            let before = state.host.ledger.plan.clone();
            state.secrets = Arc::new(secrets);
            state.host.ledger.accept(plan, &self.host, &self.platform)?;
            state.conditions.remove("plan");
            state.network_stays(before.as_deref())
        };
        let current = self.state().host.ledger.plan.clone();
        self.plans.send_replace(current);
        self.wake.notify_one();
        // Each pass of its task starts a dozen processes.
        if !network_stays {
            self.network_wake.notify_one();
        }
        self.changed.notify_one();
        Ok(accepted)
    }

    /// Id of the platform whose containers are here: the one before, while members of it run on.
    #[must_use]
    pub fn acting_platform(&self) -> String {
        let state = self.state();
        let former = state.host.ledger.former(&self.platform);
        former.map_or_else(|| self.platform.clone(), |plan| plan.platform.clone())
    }

    /// The generation of this platform's plan that is acted on; zero = none yet.
    #[must_use]
    pub fn generation(&self) -> Generation {
        let state = self.state();
        match state.host.ledger.former(&self.platform) {
            Some(_) => Generation::default(),
            None => state.host.ledger.generation(),
        }
    }

    /// Writes the ledger as it is now.
    ///
    /// # Errors
    /// It cannot be written: what was to be done must not be done.
    pub async fn persist(&self) -> Result<(), String> {
        let _writing = self.writing.lock().await;
        let ledger = self.state().host.ledger.clone();
        let written = simulated::in_place(|| self.store.save_ledger(&ledger));
        written.map_err(|error| error.to_string())
    }

    /// Records on disk which of a member's volumes hold data, so that it never starts on one that is emptied later.
    ///
    /// Safety: this must not depend on Docker or on a coordinator. A running member initializes its volumes and passes its
    /// probes while Docker is not responding, and the plan that says `has_data` may never arrive.
    pub async fn record_data(&self, member: MemberId) {
        let known = self.state().host.ledger.volumes.get(&member).cloned();
        let Some(known) = known.filter(|known| !known.made.is_subset(&known.with_data)) else { return };
        let Some((plan, planned)) = self.planned(member) else { return };
        let with_data = self.volumes.check(&plan, &planned, Some(&known)).with_data;
        let changed = self.state().host.data_seen(member, with_data);
        if changed && let Err(error) = self.persist().await {
            tracing::error!(error, "cannot write the agent state");
            self.state().data_written = false;
        }
    }

    /// Says, in the name of one part of the agent, what an operator should know now.
    pub fn say(&self, who: &'static str, conditions: Vec<Condition>) {
        let mut state = self.state();
        if state.conditions.get(who).is_none_or(|said| *said != conditions) {
            state.conditions.insert(who, conditions);
            drop(state);
            self.changed.notify_one();
        }
    }

    /// Where a member's things are.
    #[must_use]
    pub fn places(&self, member: MemberId) -> Places {
        Places { files: self.files.of(member), data: self.volumes.of(member) }
    }

    /// The agent's state directory.
    #[must_use]
    pub fn state_dir(&self) -> &Path {
        &self.dir
    }

    /// The host paths that a member's options mount.
    #[must_use]
    pub fn sources(&self, member: MemberId) -> Sources {
        Sources {
            launcher: launcher::location(&self.dir, self.files.root()),
            variables: self.files.variables(member),
            members: self.volumes.root().to_owned(),
        }
    }

    /// Plan and member, if it is still planned.
    #[must_use]
    pub fn planned(&self, member: MemberId) -> Option<(Arc<HostPlan>, MemberPlan)> {
        let state = self.state();
        let plan = state.host.ledger.plan.clone()?;
        Some((plan, state.host.member(member)?.clone()))
    }

    /// For questions about a member.
    #[must_use]
    pub fn target(&self, member: MemberId) -> Target {
        let state = self.state();
        let planned = state.host.member(member);
        let container = state.seen.iter().find(|c| c.member == member);
        Target {
            address: planned.and_then(|member| member.addresses.first()).map(|first| first.address),
            container: container.map(|c| c.id.clone()),
            launcher: container.is_some_and(|c| c.setup.launcher),
            secrets: Arc::clone(&state.secrets),
        }
    }

    /// The complete report as of now.
    #[must_use]
    pub fn report(&self) -> Report {
        let state = self.state();
        // Safety: what was seen before a step ended may show what that step started as stopped, and an agent that has not
        // looked yet as having nothing: a coordinator would take either for a confirmed stop.
        let busy = state.host.busy.iter().copied().chain(state.unsure()).collect();
        let facts = Facts { busy: &busy, ..state.host.facts(&state.gates) };
        let probes = |member: MemberId| -> Vec<ProbeResult> {
            let of_member = state.probes.iter().filter(|((of, _), _)| *of == member);
            of_member.map(|(_, result)| result.clone()).collect()
        };
        let looked = state.engine.answering && state.looked.is_some();
        let seen = looked.then_some(state.seen.as_slice());
        // Numbers of members mean nothing to another platform: of those found here only the condition tells.
        let ours = state.host.plan().filter(|plan| plan.platform == self.platform);
        let members = ours.map(|plan| status(plan, seen, &facts, &state.steps, &probes));
        let said = state.conditions.values().flatten().chain(state.exchanged.values());
        let mut conditions: Vec<Condition> = said.cloned().collect();
        conditions.truncate(CONDITIONS_MAX);
        Report {
            boot: self.boot.clone(),
            generation: ours.map(|plan| plan.generation).unwrap_or_default(),
            // Safety: an engine that answers, and nobody in the list, would be the word that all of them are gone.
            engine: EngineStatus { answering: looked, ..state.engine.clone() },
            facts: state.facts.clone(),
            members: members.unwrap_or_default(),
            answers: state.host.ledger.answers(),
            conditions,
            images: self.images.held(),
            links: state.links.clone(),
            copies: ours.map(|plan| state.copy_reports(plan, self.clock.now())).unwrap_or_default(),
        }
    }
}

/// What runs here and belongs to the platform before.
fn found_members(plan: &HostPlan) -> Condition {
    let slots: Vec<String> = plan.members.iter().map(|member| member.slot.to_string()).collect();
    let text = format!(
        "found members that are not in the spec: {}; they belong to platform {} and keep running \
         unchanged, and no new member is placed on this host; see \
         docs/troubleshooting/control-plane-recovery.md",
        slots.join(", "),
        plan.platform
    );
    Condition { code: FOUND_MEMBERS.to_owned(), text }
}

/// Faults of an earlier agent go on, before anything is started. None lasts longer than it could: clocks are set.
fn resume_faults(host: &mut Host, now: Timestamp) {
    let latest = now.after(LASTS_MAX);
    for fault in &mut host.ledger.faults {
        fault.until = fault.until.min(latest);
    }
    let dark =
        host.ledger.faults.iter().filter(|fault| fault.what == FaultKind::Dark).map(|fault| fault.until);
    if let Some(until) = dark.max().filter(|until| *until > now) {
        host.hold_all(until);
    }
}

/// Waits at most this long, less if `wake` rings.
pub(crate) async fn pause(span: Duration, wake: &Notify) {
    tokio::select! {
        () = tokio::time::sleep(span) => {}
        () = wake.notified() => {}
    }
}

/// Waits for the next host plan, but no longer than `limit`.
pub(crate) async fn next_plan(plans: &mut watch::Receiver<Option<Arc<HostPlan>>>, limit: Option<Duration>) {
    drop(tokio::time::timeout(limit.unwrap_or(Duration::MAX), plans.changed()).await);
}
