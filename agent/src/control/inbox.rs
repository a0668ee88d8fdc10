//! Stores what the leader sends, in a task of its own: the session must continue while the disk is stalled.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_model::observed::Condition;
use muster_model::plan::HostPlan;
use muster_proto::agents::{Keepsake, PlanUpdate};
use muster_runtime::host_bundle::Kept;
use muster_runtime::secret::Secret;
use muster_runtime::simulated;
use muster_runtime::tasks::{OnError, TaskGroup};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::container::secrets::SecretMap;
use crate::shared::{Shared, UpdateError};
use crate::state::identity_dir::{Coordinator, Link};
use crate::state::persistent::Accepted;

/// What the disk refused is tried again after this time. The leader sends a plan only once.
const STORE_AGAIN: Duration = Duration::from_secs(10);

/// The newest message of each type that has not been stored. Each is complete, so it replaces the previous one.
#[derive(Default)]
pub struct Pending {
    pub plan: Option<PlanUpdate>,
    pub keepsake: Option<Keepsake>,
    pub coordinators: Option<Vec<String>>,
}

#[derive(Default)]
pub struct Inbox {
    pending: Mutex<Pending>,
    arrived: Notify,
}

impl Inbox {
    pub fn start(shared: &Arc<Shared>, link: &Arc<Link>, group: &TaskGroup) -> Arc<Self> {
        let inbox = Arc::new(Self::default());
        let (own, shared, link, token) =
            (Arc::clone(&inbox), Arc::clone(shared), Arc::clone(link), group.token());
        group.spawn("inbox", OnError::Shutdown, async move {
            token.run_until_cancelled(own.store(&shared, &link)).await;
            Ok::<_, Infallible>(())
        });
        inbox
    }

    pub fn put(&self, change: impl FnOnce(&mut Pending)) {
        change(&mut self.pending.lock().unwrap_or_else(PoisonError::into_inner));
        self.arrived.notify_one();
    }

    async fn store(&self, shared: &Shared, link: &Link) {
        let mut refused: Option<(PlanUpdate, Instant)> = None;
        let mut learned: Option<(Vec<String>, Instant)> = None;
        loop {
            self.arrived.notified().await;
            let pending = std::mem::take(&mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner));
            let due = refused.take_if(|(_, tried)| tried.elapsed() >= STORE_AGAIN).map(|(update, _)| update);
            if let Some(update) = pending.plan.or(due) {
                refused = take_plan(shared, link, update).await;
            }
            if let Some(keepsake) = pending.keepsake {
                keep(shared, keepsake).await;
            }
            learned.take_if(|(_, at)| at.elapsed() >= STORE_AGAIN);
            if let Some(addresses) =
                pending.coordinators.filter(|new| learned.as_ref().is_none_or(|(old, _)| old != new))
            {
                let coordinators =
                    addresses.iter().map(|address| Coordinator { address: address.clone(), key: None });
                if let Err(error) = simulated::in_place(|| link.learn(coordinators.collect())) {
                    tracing::warn!(%error, "cannot save the coordinator addresses");
                }
                learned = Some((addresses, Instant::now()));
            }
        }
    }
}

/// Returns the update and the time of this attempt if it could not be stored.
async fn take_plan(shared: &Shared, link: &Link, update: PlanUpdate) -> Option<(PlanUpdate, Instant)> {
    let plan: HostPlan = match serde_json::from_slice(&update.plan) {
        Ok(plan) => plan,
        Err(error) => {
            let text = format!(
                "cannot parse the host plan: {error}; upgrade this agent if it is older than the \
                 coordinators"
            );
            shared.say("plan", vec![Condition { code: "foreign-plan".to_owned(), text }]);
            return None;
        }
    };
    let generation = plan.generation;
    let secrets = update.secrets.iter().map(|(name, value)| (name.clone(), Secret::new(value.to_vec())));
    let secrets: SecretMap = secrets.collect();
    match shared.accept(plan, secrets).await {
        Ok(Accepted::Newer) => {
            tracing::info!(%generation, "plan accepted");
            shared.images.manager_wake.notify_one();
            shared.images.supply_wake.notify_one();
            if let Err(error) = link.adoption_done() {
                tracing::warn!(%error, "cannot record the adoption");
            }
        }
        Ok(Accepted::Same) => {}
        Err(UpdateError::Refused(error)) => tracing::warn!(%error, "plan rejected"),
        Err(error) => {
            tracing::error!(%error, "cannot store the plan");
            let text = format!("{error}; the host continues with its previous plan");
            shared.say("plan", vec![Condition { code: "plan-not-stored".to_owned(), text }]);
            return Some((update, Instant::now()));
        }
    }
    None
}

/// A failure is only logged: the leader sends another copy after the next change.
async fn keep(shared: &Shared, keepsake: Keepsake) {
    let Ok(body) = String::from_utf8(keepsake.body.to_vec()) else { return };
    let kept = Kept { incarnation: keepsake.incarnation, index: keepsake.index, body };
    if let Err(error) = shared.keep(kept).await {
        tracing::warn!(%error, "cannot store the recovery copy of the platform state");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    /// The leader sends a plan once.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_plan_that_the_disk_refused_is_kept_for_another_try() {
        let dir = tempfile::tempdir().unwrap();
        let (shared, link) = (fixtures::agent(dir.path()), fixtures::link(dir.path()));
        let plan = serde_json::to_vec(&fixtures::plan(1, Vec::new())).unwrap();
        let update = PlanUpdate { plan: plan.into(), ..PlanUpdate::default() };
        let in_the_way = dir.path().join("plan.json/full");
        std::fs::create_dir_all(&in_the_way).unwrap();
        let (kept, _) = take_plan(&shared, &link, update).await.expect("it can be stored later");
        assert_eq!(shared.generation().counter, 0);
        std::fs::remove_dir_all(in_the_way.parent().unwrap()).unwrap();
        assert_eq!(take_plan(&shared, &link, kept).await, None);
        assert_eq!(shared.generation().counter, 1);
    }
}
