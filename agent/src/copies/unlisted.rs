//! Removes the copies that the host plan does not list. A complete one is deleted only if its original is known to exist.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use muster_model::ids::MemberId;
use muster_model::plan::HostPlan;
use muster_model::time::{Millis, Timestamp};

use super::blocking;
use crate::decide::diff::may_stop;
use crate::shared::{Shared, next_plan};
use crate::storage::copy::remove;
use crate::storage::copy::store::{COPIES, Store};

const CHECK_EVERY: Duration = Duration::from_secs(5);
/// After being connected for this long, the agent has the leader's latest plan.
const CURRENT_AFTER: Millis = Millis::seconds(3);
/// How long the evidence counts. In a longer absence, the agent can have missed the loss of an original.
const VALID_FOR: Millis = Millis::seconds(30);

/// What the plans have said about the originals.
#[derive(Debug, Default)]
pub struct Evidence {
    /// The platform and incarnation of the plans. A restored control plane may not know where the data is.
    origin: (String, u64),
    /// The counter of the last plan.
    counter: Option<u64>,
    /// The first and the last check of the present connection to the leader.
    connected: Option<(Timestamp, Timestamp)>,
    /// When a current plan last said that the original exists.
    intact: BTreeMap<MemberId, Timestamp>,
}

impl Evidence {
    pub fn note(&mut self, plan: &HostPlan, is_connected: bool, now: Timestamp) {
        let origin = (plan.platform.clone(), plan.generation.incarnation);
        if self.origin != origin {
            *self = Self { origin, ..Self::default() };
        }
        let since = self.connected.filter(|(_, last)| now.since(*last) < VALID_FOR).map_or(now, |it| it.0);
        self.connected = is_connected.then_some((since, now));
        let has_arrived =
            self.counter.replace(plan.generation.counter).is_some_and(|it| it < plan.generation.counter);
        self.intact.retain(|_, at| now.since(*at) < VALID_FOR);
        for (member, order) in &plan.copies.receive {
            if order.may_be_last {
                self.intact.remove(member);
            } else if has_arrived || is_connected && now.since(since) >= CURRENT_AFTER {
                self.intact.insert(*member, now);
            }
        }
    }

    /// The members whose copies can be deleted.
    pub fn redundant(&self) -> Vec<MemberId> {
        self.intact.keys().copied().collect()
    }
}

pub async fn run(shared: &Arc<Shared>) {
    let (mut plans, mut evidence) = (shared.plans.subscribe(), Evidence::default());
    loop {
        let plan = plans.borrow_and_update().clone();
        if let Some(plan) = &plan {
            evidence.note(plan, shared.is_connected(), shared.clock.now());
        }
        let (agent, redundant, noted) = (Arc::clone(shared), evidence.redundant(), plan.clone());
        let swept = blocking(move || {
            // The evidence is about the plan that was noted, and the ledger can already have a later one.
            let is_unlisted = |id: MemberId| {
                let host = &agent.state().host;
                let plan = host
                    .plan()
                    .filter(|plan| noted.as_ref().is_some_and(|it| it.generation == plan.generation));
                plan.is_some_and(|plan| {
                    may_stop(plan, &host.ledger) && !plan.copies.receive.contains_key(&id)
                })
            };
            Ok(sweep(agent.state_dir(), is_unlisted, &redundant, agent.clock.now())?)
        });
        let is_done = swept.await == Ok(true) && plan.is_none_or(|plan| plan.copies.receive.is_empty());
        next_plan(&mut plans, (!is_done).then_some(CHECK_EVERY)).await;
    }
}

/// Deletes or quarantines the unlisted copies in the agent's directory `state`. Returns whether no copy is left.
pub fn sweep(
    state: &Path,
    is_unlisted: impl Fn(MemberId) -> bool,
    redundant: &[MemberId],
    now: Timestamp,
) -> io::Result<bool> {
    let discard = |entry: fs::DirEntry| {
        let member = entry.file_name().to_str().and_then(|name| name.parse().ok()).map(MemberId);
        if member.is_some_and(|member| !is_unlisted(member)) {
            return Ok(false);
        }
        if let Some(member) = member.filter(|member| !redundant.contains(member))
            && Store::open(&entry.path())?.quarantine(state, member, now)?
        {
            tracing::warn!(%member, "quarantined a standby copy whose original may be lost; see `muster data ls`");
        }
        // A part of a copy must never be found under its name.
        let doomed = entry.path().with_extension("deleted");
        fs::rename(entry.path(), &doomed)?;
        remove(&doomed).map(|()| true)
    };
    let outcomes: Vec<_> =
        fs::read_dir(state.join(COPIES)).into_iter().flatten().flatten().map(discard).collect();
    outcomes.into_iter().try_fold(true, |is_empty, is_gone| Ok(is_gone? && is_empty))
}
