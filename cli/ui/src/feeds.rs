//! Polls each view at a fixed rate for as long as any tab shows it, so that more tabs cause no more calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use futures::channel::{mpsc, oneshot};
use futures::future::LocalBoxFuture;
use muster_model::ids::{MemberId, Name, Slot};
use muster_model::view::{
    ActivityView, AuditView, CaView, EventView, HistoryView, OperationView, PlatformView, TopView, WhatIfView,
};
use tokio::sync::watch;

use crate::{Backend, DrillResult, LogLine};

/// Polling stops when no tab has requested the view for this long.
const IDLE: Duration = Duration::from_secs(5);
/// How long an unused view is kept, to be shown if it cannot be read again.
const KEPT: Duration = Duration::from_secs(600);
/// How long a page waits for a view whose polling has just started.
const FIRST: Duration = Duration::from_millis(300);

type Reply<'a, V> = LocalBoxFuture<'a, anyhow::Result<V>>;
/// Work for the task that owns the backend, whose futures are not `Send`.
pub type Job = Box<dyn for<'a> FnOnce(&'a dyn Backend) -> LocalBoxFuture<'a, ()> + Send>;
type Fetch<K, V> = for<'a> fn(&'a dyn Backend, K) -> Reply<'a, V>;

/// The latest result of one poller.
pub struct Latest<V> {
    /// The last value that was read, and when. This clock continues while a laptop sleeps.
    pub value: Option<(Arc<V>, SystemTime)>,
    /// Why the last read failed.
    pub error: Option<String>,
}

impl<V> Latest<V> {
    pub fn get(&self) -> Option<&V> {
        self.value.as_ref().map(|(value, _)| &**value)
    }

    pub fn age(&self) -> Duration {
        self.value.as_ref().and_then(|(_, at)| at.elapsed().ok()).unwrap_or_default()
    }
}

struct Poller<V> {
    latest: Latest<V>,
    requested: Instant,
    is_running: bool,
}

/// The pollers of one type of view.
pub struct Feed<K, V> {
    jobs: mpsc::UnboundedSender<Job>,
    period: Duration,
    fetch: Fetch<K, V>,
    pollers: Mutex<BTreeMap<K, watch::Sender<Poller<V>>>>,
}

impl<K: Ord + Clone + Send + 'static, V: Send + Sync + 'static> Feed<K, V> {
    fn new(jobs: &mpsc::UnboundedSender<Job>, period_ms: u64, fetch: Fetch<K, V>) -> Self {
        Self {
            jobs: jobs.clone(),
            period: Duration::from_millis(period_ms),
            fetch,
            pollers: Mutex::default(),
        }
    }

    /// The latest value. Unless `poll` is set, no call is made for it.
    pub async fn get(&self, key: K, poll: bool) -> Latest<V> {
        let poller = self.poller(key.clone());
        let starts = poll
            && poller.send_if_modified(|it| {
                it.requested = Instant::now();
                !std::mem::replace(&mut it.is_running, true)
            });
        let mut updates = poller.subscribe();
        if starts {
            let (fetch, period) = (self.fetch, self.period);
            self.jobs
                .unbounded_send(Box::new(move |backend| Box::pin(run(backend, fetch, key, period, poller))))
                .ok();
            tokio::time::timeout(FIRST, updates.changed()).await.ok();
        }
        let latest = &updates.borrow().latest;
        let error =
            if poll { latest.error.clone() } else { Some("Not available without a quorum.".to_owned()) };
        Latest { value: latest.value.clone(), error }
    }

    fn poller(&self, key: K) -> watch::Sender<Poller<V>> {
        let mut pollers = self.pollers.lock().unwrap_or_else(PoisonError::into_inner);
        pollers.retain(|other, poller| *other == key || poller.borrow().requested.elapsed() < KEPT);
        let new = || Poller {
            latest: Latest { value: None, error: None },
            requested: Instant::now(),
            is_running: false,
        };
        pollers.entry(key).or_insert_with(|| watch::Sender::new(new())).clone()
    }
}

async fn run<K: Clone, V>(
    backend: &dyn Backend,
    fetch: Fetch<K, V>,
    key: K,
    period: Duration,
    poller: watch::Sender<Poller<V>>,
) {
    while poller.borrow().requested.elapsed() < IDLE {
        let (next, result) = (tokio::time::sleep(period), fetch(backend, key.clone()).await);
        poller.send_modify(|it| match result {
            Ok(value) => {
                it.latest = Latest { value: Some((Arc::new(value), SystemTime::now())), error: None }
            }
            Err(error) => it.latest.error = Some(backend.describe(&error)),
        });
        next.await;
    }
    poller.send_modify(|it| it.is_running = false);
}

/// Everything that pages read.
pub struct Feeds {
    pub status: Feed<(), PlatformView>,
    pub events: Feed<(), Vec<EventView>>,
    pub audit: Feed<(), Vec<AuditView>>,
    pub operations: Feed<(), Vec<(OperationView, Option<DrillResult>)>>,
    pub certificates: Feed<(), CaView>,
    pub what_if: Feed<Name, WhatIfView>,
    pub usage: Feed<Name, TopView>,
    pub activity: Feed<Name, ActivityView>,
    pub history: Feed<Name, HistoryView>,
    pub logs: Feed<(Slot, MemberId), Vec<LogLine>>,
    jobs: mpsc::UnboundedSender<Job>,
}

impl Feeds {
    pub fn new(jobs: mpsc::UnboundedSender<Job>) -> Self {
        Self {
            status: Feed::new(&jobs, 750, |backend, ()| backend.status()),
            events: Feed::new(&jobs, 2_000, |backend, ()| backend.events()),
            audit: Feed::new(&jobs, 2_000, |backend, ()| backend.audit()),
            operations: Feed::new(&jobs, 2_000, |backend, ()| backend.operations()),
            certificates: Feed::new(&jobs, 5_000, |backend, ()| backend.certificates()),
            what_if: Feed::new(&jobs, 3_000, |backend, host| backend.what_if(host)),
            usage: Feed::new(&jobs, 3_000, |backend, service| backend.usage(service)),
            activity: Feed::new(&jobs, 5_000, |backend, service| backend.activity(service)),
            history: Feed::new(&jobs, 2_000, |backend, service| backend.history(service)),
            logs: Feed::new(&jobs, 1_500, |backend, (slot, member)| backend.logs(slot, member)),
            jobs,
        }
    }

    /// Makes one call, which completes even if the tab is closed.
    pub async fn call<V: Send + 'static>(
        &self,
        call: impl for<'a> FnOnce(&'a dyn Backend) -> Reply<'a, V> + Send + 'static,
    ) -> Result<V, String> {
        let (to, from) = oneshot::channel();
        let job: Job = Box::new(move |backend| {
            Box::pin(
                async move { drop(to.send(call(backend).await.map_err(|error| backend.describe(&error)))) },
            )
        });
        self.jobs.unbounded_send(job).ok();
        from.await.unwrap_or_else(|_| Err("The console is stopping.".to_owned()))
    }
}
