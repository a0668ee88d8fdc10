//! Removes a crashed container so that its member starts in a new one, and keeps the end of its log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use muster_model::ids::MemberId;
use muster_runtime::simulated;

use crate::container::runtime::{LogEntry, LogRange};
use crate::decide::host::Outcome;
use crate::reconcile::step_error::StepError;
use crate::shared::Shared;
use crate::storage::volumes::is_written;

const LINES: u32 = 1_000;
const BYTES_MAX: usize = 128 << 10;
/// The longest delay of a renewal. Docker's log file can be damaged after a power loss.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A container that has written to a `VOLUME` of its image stays: a new one would start without that data.
pub(super) async fn renew(shared: &Shared, member: MemberId, container: &str) -> Result<Outcome, StepError> {
    let volumes = shared.runtime.image_volumes(container).await?;
    let has_data =
        simulated::blocking(move || volumes.iter().any(|volume| is_written(volume).unwrap_or(true)));
    if has_data.await.unwrap_or(true) {
        tracing::warn!(%member, "the container is not renewed, because it has data in a VOLUME of its image");
        return Ok(Outcome::Guarded("the image's volumes have no data".to_owned()));
    }
    let log = last_lines(shared, member, container).await;
    crate::telemetry::logs::keep_last_lines(shared, container).await;
    shared.runtime.remove(container).await?;
    Ok(Outcome::Renewed(log))
}

/// The end of the output of this container and of those before it.
async fn last_lines(shared: &Shared, member: MemberId, container: &str) -> Arc<[LogEntry]> {
    let earlier = shared.state().host.memory.get(&member).and_then(|memory| memory.earlier_log.clone());
    let mut entries: VecDeque<LogEntry> = earlier.unwrap_or_default().iter().cloned().collect();
    let mut bytes: usize = entries.iter().map(|entry| entry.data.len()).sum();
    let read = async {
        let mut log = shared.runtime.log_entries(container, LogRange::last(LINES));
        while let Some(Ok(entry)) = log.next().await {
            bytes += entry.data.len();
            // A slice would keep the whole buffer of Docker's response alive.
            entries.push_back(LogEntry { data: entry.data.to_vec().into(), ..entry });
            while (bytes > BYTES_MAX || entries.len() > LINES as usize)
                && let Some(oldest) = entries.pop_front()
            {
                bytes -= oldest.data.len();
            }
        }
    };
    tokio::time::timeout(READ_TIMEOUT, read).await.ok();
    entries.into_iter().collect()
}
