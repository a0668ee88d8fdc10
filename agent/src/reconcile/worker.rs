//! The reconcile loop: lists containers, calls `diff`, and starts the steps. It never waits for a step or a coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::ids::MemberId;
use muster_model::network::HostNetwork;
use muster_model::observed::{Condition, ENGINE_NOT_ANSWERING, EngineStatus, Refusal};
use muster_model::plan::{HostPlan, Lease, MemberPlan, Run};
use muster_model::time::Timestamp;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::time::Instant;

use crate::container::options::check_capabilities;
use crate::container::runtime::{Change, EngineError};
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::decide::diff::{Gates, Step, StepKind};
use crate::decide::host::Outcome;
use crate::decide::network_problem::{Problem, Stops};
use crate::reconcile::steps::execute;
use crate::reconcile::{crashes, tasks};
use crate::shared::{Shared, State};
use crate::storage::files::FilesError;

/// Longest time between two rounds, so that manual removals and edits are repaired well within 10 s.
const PERIOD: Duration = Duration::from_secs(4);
/// Longest time between two inspections of all containers and images, in case Docker's event about one was lost.
const INSPECT_PERIOD: Duration = Duration::from_secs(60);
/// Time between two rounds while Docker does not respond.
const UNRESPONSIVE_PERIOD: Duration = Duration::from_secs(1);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never: failures are reported and retried.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    let (mut depth, mut inspect_at) = (Depth::Inspect, Instant::now());
    loop {
        let plan = shared.state().host.ledger.plan.clone();
        let next = round_at(&shared, &group, depth).await;
        let woken = tokio::select! {
            biased;
            () = token.cancelled() => return Ok(()),
            () = shared.wake.notified() => true,
            () = tokio::time::sleep(next) => false,
        };
        let now = Instant::now();
        let inspect = if woken { !is_same_members(&shared, plan.as_deref()) } else { now >= inspect_at };
        depth = if inspect { Depth::Inspect } else { Depth::Compare };
        // Events are ignored during steps and lost while their stream reconnects, so a quiet period ends with an inspection.
        if woken {
            inspect_at = now;
        } else if inspect {
            inspect_at = now + INSPECT_PERIOD;
        }
    }
}

/// How much a round requests from Docker.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Every container and image.
    Inspect,
    /// Only the list of containers, unless that has changed or a step is due or has ended.
    Compare,
}

/// Whether a new plan with the same members has arrived. Its tasks, such as those of a failover, need no inspection.
fn is_same_members(shared: &Shared, before: Option<&HostPlan>) -> bool {
    let state = shared.state();
    let plans = state.host.plan().zip(before);
    plans.is_some_and(|(plan, before)| plan.generation != before.generation && plan.members == before.members)
}

