//! Maintains the Raft group: promotes synced learners while keeping the number of voters odd, completes interrupted
//! membership changes, and transfers leadership when this node's disk is full.

use std::time::Duration;

use muster_consensus::{Member, Status};

use super::Leader;
use crate::cluster::group::{self, reachable};
use crate::cluster::hello::{HelloOutcome, hello};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of a membership change or leadership transfer.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most entries by which a learner may lag and still be promoted.
const BEHIND_MAX: u64 = 50;
/// Minimum time between attempts to transfer leadership.
const TRANSFER_INTERVAL: Duration = Duration::from_secs(60);

impl Leader {
    pub(super) async fn maintain_group(&self) {
        let mut half_changed = false;
        let mut leads_since = self.parts.clock.monotonic();
        loop {
            half_changed = self.finish_change(half_changed).await;
            leads_since = self.transfer_if_disk_full(leads_since).await;
            let ready = to_promote(&self.parts.consensus.status());
            if !ready.is_empty() {
                match self.parts.consensus.promote(ready.clone(), CHANGE_TIMEOUT).await {
                    Ok(()) => tracing::info!(?ready, "coordinators promoted to voters"),
                    Err(error) => tracing::warn!(%error, "cannot promote a coordinator to voter"),
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Completes a joint configuration that the previous poll has also `seen`: both steps normally follow each other at
    /// once, so the change was interrupted. Returns `seen` for the next poll.
    async fn finish_change(&self, seen: bool) -> bool {
        let consensus = &self.parts.consensus;
        if !consensus.is_half_changed() || !seen {
            return consensus.is_half_changed();
        }
        match consensus.finish_change(CHANGE_TIMEOUT).await {
            Ok(()) => tracing::info!("completed an interrupted Raft membership change"),
            Err(error) => tracing::warn!(%error, "cannot complete an interrupted Raft membership change"),
        }
        false
    }

    /// Transfers leadership if the disk is full, because this leader then rejects every change. Takes and returns the time
    /// of the election or of the last attempt.
    async fn transfer_if_disk_full(&self, since: Duration) -> Duration {
        let (consensus, now) = (&self.parts.consensus, self.parts.clock.monotonic());
        if !consensus.status().disk_full || now.saturating_sub(since) < TRANSFER_INTERVAL {
            return since;
        }
        let mut with_space = Vec::new();
        for member in consensus.status().members {
            let answer = hello(&member.node.endpoint, &member.node.key, &self.parts.tls).await;
            if matches!(answer, HelloOutcome::Hello(_, findings) if !findings.disk_full) {
                with_space.push(member.node.id);
            }
        }
        if let Some(next) = successor(&consensus.status(), &with_space) {
            tracing::warn!(next, "transferring leadership: this coordinator's disk is full");
            if let Err(error) = consensus.transfer_leader(Some(next), CHANGE_TIMEOUT).await {
                tracing::warn!(%error, "the disk is full and the leadership transfer failed");
            }
        }
        now
    }
}

/// The next leader if this node's disk is full. `None` if no quorum has free space: this leader at least rejects changes
/// immediately.
fn successor(status: &Status, with_space: &[u64]) -> Option<u64> {
    group::successor(status, with_space).filter(|_| status.disk_full)
}

/// The learners to promote so that the number of voters is odd. Two voters are worse than one: losing either loses the
/// quorum.
fn to_promote(status: &Status) -> Vec<u64> {
    let caught_up = |m: &Member| m.matched.is_some_and(|index| index + BEHIND_MAX >= status.last_log);
    // A dead learner can still appear to be caught up.
    let is_ready = |m: &&Member| !m.voter && caught_up(m) && reachable(status, m) == Some(true);
    let ready: Vec<u64> = status.members.iter().filter(is_ready).map(|member| member.node.id).collect();
    let voters = status.members.iter().filter(|member| member.voter).count();
    let all = voters + ready.len();
    let odd = if all.is_multiple_of(2) { all - 1 } else { all };
    ready.into_iter().take(odd.saturating_sub(voters)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_consensus::Node;

    /// Each tuple is (is a voter, matched index, seconds since its last response).
    fn status(members: &[(bool, u64, u64)]) -> Status {
        let member = |(at, (voter, matched, silent)): (usize, &(bool, u64, u64))| Member {
            node: Node { id: at as u64 + 1, endpoint: String::new(), key: String::new() },
            voter: *voter,
            matched: Some(*matched),
            heard: Some(Duration::from_secs(*silent)),
        };
        Status {
            node: 1,
            leader: Some(1),
            term: 1,
            am_leader: true,
            last_log: 1_000,
            applied: 1_000,
            snapshot: 0,
            disk_full: false,
            members: members.iter().enumerate().map(member).collect(),
        }
    }

    #[test]
    fn only_synced_reachable_learners_are_promoted_in_pairs() {
        let (voter, ready, behind, dead) =
            ((true, 1_000, 0), (false, 990, 0), (false, 1, 0), (false, 990, 60));
        assert!(to_promote(&status(&[voter, ready])).is_empty());
        assert_eq!(to_promote(&status(&[voter, ready, ready])), [2, 3]);
        assert!(to_promote(&status(&[voter, ready, behind])).is_empty());
        assert!(to_promote(&status(&[voter, ready, dead])).is_empty());
        assert_eq!(to_promote(&status(&[voter, ready, ready, ready])), [2, 3]);
        assert!(to_promote(&status(&[voter, voter, voter])).is_empty());
    }

    #[test]
    fn a_leader_with_a_full_disk_transfers_to_a_quorum_with_free_space() {
        let (voter, behind, dead) = ((true, 1_000, 0), (true, 990, 0), (true, 1_000, 60));
        let full = |members: &[(bool, u64, u64)]| Status { disk_full: true, ..status(members) };
        let three = [voter, voter, voter];
        assert_eq!(successor(&status(&three), &[2, 3]), None, "there is room");
        assert_eq!(successor(&full(&three), &[2, 3]), Some(2));
        assert_eq!(successor(&full(&three), &[3]), None, "it could agree with nobody");
        assert_eq!(successor(&full(&[voter, behind, voter, voter, voter]), &[2, 3, 4, 5]), Some(3));
        assert_eq!(successor(&full(&[voter, behind, voter]), &[2, 3]), None);
        assert_eq!(successor(&full(&[voter, dead, voter]), &[2, 3]), None);
        assert_eq!(successor(&full(&[voter]), &[]), None);
    }
}
