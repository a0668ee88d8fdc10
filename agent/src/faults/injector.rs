//! Injects a drill's timed faults: a frozen container, an unreachable host, or a stopped daemon.
//! The agent reverts them on time without a coordinator, and persists them across its own restart.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::{MemberId, TaskId};
use muster_model::plan::{HOST_FAULT_DELAY, HostFault, HostPlan, MemberPlan};
use muster_model::time::Millis;
use muster_runtime::tasks::TaskGroup;

use crate::container::freezer;
use crate::faults::units::{self, Daemon};
use crate::network::drill;
use crate::probes::action::ActionError;
use crate::shared::{Shared, pause};
use crate::state::faults::{ActiveFault, FAULT_DURATION_MAX, FaultKind};

/// Interval of the expiry check, and so the longest time by which a fault can overrun.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// Freezes a member's container.
///
/// # Errors
/// The container is not running or cannot be frozen.
pub async fn freeze(
    shared: &Shared,
    task: TaskId,
    member: MemberId,
    lasts: Millis,
) -> Result<String, ActionError> {
    let switch = freezer::switch(first_process(shared, member).await?).map_err(ActionError::Failed)?;
    units::thaw_after(&switch, task, lasts.min(FAULT_DURATION_MAX)).await?;
    begin(shared, lasts, FaultKind::Frozen { switch }).await
}

/// Kills all members of this host and blocks their networks, for the `kill-host` drill.
///
/// # Errors
/// The fault could not be applied completely, and is reverted.
pub async fn emulate_power_loss(shared: &Shared, lasts: Millis) -> Result<String, ActionError> {
    begin(shared, lasts, FaultKind::Dark).await
}

/// Arms a fault that starts after [`HOST_FAULT_DELAY`] and ends without this agent.
///
/// # Errors
/// It could not be armed; then it does not start.
pub async fn host_fault(
    shared: &Shared,
    (task, member): (TaskId, &MemberPlan),
    fault: &HostFault,
    lasts: Millis,
) -> Result<String, ActionError> {
    let lasts = lasts.min(FAULT_DURATION_MAX);
    let total = Millis(HOST_FAULT_DELAY.0 + lasts.0);
    let armed = match fault {
        HostFault::Partition(partition) => {
            return begin(shared, total, FaultKind::Partition(partition.clone())).await;
        }
        HostFault::LosePackets => {
            drill::lose_packets(total).await.map_err(|error| ActionError::Failed(error.to_string()))
        }
        HostFault::StallDisk => units::stall_disk(shared.state_dir(), task, lasts).await,
        HostFault::HangProcess => {
            let port = member
                .rendered
                .ports
                .first()
                .ok_or_else(|| ActionError::Refused("the member has no port".to_owned()))?;
            units::hang(first_process(shared, member.member).await?, port.port, task, lasts).await
        }
        HostFault::StopDocker => units::stop_for(Daemon::Docker, task, lasts).await,
        HostFault::StopAgent => units::stop_for(Daemon::Agent, task, lasts).await,
        HostFault::KillCoordinator => units::stop_for(Daemon::Coordinator, task, lasts).await,
    };
    tracing::warn!(?fault, %lasts, ?armed, "injecting drill fault");
    armed.map(|()| "done".to_owned())
}

async fn first_process(shared: &Shared, member: MemberId) -> Result<u32, ActionError> {
    let container = shared
        .target(member)
        .container
        .ok_or_else(|| ActionError::Failed("the member is not running".to_owned()))?;
    shared.runtime.first_process(&container).await.map_err(|error| ActionError::Failed(error.to_string()))
}

