//! Runs a sender or a receiver for each volume copy in the host plan (ADR 50).

mod capture;
mod link;
mod protocol;
mod receiver;
mod rsync;
mod sender;
mod source;
#[cfg(test)]
mod tests;
mod unlisted;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join};
use muster_model::ids::MemberId;
use muster_model::plan::{COPY_PORT, CopyProblem, Received};
use muster_model::time::Timestamp;
use muster_runtime::tasks::TaskGroup;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use self::receiver::{Call, Receiver};
use crate::shared::{Shared, next_plan};
use crate::storage::copy::keep::Owner;
use crate::storage::copy::remove;
use crate::storage::copy::store::Store;

/// Below the agent's state directory: the files that rsync sends after a freeze.
const SPOOL: &str = "spool";
const GREETING_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY: Duration = Duration::from_secs(1);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(join(follow_plans(&shared), unlisted::run(&shared))).await;
    Ok(())
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CopyProblem> + Send + 'static,
) -> Result<T, CopyProblem> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// A task, and the address of its peer. It ends when this is dropped.
struct Worker(AbortHandle, Ipv4Addr);

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn follow_plans(shared: &Arc<Shared>) {
    let spool = shared.state_dir().join(SPOOL);
    blocking(move || Ok(remove(&spool)?)).await.ok();
    let (mut plans, mut tasks, mut listener) = (shared.plans.subscribe(), JoinSet::new(), None);
    let mut senders: BTreeMap<MemberId, Worker> = BTreeMap::new();
    let mut receivers: BTreeMap<MemberId, (Worker, mpsc::Sender<Call>)> = BTreeMap::new();
    loop {
        let plan = plans.borrow_and_update().clone();
        let copies = plan.as_ref().map(|plan| plan.copies.clone()).unwrap_or_default();
        senders.retain(|id, Worker(_, to)| copies.send.get(id).is_some_and(|order| order.to == *to));
        receivers.retain(|id, (Worker(_, from), _)| {
            copies.receive.get(id).is_some_and(|order| order.from == Some(*from))
        });
        shared.report_copies(|reports| {
            reports.sent.retain(|id, _| senders.contains_key(id));
            reports.received.retain(|id, _| receivers.contains_key(id));
        });
        for (id, order) in copies.send {
            senders.entry(id).or_insert_with(|| {
                Worker(tasks.spawn(sender::run(Arc::clone(shared), id, order.to)), order.to)
            });
        }
        for (id, from) in copies.receive.iter().filter_map(|(id, order)| Some((*id, order.from?))) {
            receivers.entry(id).or_insert_with(|| {
                let (queue, calls) = mpsc::channel(1);
                (Worker(tasks.spawn(receive(Arc::clone(shared), id, calls)), from), queue)
            });
        }
        let address =
            plan.and_then(|plan| Some(plan.network.mesh.as_ref()?.address)).filter(|_| !receivers.is_empty());
        listener = match (listener, address) {
            // This fails until the mesh device has its address, and the sender reports it.
            (None, Some(address)) => TcpListener::bind((address, COPY_PORT)).await.ok(),
            (listener, address) => address.and(listener),
        };
        tokio::select! {
            () = next_plan(&mut plans, address.map(|_| RETRY)) => {}
            Some(_) = tasks.join_next() => {}
            Some(Ok((stream, peer))) = OptionFuture::from(listener.as_ref().map(TcpListener::accept)) => {
                let own = receivers.iter().filter(|(_, (Worker(_, from), _))| IpAddr::V4(*from) == peer.ip());
                let queues: BTreeMap<_, _> = own.map(|(id, (_, queue))| (*id, queue.clone())).collect();
                if !queues.is_empty() {
                    tasks.spawn(dispatch(stream, shared.clock.now(), queues));
                }
            }
        }
    }
}

async fn dispatch(mut stream: TcpStream, at: Timestamp, queues: BTreeMap<MemberId, mpsc::Sender<Call>>) {
    if let Ok(Ok(id)) = timeout(GREETING_TIMEOUT, stream.read_u64()).await
        && let Some(queue) = queues.get(&MemberId(id))
        && protocol::configure(&stream).is_ok()
        && let Ok(request) = protocol::read(&mut stream).await
    {
        queue.try_send(Call { stream, request, at }).ok();
    }
}

/// Serves a member's sender, and reports the copy.
async fn receive(shared: Arc<Shared>, member: MemberId, calls: mpsc::Receiver<Call>) {
    let owner = || {
        let plan = shared.plans.borrow().clone()?;
        Some(Owner { platform: plan.platform.clone(), slot: plan.copies.receive.get(&member)?.slot.clone()? })
    };
    let report = |stamp| {
        shared.report_copies(|reports| {
            _ = reports.received.insert(member, Received { stamp, has_images: false });
        });
    };
    let reuses = shared.plans.borrow().as_ref().and_then(|plan| plan.copies.receive.get(&member)?.reuses);
    if let Some(old) = reuses {
        let volumes = shared.volumes.clone();
        match blocking(move || Ok(volumes.reuse(old, member)?)).await {
            Ok(true) => tracing::info!(%member, old = %old.member, "the old volumes are the standby"),
            Ok(false) => {}
            Err(error) => tracing::warn!(%member, %error, "cannot reuse the old volumes as the standby"),
        }
    }
    let receiver = Receiver::new(shared.state_dir(), Store::path(shared.volumes.copies(), member));
    receiver.run(calls, owner, report).await;
}
