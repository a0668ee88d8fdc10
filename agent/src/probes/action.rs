//! Executes a plan's actions and releases after evaluating their guard.

use std::time::Duration;

use muster_model::plan::{Act, ActionSpec, Ask, Probe, ReleaseSpec};
use muster_model::time::Millis;

use crate::container::runtime::ContainerRuntime;
use crate::probes::request::{self, deadline, etcd};
use crate::shared::target::Target;

/// Why an action did not complete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ActionError {
    /// A guard failed, so nothing was attempted.
    Refused(String),
    /// Tried and failed, or its effect is not known.
    Failed(String),
}

/// Checks the action's guard, then runs the action and returns its response.
///
/// # Errors
/// The guard failed, or the action failed or timed out.
pub async fn action(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    spec: &ActionSpec,
) -> Result<String, ActionError> {
    if let Some(guard) = &spec.guard {
        request::check(runtime, target, guard).await.map_err(ActionError::Refused)?;
    }
    perform(runtime, target, &spec.run, deadline(spec.timeout_ms)).await.map_err(ActionError::Failed)
}

/// Releases a member's role. Call it only after a confirmed stop. `anyway` skips the guard.
///
/// # Errors
/// The guard or the release failed.
pub async fn release(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    spec: &ReleaseSpec,
    anyway: bool,
) -> Result<String, ActionError> {
    let limit = deadline(spec.timeout_ms);
    let both = async {
        if !anyway {
            request::check(runtime, target, &spec.guard).await.map_err(ActionError::Refused)?;
        }
        perform(runtime, target, &spec.act, limit).await.map_err(ActionError::Failed)
    };
    let late = |_| ActionError::Failed(format!("timed out after {limit:?}"));
    tokio::time::timeout(limit, both).await.map_err(late)?
}

/// Runs an action and returns its response.
///
/// # Errors
/// It failed or took longer than `limit`.
pub async fn perform(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    act: &Act,
    limit: Duration,
) -> Result<String, String> {
    let timeout_ms = Millis::from(limit).0;
    match act {
        Act::Http(http) => as_probe(runtime, target, Ask::Http(http.clone()), timeout_ms).await,
        Act::Exec { argv } => as_probe(runtime, target, Ask::Exec { argv: argv.clone() }, timeout_ms).await,
        Act::Resp(resp) => as_probe(runtime, target, Ask::Resp(resp.clone()), timeout_ms).await,
        Act::S3(ask) => as_probe(runtime, target, Ask::S3(ask.clone()), timeout_ms).await,
        Act::Signal { signal } => {
            let container = target.container.as_deref().ok_or("the member has no container")?;
            let sent = runtime.signal(container, signal).await;
            sent.map(|()| String::new()).map_err(|error| error.to_string())
        }
        Act::EtcdRevoke { endpoints, lease } => request::etcd_release::revoke(endpoints, lease, limit).await,
        Act::EtcdDelete { endpoints, key, value } => {
            let done = tokio::time::timeout(limit, etcd::delete(endpoints, key, value, limit)).await;
            let late = |_| format!("no response within {limit:?}");
            done.map_err(late)?.map(|()| format!("deleted {key}"))
        }
    }
}

async fn as_probe(
    runtime: &dyn ContainerRuntime,
    target: &Target,
    ask: Ask,
    timeout_ms: u64,
) -> Result<String, String> {
    let answer = request::ask(runtime, target, &Probe { timeout_ms, ask }).await;
    if answer.ok {
        return Ok(answer.body);
    }
    Err(match answer.code {
        Some(code) => format!("{code}: {}", answer.body),
        None => answer.body,
    })
}
