//! Brings DNS zones and floating addresses to what the reconciler has chosen, and checks the public records.
//! Each duty of each gateway runs separately, so a slow provider delays nothing else.

mod challenge;
mod duty;
mod probe;
mod propagation;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context as _;
use futures::StreamExt as _;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use muster_core::facts::entry::EntryPoint;
use muster_core::reconcile::pass_over_holder;
use muster_core::state::Entry;
use muster_core::state::format::FORMAT_4;
use muster_model::ids::Name;
use muster_model::spec::declared_secret;
use muster_runtime::backoff::Backoff;
use muster_runtime::secret::Secret;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::duty::{Duty, Wanted};
use super::{Leader, TICK};
use crate::entry::{RateLimited, may_concern_host};

/// Results are read back this often, which finds expired tokens and a former leader's late requests.
const VERIFY_EVERY: Duration = Duration::from_secs(60);
/// The same once after a change.
const VERIFY_AFTER: Duration = Duration::from_secs(10);
const RETRY: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
/// Consecutive failures after which another host is chosen for a floating address.
const REFUSALS_MAX: u32 = 3;
const RECORD_ATTEMPTS: u32 = 20;

impl Leader {
    pub(super) async fn keep_entry_points(&self) {
        let (mut applied, mut running) = (self.parts.consensus.watch_applied(), FuturesUnordered::new());
        let mut workers: BTreeMap<(Name, Duty), (watch::Sender<Wanted>, AbortHandle)> = BTreeMap::new();
        loop {
            let state = self.parts.replica.state();
            let points = EntryPoint::all(&state).filter(|_| state.format >= FORMAT_4);
            let all: BTreeMap<_, _> = points
                .flat_map(|point| {
                    Duty::ALL.map(|duty| ((point.name.clone(), duty), duty.wanted(&state, &point)))
                })
                .collect();
            drop(state);
            workers
                .extract_if(.., |key, _| !all.contains_key(key))
                .for_each(|(_, (_, worker))| worker.abort());
            for (key, wanted) in all {
                let (sender, _) = workers.entry(key.clone()).or_insert_with(|| {
                    let (sender, receiver) = watch::channel(wanted.clone());
                    let (work, handle) = abortable(Box::pin(self.keep_duty(key, receiver)));
                    running.push(work);
                    (sender, handle)
                });
                sender.send_if_modified(|known| std::mem::replace(known, wanted) != *known);
            }
            tokio::select! {
                Some(_) = running.next() => {}
                _ = async { tokio::join!(applied.changed(), sleep(TICK / 2)) } => {}
            }
        }
    }

    async fn keep_duty(&self, (gateway, duty): (Name, Duty), mut changes: watch::Receiver<Wanted>) {
        let (mut backoff, mut is_new, mut failures) = (RETRY, true, 0_u32);
        loop {
            let wanted = changes.borrow_and_update().clone();
            let result = self.perform(&gateway, duty, &wanted, is_new || failures > 0).await;
            failures = if result.is_ok() {
                0
            } else if is_new {
                1
            } else {
                failures.saturating_add(1)
            };
            let demanded = result.as_ref().err().and_then(|error| error.downcast_ref::<RateLimited>()?.0);
            let earliest = Instant::now() + demanded.unwrap_or_default();
            let pause = match result {
                Ok(()) => {
                    backoff.reset();
                    if is_new { VERIFY_AFTER } else { VERIFY_EVERY }
                }
                Err(error) => {
                    self.record_entry(&gateway, |entry| duty.fail(entry, &error)).await.ok();
                    if let Wanted::Assignment { host, .. } = &wanted
                        && failures >= REFUSALS_MAX
                        && may_concern_host(&error)
                        && let Some(command) = pass_over_holder(&self.parts.replica.state(), &gateway, host)
                    {
                        self.propose_command(&command).await;
                    }
                    backoff.next_delay()
                }
            };
            is_new = timeout(pause, changes.changed()).await.is_ok();
            if is_new {
                backoff.reset();
            }
            sleep_until(earliest).await;
        }
    }

    /// Commits a change to a gateway's entry point.
    async fn record_entry(&self, gateway: &Name, change: impl Fn(&mut Entry)) -> anyhow::Result<()> {
        for attempt in 0..RECORD_ATTEMPTS {
            let command = EntryPoint::of(&self.parts.replica.state(), gateway)
                .context("the gateway was removed")?
                .command(&change);
            match command {
                Some(command) if !self.propose_command(&command).await => sleep(TICK / 10 * attempt).await,
                _ => return Ok(()),
            }
        }
        anyhow::bail!("the coordinators did not record the change")
    }

    fn provider_secret(&self, name: &Name) -> anyhow::Result<Secret<Vec<u8>>> {
        let (state, stored) = (self.parts.replica.state(), declared_secret(name));
        anyhow::ensure!(
            state.secrets.contains_key(&stored),
            "secret `{name}` is not set; run `muster secret set {name}`"
        );
        self.parts.authority.open(&state, &stored)
    }
}
