//! Reads the status from whichever coordinator responds first, and falls back to the last known one if none is current.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::{StreamExt, stream};
use muster_model::time::Millis;
use muster_model::view::{PlatformView, StaleCause};
use muster_proto::control::StatusRequest;
use muster_runtime::dial::{self, Endpoints};
use muster_runtime::rpc;
use tokio::time::{Instant, sleep};

use super::{Client, control, decode};
use crate::exit::{self, Exit};

/// How long the usual coordinator has before all are queried.
const HEAD_START: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_millis(50);
/// The time for slower coordinators, which may have a quorum, to respond.
const GATHER: Duration = Duration::from_millis(1_500);
/// A shorter loss of the quorum may be an election.
const ELECTION: Millis = Millis(1_700);
/// The same while a majority responds, and so can be expected to elect a leader.
const SLOW_ELECTION: Millis = Millis::seconds(10);
/// Only the leader knows the latest passes of a standby. It is queried if a copy seems older than this, and has this long.
const STANDBY_AGE: Millis = Millis::seconds(2);
const LEADER_WAIT: Duration = Duration::from_secs(1);

impl Client {
    /// The status, or else the newest one that a coordinator has, with `stale` set.
    ///
    /// # Errors
    /// No coordinator responded.
    pub async fn status_or_last_known(&self, retry_for: Duration) -> Result<PlatformView> {
        let view = Box::pin(self.first_status(retry_for)).await?;
        let latest = Box::pin(self.leaders_status(&view)).await;
        Ok(latest.unwrap_or(view))
    }

    /// The status with the true age of the standby copies, if `view` may lack that. Later calls go to the leader too.
    async fn leaders_status(&self, view: &PlatformView) -> Option<PlatformView> {
        let endpoint = self.tunnels.route(leader_for_standbys(view)?);
        if self.endpoints.list().first().map(String::as_str) == Some(endpoint) {
            return None;
        }
        let tls = self.tls.client_config().ok()?;
        let mut client = control(dial::channel(Endpoints::new([endpoint]), tls));
        let response = rpc::within(LEADER_WAIT, client.status(StatusRequest::default())).await.ok()?;
        self.endpoints.try_first(endpoint);
        self.disconnect();
        decode::<PlatformView>(response.get_ref()).ok()
    }

    async fn first_status(&self, retry_for: Duration) -> Result<PlatformView> {
        let mut stale = BTreeMap::new();
        let usual = async {
            let view = self.unchecked_status(retry_for).await?;
            // Each coordinator knows only its own disk, so wait for the others.
            if view.stale.is_some() {
                sleep(2 * GATHER).await;
            }
            anyhow::Ok(view)
        };
        let (endpoint, view) = tokio::select! {
            biased;
            result = Box::pin(usual) => match result {
                Err(error) if exit::of(&error) == Exit::Unreachable => newest(&stale).ok_or(error)?,
                Ok(view) if view.stale.is_some() => return Ok(newest(&stale).map_or(view, |(_, view)| view)),
                result => return result,
            },
            Some(found) = Box::pin(self.query_all(&mut stale)) => found,
        };
        self.endpoints.try_first(&endpoint);
        self.disconnect();
        if view.stale.is_none() && self.lacks_coordinators(&view) && self.connected().await.is_ok() {
            self.discover_coordinators(&view).await;
        }
        Ok(view)
    }

    async fn query_all(&self, stale: &mut BTreeMap<String, PlatformView>) -> Option<(String, PlatformView)> {
        let start = Instant::now();
        sleep(HEAD_START).await;
        let (endpoints, tls) = (self.endpoints.list(), self.tls.client_config().ok()?);
        let mut responses = stream::select_all(endpoints.iter().map(|endpoint| {
            let client = control(dial::channel(Endpoints::new([endpoint]), Arc::clone(&tls)));
            Box::pin(stream::repeat(client).then(move |mut client| async move {
                sleep(PAUSE).await;
                let request = StatusRequest { allow_stale: true, ..StatusRequest::default() };
                let response = rpc::within(rpc::CALL, client.status(request)).await;
                if response.is_err() {
                    sleep(super::PAUSE).await;
                }
                Some((endpoint.clone(), decode::<PlatformView>(response.ok()?.get_ref()).ok()?))
            }))
        }));
        while start.elapsed() < GATHER || !is_quorum_lost(stale, endpoints.len()) {
            match responses.next().await? {
                Some((endpoint, view)) if view.stale.is_none() => return Some((endpoint, view)),
                response => stale.extend(response),
            }
        }
        newest(stale)
    }
}

/// The leader's endpoint, if it may know of a newer standby copy.
fn leader_for_standbys(view: &PlatformView) -> Option<&str> {
    let mut standbys = view.services.iter().flat_map(|service| &service.standby);
    let may_lag = standbys.any(|standby| standby.as_of.is_some_and(|at| view.at.since(at) > STANDBY_AGE));
    let leader = view.coordinators.iter().find(|one| one.leader)?;
    (may_lag && view.stale.is_none()).then_some(leader.endpoint.as_str())
}

fn is_quorum_lost(stale: &BTreeMap<String, PlatformView>, queried: usize) -> bool {
    let Some((_, view)) = newest(stale) else { return false };
    if cannot_commit(&view) {
        return true;
    }
    let voters = || view.coordinators.iter().filter(|one| one.voter);
    // A new context knows only one coordinator, and the others may well be running.
    let unknown = voters().count().saturating_sub(queried);
    let has_majority =
        (voters().filter(|one| one.reachable == Some(true)).count() + unknown) * 2 > voters().count();
    let mut marks = stale.values().filter_map(|view| view.stale.as_ref());
    marks.all(|mark| mark.waited_ms >= if has_majority { SLOW_ELECTION } else { ELECTION })
}

fn cannot_commit(view: &PlatformView) -> bool {
    view.stale.as_ref().is_some_and(|mark| mark.cause == StaleCause::CannotCommit)
}

/// The newest view, with the coordinators that responded, their full disks, and the hosts that any of them reaches.
fn newest(stale: &BTreeMap<String, PlatformView>) -> Option<(String, PlatformView)> {
    let (endpoint, view) = stale.iter().max_by_key(|(_, view)| (view.index, cannot_commit(view)))?;
    let (mut view, marks) = (view.clone(), || stale.values().filter_map(|view| view.stale.as_ref()));
    for one in &mut view.coordinators {
        one.reachable =
            Some(one.reachable == Some(true) || marks().any(|mark| mark.coordinator == one.endpoint));
    }
    let full: BTreeSet<&String> = marks().flat_map(|mark| &mark.full_disks).collect();
    view.stale.as_mut()?.full_disks = full.into_iter().cloned().collect();
    // Coordinators before 0.5 do not.
    view.withdraw_health();
    let hosts = view.hosts.iter().map(|host| host.name.clone());
    view.stale.as_mut()?.reachable_hosts =
        hosts.filter(|host| marks().any(|mark| mark.reachable_hosts.contains(host))).collect();
    Some((endpoint.clone(), view))
}
