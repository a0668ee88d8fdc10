//! The coordinator's own metrics, logs and traces. Agents collect all three over the existing mTLS port.

pub mod logs;
pub mod metrics;
pub mod traces;

use std::convert::Infallible;
use std::future::Future;

use muster_runtime::metrics::ListenAddress;
use muster_runtime::tasks::OnError;

use crate::shared::Parts;

/// Starts the tasks of all three. The failure of one is logged, and affects nothing else.
pub fn start(parts: &Parts, listen: ListenAddress) {
    spawn(parts, "metrics", metrics::run(parts.clone(), listen));
    spawn(parts, "log export", logs::run(parts.clone(), parts.outboxes.logs.clone()));
    spawn(parts, "trace export", traces::run(parts.clone(), parts.outboxes.traces.clone()));
}

fn spawn(
    parts: &Parts,
    name: &'static str,
    task: impl Future<Output = Result<(), Infallible>> + Send + 'static,
) {
    let stop = parts.tasks.token();
    parts.tasks.spawn(
        name,
        OnError::Log,
        async move { stop.run_until_cancelled(task).await.unwrap_or(Ok(())) },
    );
}
