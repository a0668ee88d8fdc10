//! Runs a sender or a receiver for each volume copy in the host plan, and deletes other copies (ADR 50).

mod protocol;
mod receiver;
mod rsync;
mod sender;
mod source;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::future::{OptionFuture, join};
use muster_model::ids::MemberId;
use muster_model::plan::{COPY_PORT, CopyProblem};
use muster_runtime::tasks::TaskGroup;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::decide::diff::may_stop;
use crate::shared::{Shared, next_plan};
use crate::storage::copy::remove;

/// Below the agent's state directory: the files that were saved during a freeze.
const SPOOL: &str = "spool";
const GREETING_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(join(follow_plans(&shared), delete_unused(&shared))).await;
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
    let mut receivers: BTreeMap<MemberId, (Worker, mpsc::Sender<TcpStream>)> = BTreeMap::new();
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
                let (queue, connections) = mpsc::channel(1);
                (Worker(tasks.spawn(receiver::run(Arc::clone(shared), id, connections)), from), queue)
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
                    tasks.spawn(dispatch(stream, queues));
                }
            }
        }
    }
}

async fn dispatch(mut stream: TcpStream, queues: BTreeMap<MemberId, mpsc::Sender<TcpStream>>) {
    if let Ok(Ok(id)) = timeout(GREETING_TIMEOUT, stream.read_u64()).await
        && let Some(queue) = queues.get(&MemberId(id))
    {
        queue.try_send(stream).ok();
    }
}

async fn delete_unused(shared: &Arc<Shared>) {
    let mut plans = shared.plans.subscribe();
    loop {
        let agent = Arc::clone(shared);
        let deleted = blocking(move || {
            for entry in fs::read_dir(agent.volumes.copies()).into_iter().flatten().flatten() {
                let id = entry.file_name().to_str().and_then(|name| name.parse().ok()).map(MemberId);
                if id.is_none_or(|id| is_unused(&agent, id)) {
                    // A part of a copy must never be found under its name.
                    let doomed = entry.path().with_extension("deleted");
                    fs::rename(entry.path(), &doomed)?;
                    remove(&doomed)?;
                }
            }
            Ok(())
        });
        let retry = deleted.await.err().map(|_| RETRY * 10);
        next_plan(&mut plans, retry).await;
    }
}

fn is_unused(shared: &Shared, id: MemberId) -> bool {
    let host = &shared.state().host;
    host.plan().is_some_and(|plan| may_stop(plan, &host.ledger) && !plan.copies.receive.contains_key(&id))
}