/// Follows Docker's events: wakes the affected tasks, and handles container exits immediately. Reconnects when the stream ends.
///
/// # Errors
/// Never.
pub async fn watch_engine(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    while !token.is_cancelled() {
        let follow = async {
            let mut changes = shared.runtime.changes();
            while let Some(change) = changes.next().await {
                let should_wake = match change {
                    Change::Died { container, code } => !died(&shared, &group, &container, code).await,
                    Change::OutOfMemory { container } => {
                        crashes::out_of_memory(&shared, &container);
                        true
                    }
                    Change::Network => {
                        shared.network_wake.notify_one();
                        true
                    }
                    // While a step runs, it is the likely cause, and it wakes the worker when it ends. Any other change
                    // is noticed then, or within `PERIOD`.
                    Change::Container => shared.state().host.busy.is_empty(),
                };
                if should_wake {
                    shared.wake.notify_one();
                }
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
            // A full listing reveals the events that were missed.
            shared.wake.notify_one();
        };
        token.run_until_cancelled(follow).await;
    }
    Ok(())
}

/// Handles a container exit that Docker reported, without waiting for Docker's cleanup. Returns true if the member now
/// has a step in progress: that wakes the worker when it ends, and an earlier round would be useless.
pub async fn died(shared: &Arc<Shared>, group: &TaskGroup, container: &str, code: i64) -> bool {
    let (member, seen, gates, turn) = {
        let mut state = shared.state();
        // If a step has ended since the last listing, the listing is stale: a member that was just started would appear
        // to have crashed, and release its role while running. The next round handles the exit instead. Busy members
        // get no step in any case, so they are ignored here and a slow start blocks no other member.
        if state.stale_members().any(|member| !state.host.busy.contains(&member)) {
            return false;
        }
        let Some(dead) = state.seen.iter_mut().find(|c| c.id == container && c.running()) else {
            return false;
        };
        dead.state = ContainerPhase::Stopped { code };
        let member = dead.member;
        state.turns += 1;
        (member, state.seen.clone(), state.gates.clone(), state.turns)
    };
    let Some(decided) = decide(shared, turn, seen, gates, shared.clock.now()) else { return false };
    let follows = shared.state().host.busy.contains(&member);
    launch(shared, group, decided).await && follows
}

/// Inspects the containers and starts the resulting steps. Returns the time until the next round.
pub async fn round(shared: &Arc<Shared>, group: &TaskGroup) -> Duration {
    round_at(shared, group, Depth::Inspect).await
}

async fn round_at(shared: &Arc<Shared>, group: &TaskGroup, depth: Depth) -> Duration {
    let turn = shared.state().turns;
    let (seen, images) = match inventory(shared, depth).await {
        Ok(found) => found,
        Err(error) => {
            record_engine_status(shared, Err(&error));
            let members: Vec<MemberId> = shared.state().host.ledger.volumes.keys().copied().collect();
            for member in members {
                shared.record_data(member).await;
            }
            return UNRESPONSIVE_PERIOD;
        }
    };
    record_engine_status(shared, Ok(()));
    let Some(plan) = shared.state().host.ledger.plan.clone() else {
        let mut state = shared.state();
        state.seen = seen;
        state.listed_at_turn = Some(turn);
        drop(state);
        shared.changed.notify_one();
        return PERIOD;
    };
    // It reads the volumes, and a stalled disk must not block the heartbeats.
    let gates = simulated::in_place(|| gates(shared, &plan, &seen, images));
    let now = shared.clock.now();
    let Some(decided) = decide(shared, turn, seen, gates, now) else { return Duration::ZERO };
    shared.state().listed_at_turn = Some(turn);
    if !launch(shared, group, decided).await {
        return UNRESPONSIVE_PERIOD;
    }
    tasks::start_due(shared, group).await;
    until_next(&shared.state(), now)
}

/// Spawns the selected steps. Returns false if the agent state cannot be written; steps that must be recorded are then dropped.
async fn launch(shared: &Arc<Shared>, group: &TaskGroup, mut decided: Decided) -> bool {
    shared.changed.notify_one();
    report_refusals(shared, &decided.steps);
    crashes::examine(shared, group);
    let written = if decided.persist { shared.persist().await } else { Ok(()) };
    if let Err(error) = &written {
        abandon(shared, &mut decided, error);
    }
    for step in decided.to_run {
        let worker = Arc::clone(shared);
        group.spawn("step", OnError::Log, async move {
            run_steps(&worker, &step).await;
            Ok::<_, Infallible>(())
        });
    }
    written.is_ok()
}

/// Containers and images.
type Inventory = (Vec<ContainerStatus>, BTreeSet<String>);

/// The last inventory, if no step is in progress, is waiting, or has ended since it was taken.
fn settled_inventory(shared: &Shared) -> Option<Inventory> {
    let state = shared.state();
    let is_current = state.host.plan().is_some() && state.listed_at_turn == Some(state.turns);
    let is_settled = is_current && state.host.busy.is_empty() && state.steps.is_empty();
    is_settled.then(|| (state.seen.clone(), state.gates.images.clone()))
}

async fn inventory(shared: &Shared, depth: Depth) -> Result<Inventory, EngineError> {
    if depth == Depth::Compare
        && let Some((seen, images)) = settled_inventory(shared)
        && shared.runtime.is_unchanged(&shared.acting_platform(), &seen).await?
    {
        return Ok((seen, images));
    }
    if shared.state().engine.version.is_empty() {
        let version = shared.runtime.version().await?;
        shared.runtime.sweep(&shared.acting_platform()).await?;
        shared.state().engine.version = version;
    }
    let images = shared.runtime.images().await?.into_iter().collect();
    Ok((shared.runtime.list(&shared.acting_platform()).await?, images))
}

fn record_engine_status(shared: &Shared, response: Result<(), &EngineError>) {
    let mut state = shared.state();
    state.listed_at_turn = state.listed_at_turn.filter(|_| response.is_ok());
    if state.engine.answering != response.is_ok() {
        let since = shared.clock.now();
        let version = state.engine.version.clone();
        state.engine = EngineStatus { answering: response.is_ok(), since, version };
    }
    let since = state.engine.since;
    drop(state);
    let conditions = response.err().map(|error| {
        tracing::warn!(%error, "Docker did not respond");
        Condition {
            code: ENGINE_NOT_ANSWERING.to_owned(),
            text: format!(
                "Docker has not responded since {} ({error}); no member is started, stopped or \
                 considered failed; check `systemctl status docker`",
                utc(since)
            ),
        }
    });
    shared.say("engine", conditions.into_iter().collect());
}

/// Formats a time for a message.
fn utc(at: Timestamp) -> String {
    let seconds = i64::try_from(at.0 / 1000).unwrap_or(i64::MAX);
    let at = time::OffsetDateTime::from_unix_timestamp(seconds).ok();
    at.map_or_else(
        || "an unknown time".to_owned(),
        |at| format!("{} {:02}:{:02}:{:02} UTC", at.date(), at.hour(), at.minute(), at.second()),
    )
}

/// Evaluates the preconditions for starts, and repairs rendered files while doing so.
fn gates(shared: &Shared, plan: &HostPlan, seen: &[ContainerStatus], images: BTreeSet<String>) -> Gates {
    let (busy, known, secrets, network, disk_full) = {
        let state = shared.state();
        let known = state.host.ledger.volumes.clone();
        (
            state.host.busy.clone(),
            known,
            Arc::clone(&state.secrets),
            state.network.clone(),
            state.gates.disk_full,
        )
    };
    if !shared.state().gates.images.is_subset(&images) {
        shared.images.request_check();
    }
    let mut tags = plan.images().filter_map(|image| image.local_tag());
    if tags.any(|tag| !images.contains(&tag)) {
        shared.images.supply_wake.notify_one();
    }
    let mut gates = Gates { images, image_progress: shared.images.progress(), disk_full, ..Gates::default() };
    let mut kept: BTreeSet<MemberId> = seen.iter().map(|container| container.member).collect();
    let mut problems = Vec::new();
    inherit(shared, plan, &busy, &mut gates);
    option_gates(shared, plan, &mut gates);
    for member in &plan.members {
        let id = member.member;
        kept.insert(id);
        if (member.run == Run::Stopped && !gates.volumes_awaited.contains(&id)) || busy.contains(&id) {
            continue;
        }
        let running = seen.iter().any(|container| container.member == id && container.running());
        let user = shared.state().host.user(member);
        match shared.files.sync_as(member, user, &secrets) {
            Ok(due) if running => shared.state().host.reload_due(id, due),
            Ok(_) => {}
            Err(FilesError::SecretMissing(name)) => drop(gates.secrets_missing.insert(id, name)),
            Err(error @ FilesError::Variable { .. }) => {
                gates.options.insert(id, Refusal::Setup { problem: error.to_string() });
            }
            Err(error) => problems.push(Condition {
                code: "files".to_owned(),
                text: format!("cannot write the files of {}: {error}", member.slot),
            }),
        }
        let volumes = shared.volumes.check(plan, member, known.get(&id));
        let has_run = {
            let host = &shared.state().host;
            host.ledger.started.contains(&id)
                || host.memory.get(&id).is_some_and(|memory| memory.had_container)
        };
        if let Some(lost) = volumes.lost.or_else(|| shared.volumes.departed(plan, member, has_run)) {
            gates.volumes_lost.insert(id, lost);
        }
        let keeps_data = member.rendered.volumes.iter().any(|volume| !volume.may_be_empty);
        if keeps_data && volumes.with_data.is_empty() {
            gates.volumes_empty.insert(id);
        }
        let mut state = shared.state();
        if state.host.data_seen(id, volumes.with_data) {
            state.is_saved = false;
        }
        drop(state);
        let problem = network_problem(network.as_ref(), plan, member);
        gates.network.extend(problem.map(|problem| (id, problem)));
    }
    shared.files.keep_only(&kept);
    shared.say("files", problems);
    gates
}

/// Gives members the volumes that they inherit, also those that are planned as stopped.
fn inherit(shared: &Shared, plan: &HostPlan, busy: &BTreeSet<MemberId>, gates: &mut Gates) {
    for member in plan.members.iter().filter(|it| it.inherits.is_some() && !busy.contains(&it.member)) {
        match shared.volumes.inherit(plan, member) {
            Ok(()) => {
                let mut state = shared.state();
                if state.host.note_volumes(member.member) {
                    state.is_saved = false;
                }
            }
            Err(Refusal::VolumeLost { found }) => drop(gates.volumes_lost.insert(member.member, found)),
            Err(why) => drop(gates.options.insert(member.member, why)),
        }
    }
}

/// Finds capabilities that are not allowed, leases that are not enforced, and shared volumes that are not available.
fn option_gates(shared: &Shared, plan: &HostPlan, gates: &mut Gates) {
    for member in &plan.members {
        let has_lease = |leases: &BTreeMap<MemberId, Lease>| {
            leases
                .values()
                .any(|lease| member.addresses.iter().any(|own| lease.addresses.contains(&own.address)))
        };
        if has_lease(&plan.copies.leases) && !has_lease(&shared.state().leases) {
            gates.options.insert(
                member.member,
                Refusal::NetworkNotReady { problem: "its lease is being set up".to_owned() },
            );
        }
        if let Err(problem) = check_capabilities(&member.rendered.capabilities) {
            gates.options.insert(member.member, Refusal::Setup { problem });
        }
        for volume in member.rendered.options.shared_volumes.iter().filter(|_| member.run == Run::Running) {
            if let Some(why) = shared.volumes.unavailable(plan, volume) {
                gates.options.entry(member.member).or_insert(why);
                gates.volumes_awaited.insert(volume.owner);
            }
        }
    }
}

/// Why a member's networks or port rules are not in place. `network` is the result of the network task's last pass.
fn network_problem(
    network: Option<&(HostNetwork, Vec<Problem>)>,
    plan: &HostPlan,
    member: &MemberPlan,
) -> Option<String> {
    let networks = || member.addresses.iter().map(|a| &a.network);
    match network {
        Some((done, problems)) if *done == plan.network => {
            let needs_mesh = member.rendered.options.run_once && plan.network.mesh.is_some();
            let stops = |p: &&Problem| p.stops_member(networks()) || needs_mesh && p.stops == Stops::Jobs;
            problems.iter().find(stops).map(|p| p.text.clone())
        }
        _ if member.addresses.is_empty() => None,
        _ => Some("networks are being set up".to_owned()),
    }
}

/// The steps that a round has selected.
struct Decided {
    /// All steps, including waits.
    steps: Vec<Step>,
    /// The steps to execute; their members are marked as busy.
    to_run: Vec<Step>,
    /// The agent state must be written before they are executed.
    persist: bool,
    /// Members whose steps changed the persistent state.
    recorded: BTreeSet<MemberId>,
}

/// Records a container listing and selects the steps. Returns `None` if the listing is stale, because a step ended or a
/// container exited after it was requested.
///
/// Safety: a stale listing can show a container that was just started as stopped. That would count as a crash, and the
/// member would be released or started twice.
fn decide(
    shared: &Shared,
    turn: u64,
    seen: Vec<ContainerStatus>,
    gates: Gates,
    now: Timestamp,
) -> Option<Decided> {
    let mut state = shared.state();
    if state.turns != turn {
        return None;
    }
    let mut persist = state.host.observe(now, &seen) || !state.is_saved;
    let steps = state.host.steps(now, &seen, &gates);
    let to_run: Vec<Step> =
        steps.iter().filter(|step| !matches!(step.kind, StepKind::Wait { .. })).cloned().collect();
    let mut recorded = BTreeSet::new();
    for step in &to_run {
        if state.host.begin(step) {
            recorded.insert(step.member);
        }
    }
    persist |= !recorded.is_empty();
    state.is_saved = true;
    let running: BTreeSet<MemberId> = seen.iter().filter(|c| c.running()).map(|c| c.member).collect();
    state.probes.retain(|(member, _), _| running.contains(member));
    state.missed.retain(|(member, _)| running.contains(member));
    state.unanswered.retain(|(member, _), _| running.contains(member));
    state.processes.retain(|member, _| running.contains(member));
    state.exchanged.retain(|member, _| running.contains(member));
    state.gates = gates;
    state.steps.clone_from(&steps);
    state.seen = seen;
    Some(Decided { steps, to_run, persist, recorded })
}

/// Drops steps after the agent state could not be written. Only releases and restarts of members that ran before
/// remain: otherwise a full disk would keep the whole host down after a reboot.
fn abandon(shared: &Shared, decided: &mut Decided, error: &str) {
    tracing::error!(error, "cannot write the agent state; only members that ran before are started");
    let mut state = shared.state();
    state.is_saved = false;
    let recorded = &decided.recorded;
    decided.to_run.retain(|step| {
        let again = matches!(step.kind, StepKind::Start | StepKind::Release { .. });
        if again && !recorded.contains(&step.member) {
            return true;
        }
        if step.kind == StepKind::Start {
            // The next attempt must count as the first start again.
            state.host.ledger.started.remove(&step.member);
        }
        state.host.busy.remove(&step.member);
        false
    });
}

/// Executes a step and those that follow it without a new listing.
async fn run_steps(shared: &Arc<Shared>, step: &Step) {
    let mut next = Some(step.clone());
    while let Some(step) = next {
        next = run_step(shared, &step).await;
    }
}

/// Executes one step. Returns the step that follows it, which is already recorded.
async fn run_step(shared: &Arc<Shared>, step: &Step) -> Option<Step> {
    tracing::info!(member = %step.member, kind = ?step.kind, "starting step");
    let outcome = execute(shared, step).await;
    let mut decided = record_outcome(shared, step, &outcome);
    if decided.persist
        && let Err(error) = shared.persist().await
    {
        abandon(shared, &mut decided, &error);
    }
    let next = decided.to_run.pop();
    if next.is_some() {
        return next;
    }
    if matches!(outcome, Outcome::Done | Outcome::Made(_) | Outcome::Renewed(_) | Outcome::Released(_)) {
        shared.wake.notify_one();
    } else {
        shared.changed.notify_one();
        tokio::time::sleep(Duration::from_millis(100)).await;
        shared.wake.notify_one();
    }
    None
}

/// Records the outcome of a step. A new container is started immediately, because a listing would wait for Docker's
/// work on all other containers, and be discarded if another step ended meanwhile.
fn record_outcome(shared: &Shared, step: &Step, outcome: &Outcome) -> Decided {
    let mut state = shared.state();
    let now = shared.clock.now();
    state.turns += 1;
    let turn = state.turns;
    if !matches!(step.kind, StepKind::Attach { .. } | StepKind::Reload { .. }) {
        state.acted.insert(step.member, turn);
    }
    let persist = state.host.finish(now, step, outcome.clone());
    let start = match outcome {
        Outcome::Made(created) => start_of(&state, now, created),
        _ => None,
    };
    let mut recorded = BTreeSet::new();
    if let Some(start) = &start
        && state.host.begin(start)
    {
        recorded.insert(start.member);
    }
    let persist = persist || !recorded.is_empty();
    Decided { steps: Vec::new(), to_run: start.into_iter().collect(), persist, recorded }
}

/// The start step of a container that was just created, if `diff` selects one. Nothing else knows the container yet, so
/// Docker need not be queried.
fn start_of(state: &State, now: Timestamp, created: &ContainerStatus) -> Option<Step> {
    let (plan, member) = (state.host.plan()?, state.host.member(created.member)?);
    // The last round's gates omit the networks of members that were busy.
    if network_problem(state.network.as_ref(), plan, member).is_some() {
        return None;
    }
    let steps = state.host.steps(now, std::slice::from_ref(created), &state.gates);
    steps
        .into_iter()
        .find(|step| step.kind == StepKind::Start && step.container.as_ref() == Some(&created.id))
}

/// Reports as host conditions the refusals that an operator can fix.
fn report_refusals(shared: &Shared, steps: &[Step]) {
    let mut conditions = BTreeMap::new();
    for step in steps {
        let StepKind::Wait { why } = &step.kind else { continue };
        let (code, text) = match why {
            // The coordinators repair that, and report it.
            Refusal::VolumeLost { .. } if shared.state().host.ledger.has_older_data(step.member) => continue,
            // The member's status has the progress or the cause.
            Refusal::ImageMissing { detail, .. } if !detail.is_empty() => continue,
            // An archive has no digests, so only a registry can provide an image with such a name.
            Refusal::ImageMissing { image, .. } if image.contains("@sha256:") => (
                "image-missing",
                format!("image {image} is not on this host; run `docker pull {image}` on it"),
            ),
            Refusal::ImageMissing { image, .. } => (
                "image-missing",
                format!(
                    "image {image} is not on this host; run `muster image push {image}` on a machine \
                     that has it"
                ),
            ),
            Refusal::VolumeLost { found } => (
                "volume-lost",
                format!(
                    "{found}; the member is not started: mount or restore the directory, or replace the \
                     member"
                ),
            ),
            Refusal::Guard { .. }
            | Refusal::NetworkNotReady { .. }
            | Refusal::SecretMissing { .. }
            | Refusal::BackingOff { .. }
            | Refusal::Held { .. }
            | Refusal::DiskFull
            | Refusal::SharedVolumeMissing { .. }
            | Refusal::Setup { .. }
            | Refusal::Engine { .. } => continue,
        };
        conditions.insert(text.clone(), Condition { code: code.to_owned(), text });
    }
    shared.say("members", conditions.into_values().collect());
}

/// The time until the next back-off, hold or retry expires, at most `PERIOD`.
fn until_next(state: &State, now: Timestamp) -> Duration {
    let due = state.host.memory.values().flat_map(|memory| {
        let refused = memory.refused.as_ref().map(|(_, at)| *at);
        [Some(memory.next_start), memory.held_until, refused, memory.stays.as_ref().map(|(_, at)| *at)]
    });
    let soonest = due.flatten().filter(|at| *at > now).min();
    soonest.map_or(PERIOD, |at| Duration::from_millis(at.since(now).0 + 1).min(PERIOD))
}

#[cfg(test)]
#[path = "worker_tests.rs"]
mod tests;
