//! One-time tasks of a plan. Each is recorded before it starts, runs once, and runs in order per member.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::{MemberId, TaskId};
use muster_model::image::pin::Content;
use muster_model::observed::{TaskAnswer, TaskOutcome};
use muster_model::plan::{Ask, HostPlan, MemberPlan, Probe, Task, TaskKind};
use muster_model::time::Millis;
use muster_runtime::tasks::{OnError, TaskGroup};

use crate::container::last_lines::without_secrets;
use crate::container::profile;
use crate::container::runtime::{ContainerRuntime, NewContainer};
use crate::faults::injector;
use crate::probes::action::{self, ActionError};
use crate::probes::request::{self, cut, deadline};
use crate::shared::Shared;
use crate::storage::disk::Disk;

/// Time for a task to clean up after its own timeout.
const CLEANUP_GRACE: Duration = Duration::from_secs(30);
/// Longest restart delay that a drill can request.
const HOLD_MAX: Millis = Millis(600_000);

/// Starts the next task of each member that has none in progress.
pub async fn start_due(shared: &Arc<Shared>, group: &TaskGroup) {
    let mut started: Vec<Task> = Vec::new();
    {
        let mut state = shared.state();
        let planned = state.host.plan().map(|plan| plan.tasks.clone()).unwrap_or_default();
        for task in planned {
            let member = task.member;
            let exclusive = exclusive(&task.what);
            let is_busy =
                state.tasks_under_way.contains(&member) || (exclusive && state.host.busy.contains(&member));
            if !is_busy && state.host.ledger.begin_task(task.id) {
                state.tasks_under_way.insert(member);
                if exclusive {
                    state.host.busy.insert(member);
                }
                started.push(task);
            }
        }
    }
    if started.is_empty() {
        return;
    }
    if let Err(error) = shared.persist().await {
        // A task that is not recorded must not run.
        tracing::error!(error, "cannot write the agent state; no task is started");
        let mut state = shared.state();
        for task in &started {
            state.host.ledger.tasks.remove(&task.id);
            release_member(&mut state, task);
        }
        return;
    }
    for task in started {
        let shared = Arc::clone(shared);
        group.spawn("task", OnError::Log, async move {
            run_task(&shared, task).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Whether the member gets no step while this task runs.
const fn exclusive(what: &TaskKind) -> bool {
    matches!(what, TaskKind::OneShot { apart: false, .. } | TaskKind::Kill { .. } | TaskKind::KillHost { .. })
}

fn release_member(state: &mut crate::shared::State, task: &Task) {
    state.tasks_under_way.remove(&task.member);
    if exclusive(&task.what) {
        state.host.busy.remove(&task.member);
    }
}

async fn run_task(shared: &Shared, task: Task) {
    // The task's own timeout expires first, so that it can clean up.
    let limit = deadline(task.timeout_ms) + CLEANUP_GRACE;
    let outcome = match tokio::time::timeout(limit, attempt(shared, &task)).await {
        Ok(Ok(answer)) => TaskOutcome::Done { answer: cut(answer) },
        Ok(Err(ActionError::Refused(why))) => TaskOutcome::Refused { why: cut(why) },
        // Operations display this text, so secrets are removed.
        Ok(Err(ActionError::Failed(why))) => {
            TaskOutcome::Failed { why: cut(without_secrets(&why, &shared.state().secrets)) }
        }
        Err(_) => TaskOutcome::Failed { why: format!("timed out after {limit:?}") },
    };
    tracing::info!(task = %task.id, member = %task.member, ?outcome, "task");
    let answer = TaskAnswer { id: task.id, at: shared.clock.now(), outcome };
    {
        let mut state = shared.state();
        state.host.ledger.answer_task(answer);
        release_member(&mut state, &task);
    }
    if let Err(error) = shared.persist().await {
        tracing::error!(error, "cannot store the task result");
    }
    shared.changed.notify_one();
    shared.wake.notify_one();
}

/// Waits for the pinned image of a one-shot container, whose lookup or pull may have just started, and returns the member's plan.
async fn with_image(
    shared: &Shared,
    id: MemberId,
    image: Option<&str>,
    timeout: Duration,
) -> Result<(Arc<HostPlan>, MemberPlan), ActionError> {
    let expires = tokio::time::Instant::now() + timeout;
    loop {
        let (plan, member) =
            shared.planned(id).ok_or_else(|| ActionError::Failed("no such member".to_owned()))?;
        let pinned = match image {
            Some(image) => member.images.iter().rfind(|planned| planned.image == image),
            None => member.images.current.as_ref(),
        };
        let Some(pinned) = pinned else { return Ok((plan, member)) };
        if pinned.local_tag().is_some_and(|tag| shared.state().gates.images.contains(&tag)) {
            return Ok((plan, member));
        }
        if let Content::Unresolved { problem: Some(problem) } = &pinned.content {
            return Err(ActionError::Failed(format!("image {}: {problem}", pinned.image)));
        }
        if tokio::time::Instant::now() >= expires {
            return Err(ActionError::Failed(format!("image {} is not on this host yet", pinned.image)));
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

async fn attempt(shared: &Shared, task: &Task) -> Result<String, ActionError> {
    let failed = |text: &str| ActionError::Failed(text.to_owned());
    let runtime = shared.runtime.as_ref();
    let target = shared.target(task.member);
    if let Some(guard) = &task.guard {
        request::check(runtime, &target, guard).await.map_err(ActionError::Refused)?;
    }
    let (_, member) = shared.planned(task.member).ok_or_else(|| failed("no such member"))?;
    let limit = deadline(task.timeout_ms);
    match &task.what {
        TaskKind::Action { name } => {
            let action = member.rendered.actions.get(name);
            action::action(runtime, &target, action.ok_or_else(|| failed("no such action"))?).await
        }
        TaskKind::Act { act } => {
            action::perform(runtime, &target, act, limit).await.map_err(ActionError::Failed)
        }
        TaskKind::Exec { argv } => {
            let ask = Ask::Exec { argv: argv.clone() };
            let answer = request::ask(runtime, &target, &Probe { timeout_ms: task.timeout_ms, ask }).await;
            if answer.ok { Ok(answer.body) } else { Err(ActionError::Failed(answer.body)) }
        }
        TaskKind::OneShot { image, command, apart } => {
            let (plan, member) = with_image(shared, task.member, image.as_deref(), limit / 2).await?;
            if !apart && running(shared, task.member) {
                return Err(ActionError::Refused("the member is running".to_owned()));
            }
            if !apart {
                let known = shared.state().host.ledger.volumes.get(&task.member).cloned();
                shared.volumes.prepare(&plan, &member, known.as_ref()).map_err(ActionError::Failed)?;
            }
            let secrets = Arc::clone(&shared.state().secrets);
            shared.files.sync(&member, &secrets).map_err(|error| ActionError::Failed(error.to_string()))?;
            let places = shared.places(task.member);
            let mut wanted = profile::one_shot(&plan, &member, &places, image.as_deref(), command);
            if *apart {
                profile::replace_volumes_with_tmpfs(&mut wanted, &member);
            }
            run_one_shot(runtime, &wanted, task.id, limit).await
        }
        TaskKind::ReadFile { volume, path } => {
            shared.volumes.read_file(task.member, volume, path).map_err(ActionError::Failed)
        }
        TaskKind::FreeSpace => {
            let fill = Disk::new(&free_space_root(shared, &member)).fill().map_err(ActionError::Failed)?;
            Ok(fill.free.to_string())
        }
        TaskKind::EtcdRelease(release) => request::etcd_release::release(release, limit).await,
        TaskKind::Freeze { for_ms } => injector::freeze(shared, task.id, task.member, Millis(*for_ms)).await,
        TaskKind::KillHost { for_ms } => injector::emulate_power_loss(shared, Millis(*for_ms)).await,
        TaskKind::HostFault { fault, for_ms } => {
            injector::host_fault(shared, (task.id, &member), fault, Millis(*for_ms)).await
        }
        TaskKind::Kill { hold_ms } => kill(shared, task.member, Millis(*hold_ms)).await,
    }
}

/// Runs a one-shot container, and returns its output if it exits with 0.
async fn run_one_shot(
    runtime: &dyn ContainerRuntime,
    wanted: &NewContainer,
    id: TaskId,
    limit: Duration,
) -> Result<String, ActionError> {
    let ended = runtime.run_once(wanted, id, limit).await;
    let ended = ended.map_err(|error| ActionError::Failed(error.to_string()))?;
    let output = String::from_utf8_lossy(&ended.output).into_owned();
    if ended.code == 0 { Ok(output) } else { Err(ActionError::Failed(format!("{}: {output}", ended.code))) }
}

// Safety of this order: the hold is set before the signal, or the worker could restart the member first.
async fn kill(shared: &Shared, member: MemberId, hold: Millis) -> Result<String, ActionError> {
    if !running(shared, member) {
        return Err(ActionError::Refused("the member is not running".to_owned()));
    }
    let hold = Millis(hold.0.min(HOLD_MAX.0));
    if hold.0 > 0 {
        let until = shared.clock.now().after(hold);
        shared.state().host.memory.entry(member).or_default().hold(until);
    }
    let container = shared.target(member).container.unwrap_or_default();
    if let Err(error) = shared.runtime.signal(&container, "SIGKILL").await {
        // The kill failed, so a later crash is real and its restart must not be delayed.
        shared.state().host.memory.entry(member).or_default().held_until = None;
        return Err(ActionError::Failed(error.to_string()));
    }
    Ok("killed".to_owned())
}

fn running(shared: &Shared, member: MemberId) -> bool {
    shared.state().seen.iter().any(|container| container.member == member && container.running())
}

fn free_space_root(shared: &Shared, member: &MemberPlan) -> std::path::PathBuf {
    let root = shared.volumes.of(member.member);
    match member.rendered.volumes.first() {
        Some(volume) if root.exists() => profile::data_dir(&root, volume.name.as_str()),
        _ => shared.volumes.root().to_owned(),
    }
}
