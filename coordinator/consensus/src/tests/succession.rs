//! A leader whose process has exited is replaced immediately; one that is merely unreachable keeps its lease.

use std::time::{Duration, Instant};

use super::harness::{Cluster, FAST, SLOW, WAIT};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_leader_is_replaced_before_its_lease_expires() {
    let mut cluster = Cluster::timed(3, SLOW).await;
    let leader = cluster.leader().await;
    cluster.propose(leader, "before").await;
    let killed = cluster.nodes.remove(&leader).unwrap();
    let started = Instant::now();
    killed.kill().await;
    let survivor = *cluster.nodes.keys().next().unwrap();
    cluster.propose(survivor, "after").await;
    assert!(started.elapsed() < SLOW.election_min, "{:?}", started.elapsed());
    assert_eq!(cluster.same_lines().await, ["before", "after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_only_silent_keeps_its_lease() {
    let cluster = Cluster::timed(3, SLOW).await;
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[&cluster.follower().await].consensus;
    let term = follower.status().term;
    cluster.nodes[&leader].set_partitioned(true);
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert_eq!((follower.leader(), follower.status().term), (Some(leader), term));
    cluster.nodes[&leader].set_partitioned(false);
    let read = follower.linearizable(WAIT).await;
    assert!(read.is_ok(), "{read:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_leader_stops_reporting_leadership() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let alone = &cluster.nodes[&leader];
    alone.set_partitioned(true);
    let mut leadership = alone.consensus.watch_leadership();
    let stepped_down = leadership.wait_for(|now| !now.am_leader && now.leader.is_none());
    assert!(tokio::time::timeout(WAIT, stepped_down).await.is_ok(), "{:?}", alone.consensus.status());
    alone.set_partitioned(false);
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_is_reelected_after_a_failed_transfer() {
    let cluster = Cluster::of(3).await;
    let (leader, other) = (cluster.leader().await, cluster.follower().await);
    let set_others_mute = |mute| {
        let others = cluster.nodes.iter().filter(|(id, _)| **id != leader);
        others.for_each(|(_, node)| node.set_outbound_stalled(mute));
    };
    // The others cannot request votes, so only the current leader can be elected.
    set_others_mute(true);
    let transfer = cluster.nodes[&leader].consensus.transfer_leader(Some(other), FAST.election_max).await;
    assert!(transfer.is_err(), "{transfer:?}");
    cluster.propose(leader, "after").await;
    set_others_mute(false);
    assert_eq!(cluster.same_lines().await, ["after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_inside_raft_is_reported_as_a_failure() {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&1].consensus;
    node.core.raft.external_request(|_| panic!("planted")).await.unwrap();
    let reason = tokio::time::timeout(WAIT, node.failed()).await.unwrap();
    assert!(reason.contains("panicked"), "{reason}");
    assert_eq!(node.leader(), None);
}
