//! Batches of log lines or spans that wait for an agent to collect them.
//!
//! Every agent asks every coordinator. The agent on the coordinator's own host gets a batch at once, and any other agent
//! gets it if that one does not come. The choice needs neither a leader nor a quorum.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hyper::body::Bytes;
use muster_core::model::roles;
use muster_model::ids::HostId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::cluster::replica::Replica;

const BATCH_MAX: usize = 256 * 1024;
const QUEUED_MAX: usize = 2 * 1024 * 1024;
/// How long a batch is reserved for the agent on the coordinator's own host.
const HEAD_START: Duration = Duration::from_secs(3);
/// How long an agent has to acknowledge a batch before another one gets it.
const LEASE: Duration = Duration::from_secs(5);

/// One outbox for each signal.
#[derive(Debug, Clone)]
pub struct Outboxes {
    /// Log lines.
    pub logs: Outbox,
    /// Spans.
    pub traces: Outbox,
}

impl Outboxes {
    /// Empty ones. Sequence numbers start after `first`, which must differ between runs of the process.
    #[must_use]
    pub fn new(replica: &Replica, first: u64) -> Self {
        let outbox = |role| {
            let queue = Mutex::new(Queue { last: first, ..Queue::default() });
            Outbox { role, replica: replica.clone(), shared: Arc::new((queue, Notify::new())) }
        };
        Self { logs: outbox(roles::LOGS), traces: outbox(roles::TRACES) }
    }

    /// The outbox of the signal with this name.
    #[must_use]
    pub fn named(&self, signal: &str) -> Option<&Outbox> {
        [&self.logs, &self.traces].into_iter().find(|outbox| outbox.role == signal)
    }
}

/// The batches of one signal.
#[derive(Debug, Clone)]
pub struct Outbox {
    role: &'static str,
    replica: Replica,
    shared: Arc<(Mutex<Queue>, Notify)>,
}

impl Outbox {
    /// Whether the platform has a store for this signal.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.replica.state().spec().is_some_and(|spec| roles::holder(spec, self.role).is_some())
    }

    /// Queues a batch, dropping the oldest ones if the outbox is full. False if it is too large or is not wanted.
    pub fn push(&self, data: Vec<u8>) -> bool {
        let accepted = data.len() <= BATCH_MAX && self.is_wanted();
        if accepted {
            self.queue().push(data.into(), Instant::now());
            self.shared.1.notify_waiters();
        }
        accepted
    }

    /// Removes the batch that this agent has `received`, and waits until there is another one for it.
    pub async fn collect(&self, host: &HostId, is_preferred: bool, received: u64) -> (u64, Bytes) {
        if self.queue().acknowledge(host, received) {
            self.shared.1.notify_waiters();
        }
        loop {
            let changed = self.shared.1.notified();
            let taken = self.queue().take(host, is_preferred, Instant::now());
            match taken {
                Ok(batch) => return batch,
                Err(Some(again)) => drop(tokio::time::timeout_at(again, changed).await),
                Err(None) => changed.await,
            }
        }
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.shared.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug, Default)]
struct Queue {
    batches: VecDeque<Batch>,
    last: u64,
}

#[derive(Debug)]
struct Batch {
    sequence: u64,
    data: Bytes,
    queued: Instant,
    lease: Option<(HostId, Instant)>,
}

impl Queue {
    fn push(&mut self, data: Bytes, now: Instant) {
        self.last += 1;
        self.batches.push_back(Batch { sequence: self.last, data, queued: now, lease: None });
        while self.batches.iter().map(|batch| batch.data.len() + size_of::<Batch>()).sum::<usize>()
            > QUEUED_MAX
        {
            self.batches.pop_front();
        }
    }

    fn acknowledge(&mut self, host: &HostId, received: u64) -> bool {
        let is_held = |batch: &Batch| batch.lease.as_ref().is_some_and(|(holder, _)| holder == host);
        let done = self.batches.front().is_some_and(|batch| batch.sequence == received && is_held(batch));
        done && self.batches.pop_front().is_some()
    }

    /// The oldest batch, or else the time at which this agent may have it.
    fn take(
        &mut self,
        host: &HostId,
        is_preferred: bool,
        now: Instant,
    ) -> Result<(u64, Bytes), Option<Instant>> {
        let batch = self.batches.front_mut().ok_or(None)?;
        let from = match &batch.lease {
            Some((holder, since)) if holder != host => *since + LEASE,
            None if !is_preferred => batch.queued + HEAD_START,
            _ => now,
        };
        if now < from {
            return Err(Some(from));
        }
        batch.lease = Some((host.clone(), now));
        Ok((batch.sequence, batch.data.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> HostId {
        HostId::new(format!("{number:016x}")).unwrap()
    }

    #[test]
    fn a_batch_goes_to_the_local_agent_and_to_another_only_if_that_one_fails() {
        let (mut queue, now, local, other) = (Queue::default(), Instant::now(), host(1), host(2));
        assert_eq!(queue.take(&local, true, now), Err(None));
        queue.push("one".into(), now);
        queue.push("two".into(), now);
        assert_eq!(queue.take(&other, false, now), Err(Some(now + HEAD_START)));
        assert_eq!(queue.take(&local, true, now), Ok((1, "one".into())));
        assert_eq!(queue.take(&local, true, now), Ok((1, "one".into())), "its reply was lost");
        assert!(!queue.acknowledge(&other, 1) && !queue.acknowledge(&local, 2));
        assert_eq!(queue.take(&other, false, now + HEAD_START), Err(Some(now + LEASE)));
        assert_eq!(queue.take(&other, false, now + LEASE), Ok((1, "one".into())));
        assert!(queue.acknowledge(&other, 1));
        assert_eq!(queue.take(&other, false, now + LEASE), Ok((2, "two".into())));
    }

    #[test]
    fn the_oldest_batches_are_dropped_when_nobody_collects() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        for _ in 0..100 {
            queue.push(vec![0; BATCH_MAX].into(), now);
        }
        assert_eq!(queue.take(&host(1), true, now).unwrap().0, 94);
    }

    #[test]
    fn nothing_is_queued_without_a_store() {
        let outboxes = Outboxes::new(&Replica::default(), 0);
        assert!(!outboxes.named("logs").unwrap().push(b"line".to_vec()));
        assert!(outboxes.named("metrics").is_none());
    }
}
