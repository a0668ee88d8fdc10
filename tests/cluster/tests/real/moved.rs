//! A coordinator whose host's address has changed.

use std::net::Ipv4Addr;

use muster_cluster_tests::cluster::Cluster;
use muster_cluster_tests::wait::{bounded, until};

/// The leader's advertised address, according to one coordinator.
async fn leader(cluster: &Cluster, asked: usize) -> Result<String, String> {
    let view = cluster.operator(asked).status().await.map_err(|status| status.to_string())?;
    let leader = view.coordinators.into_iter().find(|one| one.leader);
    leader.map(|one| one.endpoint).ok_or_else(|| "nobody leads".to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_leader_transfers_leadership() {
    bounded(Box::pin(async {
        let mut cluster = Cluster::three().await;
        let moved = cluster.leader().await;
        let (second, third) = ((moved + 1) % 3, (moved + 2) % 3);
        // The leader last, so that it has every entry.
        for at in [third, second, moved] {
            cluster.nodes[at].kill().await;
        }
        let known = cluster.nodes[moved].address.to_string();
        cluster.nodes[moved].address.set_ip(Ipv4Addr::new(127, 0, 0, 2).into());
        cluster.nodes[moved].start();
        cluster.nodes[second].start();
        // The second node cannot reach it to request a vote, so only the moved node can win.
        until("the one that moved leads", async || match leader(&cluster, moved).await {
            Ok(at) if at == known => Ok(()),
            other => Err(other),
        })
        .await;
        cluster.nodes[third].start();
        until("another one leads", async || match leader(&cluster, third).await {
            Ok(at) if at != known => Ok(()),
            other => Err(other),
        })
        .await;
    }))
    .await;
}
