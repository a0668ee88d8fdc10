//! Copies the unsent end of a container's log before the container is removed. It never waits for a store.

use std::collections::VecDeque;
use std::time::Duration;

use futures::StreamExt;

use crate::container::runtime::LogRange;
use crate::shared::Shared;
use crate::shared::log_progress::{Removed, size_of_entry};

const LINES: u32 = 1000;
const BYTES_MAX: usize = 256 << 10;
/// The longest delay of a removal.
const DEADLINE: Duration = Duration::from_secs(1);

/// Returns at once if the platform has no log store.
pub async fn keep_last_lines(shared: &Shared, container: &str) {
    if shared.logs.lock().positions.is_empty() {
        return;
    }
    let Some(source) = super::sources(shared).into_iter().find(|source| source.container == container) else {
        return;
    };
    let mut entries = VecDeque::new();
    let read = async {
        let mut log = shared.runtime.log_entries(container, LogRange::last(LINES));
        let mut bytes = 0;
        while let Some(Ok(entry)) = log.next().await {
            let mut progress = shared.logs.lock();
            if progress.is_sent(container, &entry) {
                continue;
            }
            bytes += size_of_entry(&entry);
            entries.push_back(entry);
            while bytes > BYTES_MAX
                && let Some(oldest) = entries.pop_front()
            {
                bytes -= size_of_entry(&oldest);
                progress.dropped += 1;
            }
        }
    };
    tokio::time::timeout(DEADLINE, read).await.ok();
    if !entries.is_empty() {
        shared.logs.lock().add_removed(Removed { source, entries });
    }
}
