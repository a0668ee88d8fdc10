//! The agent's part in tracing: it records its own steps, exports them with the coordinators' spans, and relays OTLP from
//! containers.

mod export;
pub mod relay;

use std::convert::Infallible;

use muster_model::plan::TracesPlan;
use tokio::sync::watch;

use super::{Context, Inbox};
use crate::network::inside;

/// Runs until the future is dropped.
///
/// # Errors
/// Never.
pub async fn run(
    context: Context,
    plan: watch::Receiver<Option<TracesPlan>>,
    inbox: Inbox,
) -> Result<(), Infallible> {
    let relay = async {
        // A host that never has a trace store does not look for containers.
        if plan.clone().wait_for(Option::is_some).await.is_ok() {
            let (shared, relay) = (&context.shared, relay::Relay::new(plan.clone()));
            inside::keep(shared, relay, &shared.traces.start_wake, &context.group).await;
        }
    };
    tokio::join!(relay, export::run(&context, plan.clone(), inbox));
    Ok(())
}
