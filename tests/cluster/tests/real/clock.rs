//! Clock steps, and a platform that was off until all certificates had expired.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::node::Node;
use muster_cluster_tests::operator::Operator;
use muster_cluster_tests::programs;
use muster_cluster_tests::wait::{bounded, until};
use muster_runtime::clock::{Clock, SystemClock};
use muster_runtime::dial::{Endpoints, probe};
use muster_runtime::tls::{PinnedKeys, Tls, Trust};
use tonic::Code;

const DAYS: u64 = 60;

/// The machine's clock, as far ahead as the coordinators'.
#[derive(Debug)]
struct Ahead(Arc<dyn Clock>);

impl Clock for Ahead {
    fn now_ms(&self) -> u64 {
        self.0.now_ms() + DAYS * 86_400_000
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_was_ahead_lets_no_token_expire_at_once() {
    if programs::faketime().is_none() {
        muster_property::skipped!("a clock that was ahead: needs the package faketime");
        return;
    }
    bounded(Box::pin(async {
        let mut cluster = Cluster::single().await;
        // Until startup has finished, SIGTERM is not handled.
        cluster.token("host").await;
        for clock in [Some("+3h"), None] {
            assert!(cluster.nodes[0].terminate().await.success(), "{}", cluster.nodes[0].output());
            cluster.nodes[0].clock = clock;
            cluster.nodes[0].start();
            cluster.token("host").await;
        }
        cluster.join("second").await;
    }))
    .await;
}

/// Sets the clock offset atomically: a partly written file would cause an extra step.
fn set_clock(node: &Node, by: &str) {
    let file = node.clock_file.as_ref().expect("its clock can be set");
    let new = file.with_extension("new");
    fs::write(&new, by).and_then(|()| fs::rename(&new, file)).expect("the folder is ours");
}

/// Commits a change, and returns how many whole hours the platform's time is ahead.
async fn hours_ahead(cluster: &Cluster) -> u64 {
    cluster.token("host").await;
    let at = cluster.status(cluster.leader().await).await.at.0;
    (at + 60_000).saturating_sub(cluster.clock.now_ms()) / 3_600_000
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_clock_step_needs_a_majority_of_coordinators() {
    if programs::faketime().is_none() {
        muster_property::skipped!("a long step of a clock: needs the package faketime");
        return;
    }
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        for node in &mut cluster.nodes {
            assert!(node.terminate().await.success(), "{}", node.output());
            node.clock_file = Some(node.dir.with_extension("clock"));
            set_clock(node, "+0");
            node.start();
        }
        let leader = &cluster.nodes[cluster.leader().await];
        set_clock(leader, "+10y");
        assert_eq!(hours_ahead(&cluster).await, 0);
        let doubts = async || {
            leader
                .output()
                .contains("differs from that of the other coordinators")
                .then_some(())
                .ok_or("not yet")
        };
        until("it has asked the others", doubts).await;
        assert_eq!(hours_ahead(&cluster).await, 0);
        assert!(!leader.output().contains("renewed this coordinator's certificate"), "{}", leader.output());

        cluster.nodes.iter().for_each(|node| set_clock(node, "+3h"));
        until("the step of all is followed", async || match hours_ahead(&cluster).await {
            3 => Ok(()),
            other => Err(other),
        })
        .await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_two_months_off_it_elects_renews_and_serves() {
    if programs::faketime().is_none() {
        muster_property::skipped!("expired coordinators form a quorum: needs the package faketime");
        return;
    }
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        for node in &mut cluster.nodes {
            assert!(node.terminate().await.success(), "{}", node.output());
            node.clock = Some("+60d");
            node.start();
        }
        cluster.clock = Arc::new(Ahead(SystemClock::shared()));
        let context =
            until("root makes an administrator", async || cluster.issue(2, "rescue", "admin").await);
        let context = context.await;
        for node in &cluster.nodes {
            let operator = Operator::new(&context, node.address, &cluster.clock);
            let view = until("it serves", async || operator.status().await).await;
            assert_eq!(view.coordinators.iter().filter(|one| one.voter).count(), 3);
            operator.token("host", 0).await.expect("changes are agreed on");
        }
        let old = cluster.operator(0);
        let denied = old.status().await.expect_err("the first administrator's certificate has run out");
        assert_eq!(denied.code(), Code::Unauthenticated, "{denied}");

        // The coordinators have renewed their certificates, so a client without pinned keys accepts them again.
        let trust = Arc::new(Trust::new(old.context.platform.clone(), &[&old.context.ca_pem]).expect("a CA"));
        let tls = Tls::new(None, trust, Arc::new(PinnedKeys::default()), cluster.clock());
        let tls = tls.client_config().expect("TLS");
        for node in &cluster.nodes {
            let endpoints = Endpoints::new([node.address.to_string()]);
            until("it shows a new certificate", async || probe(&endpoints, &tls).await).await;
        }
        let seen = cluster.cli(&context, &["-o", "json", "status"]).await;
        assert!(seen.ok, "{seen:?}");
        // The expired context was not revoked, so it is renewed automatically.
        let seen = cluster.cli(&cluster.context, &["-o", "json", "status"]).await;
        assert!(seen.ok, "{seen:?}");
    }))
    .await;
}
