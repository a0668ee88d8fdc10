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
use muster_model::observed::{
    Condition, DiskReport, EngineStatus, FOUND_MEMBERS, HostFacts, ProbeResult, Report,
};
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
use crate::container::runtime::{ContainerRuntime, EngineError};
use crate::container::secrets::SecretMap;
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::diff::{Facts, Gates, Step};
use crate::decide::disk_health::DiskHealth;
use crate::decide::disk_stamp::Verification;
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
use crate::state::faults::{self, FAULT_DURATION_MAX, FaultKind};
use crate::state::persistent::{Accepted, PlanRefused};
use crate::state::secrets::{SecretStore, SecretsError};
use crate::state::store::Store;
use crate::storage::files::Files;
use crate::storage::volumes::Volumes;
use crate::storage::write_check;

/// Maximum number of conditions in a report.
const CONDITIONS_MAX: usize = 100;

/// Interval of the check whether a drill suspends this agent's session.
const SILENCE_POLL: Duration = Duration::from_millis(100);

/// The agent counts as connected for so long after an acknowledged heartbeat.
const CONNECTED_FOR: Millis = Millis::seconds(3);

/// Why a plan update had no effect.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    #[error(transparent)]
    Refused(#[from] PlanRefused),
    #[error("cannot store the plan: {0}")]
    Store(#[from] StateError),
    #[error("cannot store secrets: {0}")]
    Secrets(#[from] SecretsError),
}

/// The wall time at startup plus the monotonic time since, so that setting the system clock moves no deadline.
#[derive(Debug)]
pub struct SteadyClock {
    clock: SharedClock,
    offset_ms: u64,
}

impl SteadyClock {
    #[must_use]
    pub fn new(clock: SharedClock) -> Self {
        let offset_ms = clock.now_ms().saturating_sub(Millis::from(clock.monotonic()).0);
        Self { clock, offset_ms }
    }

    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp(self.offset_ms).after(self.clock.monotonic().into())
    }

    /// The system clock as it is set now.
    #[must_use]
    pub fn system(&self) -> Timestamp {
        Timestamp(self.clock.now_ms())
    }
}

/// The agent's mutable state, behind one lock.
pub struct State {
    pub host: Host,
    /// The last container listing. It is kept while Docker is unresponsive, so that probes continue.
    pub seen: Vec<ContainerStatus>,
    pub engine: EngineStatus,
    /// Gates of the last round.
    pub gates: Gates,
    /// Steps of the last round.
    pub steps: Vec<Step>,
    /// Last results by member and probe.
    pub probes: BTreeMap<(MemberId, String), ProbeResult>,
    /// Probes that have failed once since a success. Their last successful result is still reported.
    pub missed: BTreeSet<(MemberId, String)>,
    /// For each probe that runs or has failed, the start of its first request since a success.
    pub unanswered: BTreeMap<(MemberId, String), Timestamp>,
    /// The first process of running members, with the start of the run that it belongs to.
    pub processes: BTreeMap<MemberId, (ContainerPhase, u32)>,
    /// The conditions of running members whose system id differs from the one recorded for their data.
    pub exchanged: BTreeMap<MemberId, Condition>,
    pub secrets: Arc<SecretMap>,
    /// Conditions by reporting task.
    pub conditions: BTreeMap<&'static str, Vec<Condition>>,
    /// The last applied network plan, and the problems that remained.
    pub network: Option<(HostNetwork, Vec<Problem>)>,
    pub facts: HostFacts,
    /// The last measurements of the links to other hosts.
    pub links: Option<Links>,
    /// The links that are not known to be clean, with their lasting packet loss in percent.
    pub packet_loss: BTreeMap<HostId, u32>,
    /// The hosts that have not responded since a recent outage of this one.
    pub awaited: BTreeSet<HostId>,
    /// The result of the test writes.
    pub disk: DiskHealth,
    /// The last measurement of the disk space.
    pub disk_space: Option<DiskReport>,
    /// This host's part in the copies of volumes.
    pub copies: CopyReports,
    /// When the latest freeze for a standby copy ended, or will end at the latest, by container.
    pub frozen_until: BTreeMap<String, std::time::Instant>,
    /// The leases that the kernel enforces.
    pub leases: BTreeMap<MemberId, Lease>,
    /// Members with a task in progress.
    pub tasks_under_way: BTreeSet<MemberId>,
    /// The members of containers that Docker is starting. A new container is not in `seen` yet.
    pub starting: BTreeMap<String, MemberId>,
    /// Counts container exits and finished steps. A listing that started before the last of them is stale: a container that
    /// it shows as stopped may be running, and vice versa.
    pub turns: u64,
    /// The value of `turns` when the last complete listing started. `None` until one succeeds, and after a failure.
    pub listed_at_turn: Option<u64>,
    /// The value of `turns` when each member's last step ended. Its state is unknown until a later listing.
    pub acted: BTreeMap<MemberId, u64>,
    /// False while a change to the persistent state still has to be saved.
    pub is_saved: bool,
}

/// The state and resources that the agent's tasks share.
pub struct Shared {
    pub host: HostId,
    /// The platform's id.
    pub platform: String,
    /// Identifies this run of the agent.
    pub boot: BootId,
    pub runtime: Arc<dyn ContainerRuntime>,
    /// Rendered files.
    pub files: Files,
    /// Data directories.
    pub volumes: Volumes,
    pub clock: SteadyClock,
    /// Wakes the worker.
    pub wake: Notify,
    /// Notified when a network may have been removed, or the plan changes the network.
    pub network_wake: Notify,
    /// Notified when the leader sends its list of down hosts.
    pub down_wake: Notify,
    /// Which other hosts do not respond to ping.
    pub peers: Peers,
    /// Notified when a drill's fault starts.
    pub fault_wake: Notify,
    /// Notified when Docker is asked to start a container.
    pub start_wake: Notify,
    pub images: ImageMailbox,
    /// How far the members' logs have been sent.
    pub logs: LogProgress,
    /// The spans of this agent.
    pub traces: Recorder,
    /// Notified when the leader must learn of a change of the disk's fault before the next regular heartbeat.
    pub disk_changed: Notify,
    /// Notified when the report may have changed.
    pub changed: Notify,
    /// Whether the firewall rejects connections to a stopped member that releases its role.
    pub refuse_gone: AtomicBool,
    /// Whether the leader rejects this machine because another one holds a session with the same key.
    pub is_duplicate: watch::Sender<bool>,
    /// The host plan, for tasks that wait for the next one.
    pub plans: watch::Sender<Option<Arc<HostPlan>>>,
    /// When the leader last acknowledged a heartbeat, by [`Self::clock`].
    acknowledged: AtomicU64,
    /// Notified by each acknowledgement which says that the host's shutdown is being prepared.
    pub shutdown_progress: Notify,
    /// The state directory.
    dir: PathBuf,
    store: Store,
    secret_store: SecretStore,
    state: Mutex<State>,
    resets: Mutex<Tracker>,
    // Serializes writes, so that older state never overwrites newer state.
    writing: tokio::sync::Mutex<()>,
}

/// The identity of this agent process.
#[derive(Debug, Clone)]
pub struct Ours {
    pub host: HostId,
    /// The platform's id.
    pub platform: String,
    /// Identifies this run of the agent.
    pub boot: BootId,
}

impl State {
    /// Members for which the last listing may be stale, because a step ended after it started.
    pub fn stale_members(&self) -> impl Iterator<Item = MemberId> + '_ {
        let late = |(_, turn): &(&MemberId, &u64)| self.listed_at_turn.is_none_or(|listed| listed < **turn);
        self.acted.iter().filter(late).map(|(member, _)| *member)
    }

    /// The stops are added here, so that they always agree with the members' states in the same report.
    fn disk_report(&self) -> Option<DiskReport> {
        let ledger = &self.host.ledger;
        Some(DiskReport {
            stopped: ledger.disk_stops.values().map(|record| record.stop.clone()).collect(),
            outgrowing: ledger.outgrowing.keys().copied().collect(),
            ..self.disk_space.clone()?
        })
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

    /// Whether the plan's network is unchanged and was applied without a problem.
    fn network_stays(&self, before: Option<&HostPlan>) -> bool {
        let wanted = self.host.plan().map(|plan| &plan.network);
        let same_exits = self.host.plan().map(egress::let_out) == before.map(egress::let_out);
        let done = self.network.as_ref().filter(|(_, problems)| problems.is_empty()).map(|(done, _)| done);
        wanted == before.map(|plan| &plan.network) && wanted == done && same_exits
    }
}

impl Shared {
    /// Loads the state directory, and marks the unfinished tasks of the previous run as interrupted.
    ///
    /// # Errors
    /// A stored file cannot be read. It is never treated as empty.
    pub fn open(
        ours: Ours,
        state: &Path,
        files: Files,
        runtime: Arc<dyn ContainerRuntime>,
        clock: SharedClock,
    ) -> anyhow::Result<Arc<Self>> {
        let store = Store::new(state);
        let secret_store = SecretStore::open(state)?;
        let clock = SteadyClock::new(clock);
        let disk = Verification::new(write_check::read(state), clock.now());
        let mut host = Host { ledger: store.load()?, disk, ..Host::default() };
        host.ledger.resume(clock.now());
        resume_faults(&mut host, clock.now());
        // On a full disk the agent still supervises running members, but starts nothing that it cannot record.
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
            unanswered: BTreeMap::new(),
            processes: BTreeMap::new(),
            exchanged: BTreeMap::new(),
            secrets: Arc::new(secret_store.load()?),
            conditions: found.map(|found| ("adoption", vec![found])).into_iter().collect(),
            network: None,
            facts: HostFacts::default(),
            links: None,
            packet_loss: BTreeMap::new(),
            awaited: BTreeSet::new(),
            disk: DiskHealth::default(),
            disk_space: None,
            copies: CopyReports::default(),
            frozen_until: BTreeMap::new(),
            leases: BTreeMap::new(),
            tasks_under_way: BTreeSet::new(),
            starting: BTreeMap::new(),
            turns: 0,
            listed_at_turn: None,
            acted: BTreeMap::new(),
            is_saved: written.is_ok(),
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
            disk_changed: Notify::new(),
            peers: Peers::default(),
            fault_wake: Notify::new(),
            start_wake: Notify::new(),
            images: ImageMailbox::default(),
            logs: LogProgress::default(),
            traces: Recorder::default(),
            changed: Notify::new(),
            refuse_gone: AtomicBool::new(false),
            is_duplicate: watch::Sender::new(false),
            plans,
            acknowledged: AtomicU64::new(0),
            shutdown_progress: Notify::new(),
            dir: state.to_owned(),
            store,
            secret_store,
            state: Mutex::new(initial),
            resets: Mutex::default(),
            writing: tokio::sync::Mutex::new(()),
        }))
    }

    /// Locks the state. The guard must not be held across an await.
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

    /// The first process of a running container. Docker is asked only once for each run, because a failover needs all at once.
    ///
    /// # Errors
    /// Docker does not respond, or the container has stopped.
    pub async fn first_process(&self, container: &ContainerStatus) -> Result<u32, EngineError> {
        let known = self.state().processes.get(&container.member).cloned();
        if let Some((_, process)) = known.filter(|(run, _)| *run == container.state) {
            return Ok(process);
        }
        let process = self.runtime.first_process(&container.id).await?;
        self.state().processes.insert(container.member, (container.state.clone(), process));
        Ok(process)
    }

    /// Whether the leader has acknowledged a recent heartbeat.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.clock.now().since(Timestamp(self.acknowledged.load(Ordering::Relaxed))) < CONNECTED_FOR
    }

    /// Waits until a drill suspends this agent's session or, if `silent` is false, until none does.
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
                tokio::time::sleep(SILENCE_POLL).await;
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

    /// Records whether the leader rejects this machine as a duplicate. Only a change wakes the subscribers.
    pub fn set_duplicate(&self, value: bool) {
        self.is_duplicate.send_if_modified(|known| std::mem::replace(known, value) != value);
    }

    /// Locks the tracker of down hosts. The guard must not be held across an await.
    pub fn resets(&self) -> MutexGuard<'_, Tracker> {
        self.resets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records which other hosts are down and which addresses are fenced, according to the leader.
    pub fn set_down_hosts(&self, down: Vec<DownHost>, fenced: BTreeSet<Ipv4Addr>) {
        self.resets().fence(fenced);
        self.resets().set_down(down, self.clock.now());
        self.down_wake.notify_one();
    }

    /// Stores the recovery copy of the platform state, without interpreting it.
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
        // The lock keeps the plan and the secrets consistent.
        let _writing = self.writing.lock().await;
        let dir = self.dir.clone();
        simulated::blocking(move || bundle::read(&dir).map(|found| found.encode())).await?
    }

    /// Accepts a plan with its secrets. Both are stored before they take effect.
    ///
    /// # Errors
    /// The plan is foreign or outdated, or cannot be stored. The current plan stays in effect.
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
        // An additive plan keeps the members that it omits, and they still need their secrets.
        let mut secrets = secrets;
        if plan.additive_only {
            for (name, value) in self.state().secrets.iter() {
                secrets.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
        // Keep the task records: a restart before the plan is stored loads the old plan, whose tasks must not run twice.
        trial.tasks = begun;
        // Secrets can change under the same plan, which contains only their names.
        simulated::in_place(|| {
            self.secret_store.store(&secrets)?;
            if let Some(taken) = trial.plan.as_ref().filter(|_| accepted == Accepted::Newer) {
                // Saved first, because it records the plan's original hash and the accepting version.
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

    /// The platform whose containers the agent manages. After an adoption, it is the former one while that has members here.
    #[must_use]
    pub fn acting_platform(&self) -> String {
        let state = self.state();
        let former = state.host.ledger.former(&self.platform);
        former.map_or_else(|| self.platform.clone(), |plan| plan.platform.clone())
    }

    /// The generation of the current plan; zero until this platform has sent one.
    #[must_use]
    pub fn generation(&self) -> Generation {
        let state = self.state();
        match state.host.ledger.former(&self.platform) {
            Some(_) => Generation::default(),
            None => state.host.ledger.generation(),
        }
    }

    /// Saves the persistent state.
    ///
    /// # Errors
    /// The write failed. The caller must not perform the action that it wanted to record.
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
            self.state().is_saved = false;
        }
    }

    /// Replaces the conditions that the task `who` reports.
    pub fn say(&self, who: &'static str, conditions: Vec<Condition>) {
        let mut state = self.state();
        if state.conditions.get(who).is_none_or(|said| *said != conditions) {
            state.conditions.insert(who, conditions);
            drop(state);
            self.changed.notify_one();
        }
    }

    /// A member's directories on the host.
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

    /// The address, container and secrets for a member's probes and actions.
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
        // A stale listing can show a started member as stopped, and before the first listing all members appear absent. The
        // coordinator would take either as a confirmed stop.
        let busy = state.host.busy.iter().copied().chain(state.stale_members()).collect();
        let facts = Facts { busy: &busy, ..state.host.facts(&state.gates) };
        let probes = |member: MemberId| -> Vec<ProbeResult> {
            let of_member = state.probes.iter().filter(|((of, _), _)| *of == member);
            of_member.map(|(_, result)| result.clone()).collect()
        };
        let is_listed = state.engine.answering && state.listed_at_turn.is_some();
        let seen = is_listed.then_some(state.seen.as_slice());
        // Member ids are specific to a platform, so those of a former one are reported only as a condition.
        let ours = state.host.plan().filter(|plan| plan.platform == self.platform);
        let members = ours.map(|plan| status(plan, seen, &facts, &state.steps, &probes));
        let said = state.conditions.values().flatten().chain(state.exchanged.values());
        let mut conditions: Vec<Condition> = said.cloned().collect();
        conditions.truncate(CONDITIONS_MAX);
        Report {
            boot: self.boot.clone(),
            generation: ours.map(|plan| plan.generation).unwrap_or_default(),
            // A responsive Docker with an empty list would mean that all members are gone.
            engine: EngineStatus { answering: is_listed, ..state.engine.clone() },
            facts: HostFacts {
                restored: state.host.ledger.restored.clone(),
                unverified: state.host.disk.is_pending(),
                ..state.facts.clone()
            },
            members: members.unwrap_or_default(),
            answers: state.host.ledger.answers(),
            conditions,
            images: self.images.held(),
            links: state.links.clone(),
            copies: ours.map(|plan| state.copy_reports(plan, self.clock.now())).unwrap_or_default(),
            disk: state.disk_report().filter(|_| state.host.ledger.former(&self.platform).is_none()),
        }
    }
}

/// The condition that lists the members of the former platform.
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

/// Restores the previous run's faults before any member starts. Their end is capped, because the clock may have been set.
fn resume_faults(host: &mut Host, now: Timestamp) {
    let latest = now.after(FAULT_DURATION_MAX);
    for fault in &mut host.ledger.faults {
        fault.until = fault.until.min(latest);
    }
    let power_loss_ends =
        host.ledger.faults.iter().filter(|fault| fault.what == FaultKind::Dark).map(|fault| fault.until);
    if let Some(until) = power_loss_ends.max().filter(|until| *until > now) {
        host.hold_all(until);
    }
}

/// Sleeps for `span`, or until `wake` is notified.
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
