//! The coordinator's pages of metrics and its health endpoints.

use std::convert::Infallible;
use std::net::IpAddr;

use http::Request;
use muster_consensus::Status;
use muster_core::observe::awaited;
use muster_core::report::metrics;
use muster_runtime::metrics::{ListenAddress, Page, Reply, flag, serve};
use muster_runtime::net::Listener;
use muster_runtime::simulated;
use tokio::sync::Semaphore;

use crate::cluster::group;
use crate::shared::Parts;

/// The platform's page is computed for one scrape at a time, so that scrapes take at most one core.
static COMPUTING: Semaphore = Semaphore::const_new(1);

/// Serves `/metrics`, `/healthz` and `/readyz`. A failure to listen is only logged.
pub(super) async fn run(parts: Parts, listen: ListenAddress) -> Result<(), Infallible> {
    let Some(address) = listen.0 else { return Ok(()) };
    match Listener::bind(address).await {
        Ok(listener) => match serve(listener, |_| true, |request| handle(&parts, request)).await {},
        Err(error) => tracing::warn!(%error, "metrics and health endpoints are off; see --metrics-listen"),
    }
    Ok(())
}

async fn handle(parts: &Parts, request: Request<IpAddr>) -> Reply {
    let status = parts.consensus.status();
    match request.uri().path() {
        "/metrics" if is_current(parts, &status) => {
            Reply::metrics(with_platform(parts, own(parts, &status)).await)
        }
        "/metrics" => Reply::metrics(own(parts, &status).encode()),
        "/healthz" => Reply::check(None),
        "/readyz" if !has_leader(&status) => Reply::check(Some("no leader")),
        "/readyz" => Reply::check(status.disk_full.then_some("no space for the Raft log")),
        _ => Reply::not_found(),
    }
}

/// The page that an agent asks for: that of coordinator `node`, or for 0 the platform's. Empty if another one has it.
pub async fn page(parts: &Parts, node: u64) -> String {
    let status = parts.consensus.status();
    match node {
        0 if is_current(parts, &status) => with_platform(parts, Page::default()).await,
        _ if node == status.node => own(parts, &status).encode(),
        _ => String::new(),
    }
}

/// The voters, and those of them that the leader reaches.
fn votes(status: &Status) -> (usize, usize) {
    let voters = status.members.iter().filter(|member| member.voter);
    (voters.clone().count(), voters.filter(|member| group::reachable(status, member) == Some(true)).count())
}

/// A leader that has lost its majority may not have stepped down yet, and its state may be outdated.
fn leads(status: &Status) -> bool {
    let (voters, reachable) = votes(status);
    status.am_leader && reachable > voters / 2
}

/// A leader that cannot commit records no reports. Like one without a quorum, it has no metrics of the platform.
fn is_current(parts: &Parts, status: &Status) -> bool {
    leads(status) && parts.consensus.leader_stall().is_none()
}

fn has_leader(status: &Status) -> bool {
    status.leader.is_some_and(|leader| leader != status.node) || leads(status)
}

fn own(parts: &Parts, status: &Status) -> Page {
    let mut page = Page::of_process();
    page.set("muster_coordinator_leader", "Whether this coordinator leads.", flag(leads(status)));
    page.set("muster_coordinator_has_leader", "Whether it knows a leader.", flag(has_leader(status)));
    page.set(
        "muster_coordinator_applied_index",
        "The last Raft entry that it applied.",
        status.applied as f64,
    );
    page.set("muster_coordinator_disk_full", "Whether its Raft log is out of space.", flag(status.disk_full));
    let sessions = parts.sessions.views().len();
    page.set("muster_coordinator_agent_sessions", "Agents connected to it.", sessions as f64);
    page
}

async fn with_platform(parts: &Parts, mut page: Page) -> String {
    let state = crate::status::after_reports(parts).await;
    let permit = COMPUTING.acquire().await;
    add_group(&mut page, &parts.consensus.status());
    let (outside, term) = (crate::status::outside(parts, &state), crate::status::term(parts));
    let parts = parts.clone();
    let encoded = simulated::blocking(move || {
        let _permit = permit;
        let current = awaited::in_term(&state, term);
        let problems = crate::status::platform(&parts, &state, None).map(|view| metrics::problems(&view));
        let samples = metrics::platform(current.as_ref().unwrap_or(&state), &outside);
        for sample in samples.into_iter().chain(problems.into_iter().flatten()) {
            page.add(sample.metric.name, sample.metric.help, sample.labels, sample.value);
        }
        page.encode()
    });
    encoded.await.unwrap_or_default()
}

fn add_group(page: &mut Page, status: &Status) {
    let (voters, reachable) = votes(status);
    page.set("muster_coordinators_voters", "Coordinators with a vote.", voters as f64);
    page.set("muster_coordinators_reachable", "Voters that the leader reaches.", reachable as f64);
    page.set("muster_coordinators_quorum", "Voters needed for a majority.", (voters / 2 + 1) as f64);
    for member in &status.members {
        let matched = if member.node.id == status.node { Some(status.last_log) } else { member.matched };
        let lag = status.last_log.saturating_sub(matched.unwrap_or_default());
        let labels = vec![("coordinator", member.node.id.to_string())];
        page.add("muster_coordinator_lag_entries", "Raft entries behind the leader.", labels, lag as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::group::tests::status;

    #[test]
    fn a_leader_without_a_majority_does_not_speak_for_the_platform() {
        let (up, dead, learner) = ((true, Some(90)), (true, Some(60_000)), (false, Some(90)));
        assert!(leads(&status(&[up])) && leads(&status(&[up, up, dead])));
        let alone = status(&[up, dead, dead, learner]);
        assert!(!leads(&alone) && !has_leader(&alone));
        let follower = Status { node: 2, am_leader: false, ..status(&[up, up, up]) };
        assert!(!leads(&follower) && has_leader(&follower));
    }
}
