//! Gives running containers the priority of their class. Those of earlier versions lack it, and Docker can change no OOM score,
//! so this is repeated after each start of a container.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use muster_model::plan::Class;
use muster_model::time::Timestamp;
use muster_runtime::tasks::TaskGroup;

use crate::container::runtime::docker::DockerEngine;
use crate::container::runtime::{ContainerRuntime, EngineError};
use crate::container::status::ContainerPhase;
use crate::container::{freezer, priority};
use crate::shared::Shared;

const POLL: Duration = Duration::from_millis(500);
const RETRY: Duration = Duration::from_secs(5);

/// The start time, the class and the raised memory limit of running containers, by id.
type Running = BTreeMap<String, (Timestamp, Class, Option<u64>)>;

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, docker: Arc<DockerEngine>, group: TaskGroup) -> Result<(), Infallible> {
    Box::pin(group.token().run_until_cancelled(follow(&shared, &docker))).await;
    Ok(())
}

async fn follow(shared: &Shared, docker: &DockerEngine) {
    let mut done = Running::new();
    loop {
        let (running, mut pause) = (running(shared), POLL);
        done.retain(|id, applied| running.get(id) == Some(applied));
        for (id, (since, class, memory)) in running {
            if done.contains_key(&id) {
                continue;
            }
            match apply(docker, &id, class, memory).await {
                Ok(true) => {}
                Ok(false) | Err(EngineError::Gone(_)) => continue,
                Err(EngineError::NotAnswering(_)) => {
                    pause = RETRY;
                    break;
                }
                Err(error) => tracing::warn!(container = id, ?class, %error, "cannot set the priority"),
            }
            done.insert(id, (since, class, memory));
        }
        tokio::time::sleep(pause).await;
    }
}

/// A member without a class is left as it is.
fn running(shared: &Shared) -> Running {
    let state = shared.state();
    let classified = state.seen.iter().filter_map(|container| {
        let ContainerPhase::Running { since } = container.state else { return None };
        let member = state.host.member(container.member)?;
        Some((container.id.clone(), (since, member.class?, member.raised_memory)))
    });
    classified.collect()
}

/// False if the container is frozen: runc may thaw it during an update.
async fn apply(
    docker: &DockerEngine,
    id: &str,
    class: Class,
    memory: Option<u64>,
) -> Result<bool, EngineError> {
    let first = docker.first_process(id).await?;
    if freezer::is_frozen(first) {
        return Ok(false);
    }
    let scored = priority::set_oom_score(first, priority::oom_score(class));
    if let Some(bytes) = memory {
        docker.raise_memory(id, bytes).await?;
    }
    docker.set_class(id, class).await?;
    match scored {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(EngineError::Refused(format!("oom_score_adj: {error}")))
        }
        _ => Ok(true),
    }
}
