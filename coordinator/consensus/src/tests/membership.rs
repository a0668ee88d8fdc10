//! Membership changes that involve a stopped node or are interrupted by the loss of the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::disk_full::alone;
use super::harness::{Cluster, WAIT, eventually, node_at};
use super::sim_disk::SimDisk;
use crate::membership::successor;
use crate::types::{Address, EntryBody, Membership};
use crate::{Member, Status};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_does_not_run_yet_is_added_at_once_however_long_the_log_is() {
    let running = alone(&SimDisk::default()).await;
    // Exceed the replication lag above which a blocking `add_learner` would wait.
    let entries = (0..5_100).map(|number| running.consensus.propose(number.to_string(), WAIT));
    futures::future::try_join_all(entries).await.unwrap();
    let absent = node_at(2, ([127, 0, 0, 1], 1).into());
    running.consensus.add_learner(absent.clone(), Duration::from_secs(5)).await.unwrap();
    eventually("the learner is listed", || running.consensus.status().members.len() == 2).await;
    let members = running.consensus.status().members;
    assert!(members.len() == 2 && members[1].node == absent && !members[1].voter, "{members:?}");
    running.kill().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_lost_its_leader_after_the_first_step_is_finished() {
    let mut cluster = Cluster::of(1).await;
    cluster.add(2).await;
    let leader = &cluster.nodes[&1].consensus;
    leader.add_learner(cluster.nodes[&2].node.clone(), WAIT).await.unwrap();
    eventually("the learner is listed", || leader.status().members.len() == 2).await;
    assert!(!leader.is_half_changed());
    let members = leader.status().members.into_iter();
    let nodes: BTreeMap<_, _> = members.map(|member| (member.node.id, Address::from(member.node))).collect();
    let half = Membership::new(vec![BTreeSet::from([1]), BTreeSet::from([1, 2])], nodes).unwrap();
    leader.core.raft.append_membership(half, EntryBody::Blank, []).await.unwrap();
    eventually("joint consensus begins", || leader.is_half_changed()).await;
    leader.finish_change(WAIT).await.unwrap();
    eventually("joint consensus ends", || !leader.is_half_changed()).await;
    let members = leader.status().members;
    assert!(members.len() == 2 && members.iter().all(|member| member.voter), "{members:?}");
}

#[test]
fn a_dead_voter_does_not_get_the_leadership_while_another_one_answers() {
    let member = |(id, silent): (u64, u64)| Member {
        node: node_at(id, ([127, 0, 0, 1], 1).into()),
        voter: true,
        matched: Some(9),
        heard: Some(Duration::from_secs(silent)),
    };
    let status = Status {
        node: 1,
        leader: Some(1),
        term: 1,
        am_leader: true,
        last_log: 9,
        applied: 9,
        snapshot: 0,
        disk_full: false,
        members: [(1, 0), (2, 0), (3, 60)].map(member).into(),
    };
    let silence = Duration::from_secs(2);
    assert_eq!(successor(&status, None, silence), Some(2));
    assert_eq!(successor(&status, Some(3), silence), Some(3), "it was asked for");
}
