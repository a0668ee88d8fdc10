//! Collects the coordinators' log lines or spans, while the plan has a store for them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use muster_proto::agents::{CollectReply, CollectRequest};
use tokio::sync::{mpsc, watch};

use super::Context;
use super::coordinators::Coordinators;

/// Each request reserves a place, so there must be more places than coordinators.
const CAPACITY: usize = 12;
/// The wait after a failed request, and between two looks for new coordinators.
const PAUSE: Duration = Duration::from_secs(3);

/// The batches of all coordinators for one signal.
pub type Inbox = mpsc::Receiver<Batch>;

/// What one coordinator queued at once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The coordinator's name.
    pub coordinator: String,
    /// The coordinator's node id.
    pub node: u64,
    /// The name of the host with its address, if there is one.
    pub host: Option<String>,
    /// In the encoding of the signal.
    pub data: Vec<u8>,
}

/// Starts the task that fills an inbox.
pub(super) fn open<T: Send + Sync + 'static>(
    context: &Context,
    coordinators: &Arc<Coordinators>,
    signal: &'static str,
    mut plan: watch::Receiver<Option<T>>,
) -> Inbox {
    let (sender, inbox) = mpsc::channel(CAPACITY);
    let coordinators = Arc::clone(coordinators);
    context.spawn("telemetry inbox", async move {
        while plan.wait_for(Option::is_some).await.is_ok() {
            tokio::select! {
                never = from_all(&coordinators, signal, &sender) => match never {},
                () = sender.closed() => break,
                _ = async { plan.wait_for(Option::is_none).await.is_ok() } => {}
            }
        }
        Ok(())
    });
    inbox
}

async fn from_all(coordinators: &Coordinators, signal: &str, sender: &mpsc::Sender<Batch>) -> Infallible {
    let (mut running, mut polls) = (BTreeSet::new(), FuturesUnordered::new());
    loop {
        for address in coordinators.addresses().iter() {
            if running.insert(address.clone()) {
                polls.push(from_one(coordinators, address.clone(), signal, sender));
            }
        }
        tokio::select! {
            Some(address) = polls.next() => drop(running.remove(&address)),
            () = tokio::time::sleep(PAUSE) => {}
        }
    }
}

/// Returns the address once it is no longer a coordinator's.
async fn from_one(
    coordinators: &Coordinators,
    address: String,
    signal: &str,
    sender: &mpsc::Sender<Batch>,
) -> String {
    let mut received = 0;
    while coordinators.addresses().contains(&address) {
        // Reserved first: a batch that waited here unacknowledged would also be given to another agent.
        let Ok(place) = sender.reserve().await else { return std::future::pending().await };
        let request = CollectRequest { signal: signal.to_owned(), received };
        match coordinators.collect(&address, request).await {
            Ok(CollectReply { sequence: 0, .. }) => {}
            Ok(CollectReply { sequence, data, node, name, host }) => {
                received = sequence;
                let host = Some(host).filter(|host| !host.is_empty());
                place.send(Batch { coordinator: name, node, host, data: data.into() });
            }
            Err(status) => {
                tracing::debug!(address, signal, why = status.message(), "cannot collect telemetry");
                drop(place);
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
    address
}
