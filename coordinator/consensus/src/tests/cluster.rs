//! The guarantees of a group of nodes. These tests must not inspect files.

use std::time::{Duration, Instant};

use super::harness::{Cluster, SLOW, WAIT, eventually};
use crate::{ChangeError, ProposeError, ReadError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn followers_forward_and_read_their_own_writes() {
    let cluster = Cluster::of(3).await;
    let follower = cluster.follower().await;
    let node = &cluster.nodes[&follower].consensus;
    let first = node.propose(b"one".to_vec(), WAIT).await.unwrap();
    assert_eq!(first.reply, b"1");
    let index = cluster.nodes[&follower].consensus.linearizable(WAIT).await.unwrap();
    assert!(index >= first.index);
    assert_eq!(cluster.nodes[&follower].lines(), ["one"]);
    let too_large = node.propose(vec![0; 3 << 20], WAIT).await.unwrap_err();
    assert!(matches!(too_large, ProposeError::TooLarge { .. }), "{too_large}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_the_leader_loses_no_acknowledged_entry() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let mut expected = Vec::new();
    for number in 0..20 {
        cluster.propose(1 + number % 3, &number.to_string()).await;
        expected.push(number.to_string());
    }
    let killed = cluster.nodes.remove(&leader).unwrap();
    let node = killed.node.clone();
    let started = Instant::now();
    killed.kill().await;
    let survivor = *cluster.nodes.keys().next().unwrap();
    cluster.propose(survivor, "after").await;
    expected.push("after".into());
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    cluster.restart(node).await;
    assert_eq!(cluster.same_lines().await, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_nothing_is_acknowledged() {
    let mut cluster = Cluster::of(3).await;
    let survivor = cluster.leader().await;
    let others: Vec<_> = cluster.nodes.keys().copied().filter(|id| *id != survivor).collect();
    for id in others {
        cluster.nodes.remove(&id).unwrap().kill().await;
    }
    let node = &cluster.nodes[&survivor].consensus;
    let short = Duration::from_millis(400);
    let error = node.propose(b"lost".to_vec(), short).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unknown | ProposeError::NoLeader), "{error}");
    node.linearizable(short).await.unwrap_err();
    assert!(cluster.nodes[&survivor].lines().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_node_refuses_at_once() {
    let cluster = Cluster::of(1).await;
    let node = &cluster.nodes[&1].consensus;
    node.halt().await;
    let started = Instant::now();
    assert_eq!(node.propose(b"late".to_vec(), WAIT).await.unwrap_err(), ProposeError::Stopped);
    assert_eq!(node.linearizable(WAIT).await.unwrap_err(), ReadError::Stopped);
    assert!(started.elapsed() < WAIT / 3, "{:?}", started.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fully_stopped_group_recovers_from_disk() {
    let mut cluster = Cluster::of(3).await;
    let expected: Vec<String> = (0..70).map(|number| format!("line {number}")).collect();
    for line in &expected {
        cluster.propose(1, line).await;
    }
    let mut nodes = Vec::new();
    while let Some((_, running)) = cluster.nodes.pop_first() {
        nodes.push(running.node.clone());
        running.kill().await;
    }
    for node in nodes {
        cluster.restart(node).await;
    }
    assert_eq!(cluster.same_lines().await, expected);
    cluster.propose(2, "more").await;
    assert_eq!(cluster.same_lines().await.len(), 71);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_learner_gets_a_snapshot_and_becomes_a_voter() {
    let mut cluster = Cluster::of(1).await;
    for number in 0..100 {
        cluster.propose(1, &number.to_string()).await;
    }
    // Wait until the start of the log is purged, so that the learner needs the snapshot.
    let deadline = Instant::now() + WAIT;
    while cluster.nodes[&1].consensus.status().snapshot < 50 {
        assert!(Instant::now() < deadline, "{:?}", cluster.nodes[&1].consensus.status());
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.join(2).await;
    assert!(cluster.nodes[&2].consensus.status().snapshot >= 50);
    assert_eq!(cluster.same_lines().await.len(), 100);
    let status = cluster.nodes[&1].consensus.status();
    assert!(status.members.iter().all(|member| member.voter && member.matched.is_some()), "{status:?}");
    assert_eq!(status.members[1].node, cluster.nodes[&2].node);

    let node = cluster.nodes[&2].node.clone();
    cluster.nodes.remove(&2).unwrap().kill().await;
    cluster.restart(node).await;
    assert_eq!(cluster.same_lines().await.len(), 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_handed_over_on_request_and_on_shutdown() {
    let mut cluster = Cluster::timed(3, SLOW).await;
    let leader = cluster.leader().await;
    let target = cluster.follower().await;
    let refused = cluster.nodes[&target].consensus.transfer_leader(None, WAIT).await.unwrap_err();
    assert_eq!(refused, ChangeError::NotLeader { leader: Some(leader) });
    let started = Instant::now();
    let new = cluster.nodes[&leader].consensus.transfer_leader(Some(target), WAIT).await.unwrap();
    assert_eq!(new, target);
    // The transfer must not wait for the lease to expire.
    assert!(started.elapsed() < SLOW.election_min, "{:?}", started.elapsed());
    cluster.propose(leader, "after transfer").await;

    cluster.nodes.remove(&new).unwrap().consensus.shutdown(WAIT).await;
    let survivor = cluster.leader().await;
    cluster.propose(survivor, "after shutdown").await;
    assert_eq!(cluster.same_lines().await, ["after transfer", "after shutdown"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_has_no_vote_any_more() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let removed = cluster.follower().await;
    cluster.nodes[&leader].consensus.remove(removed, WAIT).await.unwrap();
    cluster.nodes.remove(&removed).unwrap().kill().await;
    let members = || cluster.nodes[&leader].consensus.status().members;
    eventually("two members are left", || members().len() == 2).await;
    assert!(members().iter().all(|member| member.node.id != removed));
    cluster.propose(leader, "two left").await;
    let gone = cluster.nodes[&leader].consensus.remove(removed, WAIT).await.unwrap_err();
    assert!(matches!(gone, ChangeError::Refused(_)), "{gone}");

    // The leader can be removed only after it has transferred leadership.
    let itself = cluster.nodes[&leader].consensus.remove(leader, WAIT).await.unwrap_err();
    assert!(matches!(itself, ChangeError::Refused(_)), "{itself}");
    let last = cluster.nodes[&leader].consensus.transfer_leader(None, WAIT).await.unwrap();
    assert_eq!(cluster.leader().await, last);
    cluster.nodes[&last].consensus.linearizable(WAIT).await.unwrap();
    cluster.nodes[&last].consensus.remove(leader, WAIT).await.unwrap();
    cluster.nodes.remove(&leader).unwrap().kill().await;
    cluster.propose(last, "one left").await;
    assert_eq!(cluster.same_lines().await, ["two left", "one left"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_proposal_does_not_wait_for_a_partitioned_leader() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;
    cluster.propose(follower, "warm").await;
    let isolated = cluster.nodes.remove(&leader).unwrap();
    isolated.set_partitioned(true);
    let started = Instant::now();
    let node = &cluster.nodes[&follower].consensus;
    let long = Duration::from_secs(30);
    let outcome = node.propose("asked", long).await;
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    assert!(matches!(outcome, Ok(_) | Err(ProposeError::Unknown)), "{outcome:?}");
    node.propose("repeated", long).await.unwrap();
    node.linearizable(WAIT).await.unwrap();
    assert_eq!(cluster.nodes[&follower].lines().last().unwrap(), "repeated");

    // The old leader cannot commit anything, and becomes a follower when the partition heals.
    assert!(isolated.consensus.linearizable(Duration::from_millis(100)).await.is_err());
    let early = isolated.consensus.propose("in the dark", Duration::from_millis(100)).await.unwrap_err();
    assert!(matches!(early, ProposeError::NoLeader | ProposeError::Unknown), "{early}");
    isolated.set_partitioned(false);
    let back = Instant::now();
    cluster.nodes.insert(leader, isolated);
    let lines = cluster.same_lines().await;
    assert!(lines.contains(&"repeated".into()) && !lines.contains(&"in the dark".into()), "{lines:?}");
    assert!(back.elapsed() < Duration::from_secs(10), "{:?}", back.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_only_proposal_fails_on_a_follower_and_on_a_deposed_leader() {
    let mut cluster = Cluster::of(3).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let forwarded = cluster.nodes[&follower].consensus.propose_as_leader("forwarded", WAIT).await;
    assert_eq!(forwarded, None);
    cluster.nodes[&leader].consensus.propose_as_leader("decided", WAIT).await.unwrap().unwrap();

    let isolated = cluster.nodes.remove(&leader).unwrap();
    isolated.set_partitioned(true);
    let next = cluster.leader().await;
    cluster.propose(next, "by the next one").await;
    let late = isolated.consensus.propose_as_leader("in the dark", Duration::from_millis(100)).await;
    assert!(!matches!(late, Some(Ok(_))), "{late:?}");
    isolated.set_partitioned(false);
    cluster.nodes.insert(leader, isolated);
    assert_eq!(cluster.same_lines().await, ["decided", "by the next one"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_accepts_proposals_after_wait_to_lead() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    cluster.nodes.remove(&leader).unwrap().kill().await;
    let mut rest = cluster.nodes.values().map(|node| &node.consensus);
    let (one, other) = (rest.next().unwrap(), rest.next().unwrap());
    let next = async {
        tokio::select! {
            () = one.wait_to_lead() => one,
            () = other.wait_to_lead() => other,
        }
    };
    let next = tokio::time::timeout(WAIT, next).await.unwrap();
    let decided = next.propose_as_leader("after", WAIT).await;
    assert!(matches!(decided, Some(Ok(_))), "{decided:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_is_applied_with_its_leaders_clock() {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    let dir = tempfile::tempdir().unwrap();
    let now = Arc::new(AtomicU64::new(500));
    let clock = Arc::clone(&now);
    let recorder = super::harness::Recorder::default();
    let seen = Arc::clone(&recorder.seen);
    let node = crate::Consensus::start(
        super::harness::config(1, super::harness::disk(dir.path()), false),
        Box::new(recorder),
        super::harness::dialer(tokio::sync::watch::channel(false).1),
        Arc::new(move || clock.load(Ordering::Relaxed)),
    )
    .await
    .unwrap();
    node.initialize(crate::Node { id: 1, endpoint: "127.0.0.1:1".into(), key: String::new() }).await.unwrap();
    node.propose("a", WAIT).await.unwrap();
    now.store(100, Ordering::Relaxed);
    node.propose("b", WAIT).await.unwrap();
    now.store(700, Ordering::Relaxed);
    node.propose("c", WAIT).await.unwrap();
    let times: Vec<u64> = seen.lock().unwrap().iter().map(|(at, _)| *at).collect();
    assert_eq!(times, [500, 100, 700]);
    node.halt().await;
}
