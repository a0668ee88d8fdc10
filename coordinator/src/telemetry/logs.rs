//! Passes the coordinator's own log lines to an agent, which sends them to the log store.

use std::convert::Infallible;
use std::time::Duration;

use muster_runtime::clock::next_tick;
use muster_runtime::telemetry::recent::{OWN, Taken};

use crate::shared::Parts;
use crate::shared::outbox::Outbox;

const EVERY: Duration = Duration::from_secs(1);
/// Bytes of text in one batch. With one more line, and escaped as JSON, it still fits in the outbox.
const BATCH: usize = 64 << 10;

/// Runs until it is dropped.
///
/// # Errors
/// Never.
pub async fn run(parts: Parts, outbox: Outbox) -> Result<(), Infallible> {
    let mut sending = false;
    loop {
        next_tick(EVERY).await;
        let was_sending = std::mem::replace(&mut sending, outbox.is_wanted());
        if sending {
            if !was_sending {
                OWN.start();
                tracing::info!("sending this coordinator's log to the log store");
            }
            for batch in batches(OWN.take()) {
                outbox.push(serde_json::to_vec(&batch).expect("plain data always has a JSON form"));
            }
        } else if parts.replica.state().platform.is_some() {
            // Until the state is loaded, the first lines may still be wanted.
            OWN.stop();
        }
    }
}

fn batches(taken: Taken) -> Vec<Taken> {
    let (mut full, mut batch, mut bytes) =
        (Vec::new(), Taken { dropped: taken.dropped, ..Taken::default() }, 0);
    for line in taken.lines {
        bytes += line.size();
        batch.lines.push_back(line);
        if bytes >= BATCH {
            full.push(std::mem::take(&mut batch));
            bytes = 0;
        }
    }
    full.extend(Some(batch).filter(|batch| !batch.lines.is_empty()));
    full
}