// The fault is saved before it is applied, so that a restarted agent can revert it.
async fn begin(shared: &Shared, lasts: Millis, what: FaultKind) -> Result<String, ActionError> {
    let since = shared.clock.now();
    let fault = ActiveFault { since, until: since.after(Millis(lasts.0.min(FAULT_DURATION_MAX.0))), what };
    shared.state().host.ledger.faults.push(fault.clone());
    if let Err(error) = shared.persist().await {
        forget(shared, &fault);
        return Err(ActionError::Failed(error));
    }
    tracing::warn!(?fault, "injecting drill fault");
    let done = apply(shared, &fault).await;
    shared.fault_wake.notify_one();
    match done {
        Ok(()) => Ok("done".to_owned()),
        Err(error) => {
            // Expire the fault, so that the next check reverts it.
            let mut state = shared.state();
            for other in state.host.ledger.faults.iter_mut().filter(|other| **other == fault) {
                other.until = since;
            }
            if fault.what == FaultKind::Dark {
                state.host.hold_all(since);
            }
            drop(state);
            Err(ActionError::Failed(error))
        }
    }
}

async fn apply(shared: &Shared, fault: &ActiveFault) -> Result<(), String> {
    match &fault.what {
        FaultKind::Frozen { switch } => freezer::freeze(switch),
        FaultKind::Partition(partition) => {
            let ends = fault.until.since(shared.clock.now());
            drill::partition(partition, ends).await.map_err(|error| error.to_string())
        }
        FaultKind::Dark => {
            let plan = shared.state().host.plan().cloned().ok_or("this host has no plan")?;
            shared.state().host.hold_all(fault.until);
            cut(&plan, fault.until.since(shared.clock.now())).await?;
            kill_all(shared).await
        }
    }
}

async fn cut(plan: &HostPlan, lasts: Millis) -> Result<(), String> {
    drill::cut(&plan.network, lasts).await.map_err(|error| error.to_string())
}

async fn kill_all(shared: &Shared) -> Result<(), String> {
    let running: Vec<String> = {
        let state = shared.state();
        state.seen.iter().filter(|container| container.running()).map(|c| c.id.clone()).collect()
    };
    let kills = running.iter().map(|container| shared.runtime.signal(container, "SIGKILL"));
    let results = futures::future::join_all(kills).await;
    results.into_iter().find_map(Result::err).map_or(Ok(()), |error| Err(error.to_string()))
}

/// Reverts expired faults until the group is cancelled.
///
/// # Errors
/// Never: failures are retried.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    token.run_until_cancelled(reapply(&shared)).await;
    while !token.is_cancelled() {
        revert_expired(&shared).await;
        token.run_until_cancelled(pause(CHECK_PERIOD, &shared.fault_wake)).await;
    }
    Ok(())
}

/// Reapplies the isolation of an unexpired fault at startup, because a reboot or a flush may have removed its rules.
async fn reapply(shared: &Shared) {
    let (plan, faults) = {
        let state = shared.state();
        (state.host.plan().cloned(), state.host.ledger.faults.clone())
    };
    let now = shared.clock.now();
    for fault in faults.iter().filter(|fault| fault.what == FaultKind::Dark && fault.until > now) {
        if let Some(plan) = &plan
            && let Err(error) = cut(plan, fault.until.since(now)).await
        {
            tracing::error!(error, "cannot resume the drill fault");
        }
    }
}

async fn revert_expired(shared: &Shared) {
    let now = shared.clock.now();
    let over: Vec<ActiveFault> = {
        let state = shared.state();
        state.host.ledger.faults.iter().filter(|fault| fault.until <= now).cloned().collect()
    };
    for fault in over {
        let undone = match &fault.what {
            FaultKind::Frozen { switch } => freezer::thaw(switch),
            FaultKind::Dark | FaultKind::Partition(_) => {
                drill::lift().await.map_err(|error| error.to_string())
            }
        };
        if let Err(error) = undone {
            tracing::error!(?fault, error, "cannot revert the drill fault; will retry");
            continue;
        }
        tracing::warn!(?fault, "drill fault reverted");
        forget(shared, &fault);
        if let Err(error) = shared.persist().await {
            tracing::error!(error, "cannot write the agent state");
        }
        shared.wake.notify_one();
    }
}

fn forget(shared: &Shared, fault: &ActiveFault) {
    shared.state().host.ledger.faults.retain(|other| other != fault);
}
