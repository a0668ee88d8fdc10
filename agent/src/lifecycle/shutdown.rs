//! What happens when the system shuts down (ADR 62): the agent announces it, and then `muster-agent shutdown-hook` stops the
//! members that still run.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use futures::future::join_all;
use muster_model::ids::Name;
use muster_model::observed::{Condition, SHUTTING_DOWN};
use muster_model::plan::{HostPlan, StopSpec};
use muster_runtime::tasks::termination;
use tokio::time::timeout;

use crate::container::runtime::ContainerRuntime;
use crate::container::runtime::docker::DockerEngine;
use crate::container::status::ContainerStatus;
use crate::network::command::{self, CommandError};
use crate::shared::Shared;
use crate::state::store::Store;

/// Stop timeout of a container whose member is no longer in the plan.
const UNPLANNED_TIMEOUT_MS: u64 = 30_000;
/// The longest time for which the agent delays a shutdown. `TimeoutStopSec` of its unit must be longer.
const DELAY_MAX: Duration = Duration::from_secs(75);
/// It stops waiting once no leader has asked for more time for this long, which outlasts an election.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// systemd's `SystemState` during a shutdown.
const STOPPING: &str = "stopping";

async fn system_state() -> Result<String, CommandError> {
    let state = command::run("systemctl", &["show", "--property=SystemState", "--value"], "").await?;
    Ok(state.trim().to_owned())
}

/// If the system is shutting down, tells the leader, and returns when it has moved and stopped what it can.
pub async fn announce(shared: &Shared) {
    let has_members = shared.state().seen.iter().any(ContainerStatus::running);
    if has_members && system_state().await.is_ok_and(|system| system == STOPPING) {
        await_preparation(shared).await;
    }
}

async fn await_preparation(shared: &Shared) {
    tracing::info!("the system is shutting down; waiting for the coordinators to move primaries and apps");
    let text = "the system is shutting down".to_owned();
    shared.say("shutdown", vec![Condition { code: SHUTTING_DOWN.to_owned(), text }]);
    let progress =
        async { while timeout(PROGRESS_TIMEOUT, shared.shutdown_progress.notified()).await.is_ok() {} };
    if timeout(DELAY_MAX, progress).await.is_err() {
        tracing::warn!("the shutdown continues although its preparation has not finished");
    }
}

/// Waits for SIGTERM, then stops the members if systemd reports that the system is shutting down.
///
/// # Errors
/// The system state or the stored plan cannot be read, or a member could not be stopped.
pub async fn serve(state: &Path, docker: &str) -> anyhow::Result<()> {
    termination()?.await;
    let system = system_state()
        .await
        .context("cannot tell whether the system is shutting down, so members keep running")?;
    let Some(plan) = Store::new(state).plan()? else { return Ok(()) };
    stop_members(&system, &plan, DockerEngine::new(docker).as_ref()).await
}

/// Stops members in parallel, each with its own signal and timeout. Members of child services stop last: a PostgreSQL
/// primary needs its etcd to release the leader lock.
async fn stop_members(system: &str, plan: &HostPlan, docker: &dyn ContainerRuntime) -> anyhow::Result<()> {
    if system != STOPPING {
        tracing::info!(system, "the system is not shutting down; members keep running");
        return Ok(());
    }
    let mut running = docker.list(&plan.platform).await.context("cannot list the members to stop")?;
    running.retain(ContainerStatus::running);
    let (children, owners): (Vec<&ContainerStatus>, Vec<&ContainerStatus>) = running
        .iter()
        .partition(|one| running.iter().any(|other| is_child(&one.slot.service, &other.slot.service)));
    let mut failed = 0;
    for stage in [owners, children] {
        let stopped = join_all(stage.into_iter().map(|container| stop(container, plan, docker))).await;
        failed += stopped.into_iter().filter(|stopped| !stopped).count();
    }
    anyhow::ensure!(failed == 0, "{failed} of {} members could not be stopped", running.len());
    Ok(())
}

/// Child services are named `OWNER-SUFFIX`. An unrelated service with such a name only stops later than it could.
fn is_child(service: &Name, owner: &Name) -> bool {
    service.as_str().strip_prefix(owner.as_str()).is_some_and(|suffix| suffix.starts_with('-'))
}

async fn stop(container: &ContainerStatus, plan: &HostPlan, docker: &dyn ContainerRuntime) -> bool {
    let planned = plan.members.iter().find(|member| member.member == container.member);
    let spec = planned.map_or_else(
        || StopSpec { signal: "SIGTERM".to_owned(), timeout_ms: UNPLANNED_TIMEOUT_MS },
        |member| member.rendered.stop.clone(),
    );
    let result = docker.stop(&container.id, Some(&spec)).await;
    match &result {
        Ok(()) => tracing::info!(slot = %container.slot, "member stopped for shutdown"),
        Err(error) => tracing::error!(slot = %container.slot, %error, "cannot stop member"),
    }
    result.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::profile::{Places, container};
    use crate::container::runtime::fake::Fake;
    use crate::fixtures::{member, name, plan};

    /// A host that runs one member of each service, as containers `c1`, `c2`, ...
    async fn host(services: &[&str]) -> (HostPlan, Fake) {
        let members = (1..).zip(services).map(|(number, service)| {
            let mut member = member(number);
            member.slot.service = name(service);
            member
        });
        let (plan, docker) = (plan(1, members.collect()), Fake::default());
        let places = Places { files: "/files".into(), data: "/data".into() };
        for member in &plan.members {
            let id = docker.create(&container(&plan, member, &places, false)).await.unwrap();
            docker.start(&id).await.unwrap();
        }
        (plan, docker)
    }

    fn stops(docker: &Fake) -> Vec<String> {
        docker.calls().into_iter().filter(|call| call.starts_with("stop ")).collect()
    }

    #[tokio::test]
    async fn members_keep_running_unless_the_system_is_stopping() {
        let (plan, docker) = host(&["web"]).await;
        for system in ["running", "degraded", "starting", "maintenance", ""] {
            stop_members(system, &plan, &docker).await.unwrap();
        }
        assert_eq!(stops(&docker), [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_shutdown_waits_only_while_a_leader_asks_for_it_and_not_beyond_its_limit() {
        for (asked_s, expected_s) in [(0, 5), (20, 25), (600, 75)] {
            let dir = tempfile::tempdir().unwrap();
            let (agent, begin) = (crate::fixtures::agent(dir.path()), tokio::time::Instant::now());
            let leader = async {
                for _ in 0..asked_s {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    agent.shutdown_progress.notify_one();
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = await_preparation(&agent) => {}
                () = leader => {}
            }
            assert_eq!(begin.elapsed().as_secs(), expected_s);
            assert!(agent.report().conditions.iter().any(|it| it.code == SHUTTING_DOWN));
        }
    }

    #[tokio::test]
    async fn a_database_stops_before_its_etcd() {
        let (plan, docker) = host(&["pg-etcd", "pg", "pgadmin"]).await;
        stop_members("stopping", &plan, &docker).await.unwrap();
        assert_eq!(stops(&docker), ["stop c2", "stop c3", "stop c1"]);
    }

    #[tokio::test]
    async fn one_failure_does_not_leave_the_others_running() {
        let (plan, docker) = host(&["pg", "pg-etcd"]).await;
        docker.fail_at(0);
        let error = stop_members("stopping", &plan, &docker).await.unwrap_err();
        assert_eq!(error.to_string(), "1 of 2 members could not be stopped");
        assert_eq!(stops(&docker), ["stop c1", "stop c2"]);
    }
}
