//! Groups with mixed versions: an older binary must never skip an entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::iter;
use openraft::storage::{EntryResponder, RaftStateMachine as _};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::harness::{Cluster, NEWER, Recorder, UNREADABLE, WAIT, config, disk, eventually, start_with};
use super::sim_disk::SimDisk;
use crate::history::{WireBody, WireEntry, WireLogId};
use crate::machine::{Machine, Signals};
use crate::snapshot::Snapshots;
use crate::types::{Payload, Types};
use crate::{ProposeError, convert};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_node_stops_at_an_unreadable_entry_but_still_votes() {
    let mut cluster = Cluster::of(3).await;
    let (leader, old) = (cluster.leader().await, cluster.follower().await);
    cluster.propose(leader, "before").await;
    cluster.nodes[&old].consensus.linearizable(WAIT).await.unwrap();
    cluster.nodes[&old].old.store(true, Ordering::Relaxed);
    let newer = format!("{NEWER}one");
    cluster.propose(leader, &newer).await;

    // With the third node stopped, a commit needs the old node's acknowledgement.
    let third = *cluster.nodes.keys().find(|id| **id != leader && **id != old).unwrap();
    let stopped = cluster.nodes.remove(&third).unwrap();
    let node = stopped.node.clone();
    stopped.kill().await;
    cluster.propose(leader, "after").await;
    assert_eq!(cluster.nodes[&old].lines(), ["before"]);
    cluster.restart(node).await;
    cluster.nodes[&third].consensus.linearizable(WAIT).await.unwrap();

    // Only the newer of the two remaining nodes can be elected, and it needs the old node's vote.
    cluster.nodes.remove(&leader).unwrap().kill().await;
    cluster.propose(third, "elected").await;
    eventually("the newer node leads", || cluster.nodes[&third].consensus.leader() == Some(third)).await;

    let outdated = cluster.nodes.remove(&old).unwrap();
    let node = outdated.node.clone();
    outdated.kill().await;
    cluster.restart(node.clone()).await;
    assert_eq!(cluster.same_lines().await, ["before", &newer, "after", "elected"]);

    cluster.nodes.remove(&old).unwrap().kill().await;
    let recorder = Recorder { old: Arc::new(AtomicBool::new(true)), ..Recorder::default() };
    let listener = TcpListener::bind(&node.endpoint).await.unwrap();
    let config = config(old, disk(&cluster.path(old)), true);
    let refused = start_with(recorder, config, node, listener).await.err().unwrap().to_string();
    assert!(refused.contains("written by a newer program"), "{refused}");
}

/// A committed entry without a responder.
fn entry(index: u64, line: &str) -> std::io::Result<EntryResponder<Types>> {
    let body = WireBody::Normal { at_ms: 1, payload: Payload(line.to_owned().into()) };
    let wire = WireEntry { id: WireLogId { term: 1, node: 1, index }, body };
    Ok((convert::to_entry(wire).unwrap(), None))
}

#[tokio::test]
async fn a_batch_is_published_up_to_its_first_unreadable_entry() {
    let recorder = Recorder { old: Arc::new(AtomicBool::new(true)), ..Recorder::default() };
    let snapshots = Arc::new(Snapshots::open(Arc::new(SimDisk::default())).unwrap());
    let ((applied_sender, applied), (_ends, runs)) = (watch::channel(0), watch::channel(false));
    let signals = Signals { runs, outdated: watch::channel(false).0 };
    let mut machine = Machine::new("test".to_owned(), Box::new(recorder), snapshots, applied_sender, signals);
    let entries = iter([entry(1, "one"), entry(2, "two"), entry(3, &format!("{NEWER}three"))]);
    machine.apply(entries).await.unwrap_err();
    assert_eq!(*applied.borrow(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outdated_leader_is_replaced() {
    let cluster = Cluster::of(3).await;
    let (old, other) = (cluster.leader().await, cluster.follower().await);
    cluster.nodes[&old].old.store(true, Ordering::Relaxed);
    let newer = format!("{NEWER}one");
    // The entry commits, but the leader cannot apply it, so the outcome is unknown to the proposer.
    let outcome = cluster.nodes[&old].consensus.propose(newer.clone(), Duration::from_secs(2)).await;
    assert_eq!(outcome, Err(ProposeError::Unknown));
    cluster.propose(other, "after").await;
    assert_ne!(cluster.leader().await, old);
    cluster.nodes[&other].consensus.linearizable(WAIT).await.unwrap();
    assert_eq!(cluster.nodes[&other].lines(), [newer.as_str(), "after"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_rejects_a_payload_that_it_cannot_decode() {
    let cluster = Cluster::of(2).await;
    for node in cluster.nodes.values() {
        assert_eq!(node.consensus.propose(UNREADABLE, WAIT).await, Err(ProposeError::Unreadable));
    }
    cluster.propose(cluster.follower().await, "after").await;
    assert_eq!(cluster.same_lines().await, ["after"]);
}
