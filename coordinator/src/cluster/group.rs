//! The Raft membership and its leader, for redirects and views.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_consensus::{Consensus, Member, Status};
use muster_model::view::CoordinatorView;

/// The leader's address, if a leader is known.
#[must_use]
pub fn leader_endpoint(consensus: &Consensus) -> Option<String> {
    let status = consensus.status();
    let leader = status.leader?;
    status.members.iter().find(|member| member.node.id == leader).map(|member| member.node.endpoint.clone())
}

/// The addresses of all coordinators.
#[must_use]
pub fn endpoints(consensus: &Consensus) -> Vec<String> {
    consensus.status().members.into_iter().map(|member| member.node.endpoint).collect()
}

/// A member that has not responded to the leader for this long counts as unreachable.
const SILENCE: Duration = Duration::from_secs(2);

/// Whether a member has responded recently. Only the leader knows this about other members; a follower returns `None`.
#[must_use]
pub fn reachable(status: &Status, member: &Member) -> Option<bool> {
    if member.node.id == status.node {
        return Some(true);
    }
    status.am_leader.then(|| member.heard.is_some_and(|ago| ago < SILENCE))
}

/// Selects a leader for the member with the key `behind`, which rejects this leader's key because it was offline when this
/// leader joined: the oldest reachable voter that joined earlier. `None` if there is none, or on a follower.
#[must_use]
pub fn older_voter(status: &Status, behind: &str) -> Option<u64> {
    let is_member = status.members.iter().any(|member| member.node.key == behind);
    let before = |m: &&Member| m.voter && m.node.id < status.node && m.node.key != behind;
    let elders = status.members.iter().filter(before).filter(|m| reachable(status, m) == Some(true));
    elders.map(|member| member.node.id).min().filter(|_| is_member)
}

/// Selects the next leader among the reachable, synced voters in `able`. `None` unless they form a quorum without this node,
/// because they could not commit anything otherwise.
#[must_use]
pub fn successor(status: &Status, able: &[u64]) -> Option<u64> {
    let voters = status.members.iter().filter(|member| member.voter);
    let half = voters.clone().count() / 2;
    let synced = |m: &&Member| m.matched >= Some(status.last_log) && reachable(status, m) == Some(true);
    let others = voters.filter(|member| member.node.id != status.node && able.contains(&member.node.id));
    let others: Vec<u64> = others.filter(synced).map(|member| member.node.id).collect();
    others.first().copied().filter(|_| others.len() > half)
}

/// The coordinators as the leader sees them. A follower must have made a linearizable read just before.
#[must_use]
pub fn views(consensus: &Consensus) -> Vec<CoordinatorView> {
    let status = consensus.status();
    let silences = consensus.leader_silences();
    let leader_reaches =
        |id| (!silences.is_empty()).then(|| silences.get(&id).is_some_and(|ago| *ago < SILENCE));
    let view = |member: &Member| CoordinatorView {
        id: member.node.id,
        endpoint: member.node.endpoint.clone(),
        leader: status.leader == Some(member.node.id),
        voter: member.voter,
        reachable: reachable(&status, member).or_else(|| leader_reaches(member.node.id)),
    };
    status.members.iter().map(view).collect()
}

/// The reason why a coordinator cannot be removed, if any. `status` must be the leader's.
///
/// `greeted` are the members that responded just now. A recent heartbeat is not enough: a membership change takes effect
/// before it commits, so a voter that died a second ago could leave the group permanently without a quorum.
#[must_use]
pub fn removal_refusal(status: &Status, node: u64, greeted: &BTreeSet<u64>) -> Option<String> {
    let answers = |member: &Member| {
        let here = member.node.id == status.node || greeted.contains(&member.node.id);
        here && reachable(status, member) == Some(true)
    };
    let rest: Vec<&Member> = status.members.iter().filter(|m| m.voter && m.node.id != node).collect();
    if rest.is_empty() {
        return Some("it is the last voter: join another coordinator first".to_owned());
    }
    let answering = rest.iter().filter(|member| answers(member)).count();
    let majority = rest.len() / 2 + 1;
    let silent = rest.iter().filter(|member| !answers(member));
    let silent: Vec<&str> = silent.map(|member| member.node.endpoint.as_str()).collect();
    (answering < majority).then(|| {
        format!(
            "only {answering} of the {} remaining voters respond, and a quorum needs {majority}: bring \
             back or remove {} first",
            rest.len(),
            silent.join(" and ")
        )
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use muster_consensus::Node;

    use super::*;

    /// A group led by its first member. Each tuple is (is a voter, milliseconds since its last response).
    pub fn status(members: &[(bool, Option<u64>)]) -> Status {
        let member = |(at, (voter, heard)): (usize, &(bool, Option<u64>))| Member {
            node: Node { id: at as u64 + 1, endpoint: format!("h{}:1", at + 1), key: format!("k{}", at + 1) },
            voter: *voter,
            matched: Some(9),
            heard: heard.map(Duration::from_millis),
        };
        Status {
            node: 1,
            leader: Some(1),
            term: 1,
            am_leader: true,
            last_log: 9,
            applied: 9,
            snapshot: 0,
            disk_full: false,
            members: members.iter().enumerate().map(member).collect(),
        }
    }

    fn refusal(status: &Status, node: u64) -> Option<String> {
        removal_refusal(status, node, &status.members.iter().map(|member| member.node.id).collect())
    }

    #[test]
    fn a_member_that_does_not_know_the_leader_gets_the_oldest_reachable_voter() {
        let (up, dead) = ((true, Some(90)), (true, Some(60_000)));
        let mut group = Status { node: 4, leader: Some(4), ..status(&[dead, up, dead, up, up]) };
        assert_eq!(older_voter(&group, "k3"), Some(2));
        assert_eq!(older_voter(&group, "k2"), None);
        assert_eq!(older_voter(&group, "left behind by a recovery"), None);
        group.am_leader = false;
        assert_eq!(older_voter(&group, "k3"), None);
    }

    #[test]
    fn a_removal_never_leaves_less_than_a_majority_that_answers() {
        let (up, dead, never) = ((true, Some(90)), (true, Some(60_000)), (true, None));
        assert_eq!(refusal(&status(&[up, up, dead]), 3), None);
        let why = refusal(&status(&[up, up, dead]), 2).unwrap();
        assert!(why.contains("bring back or remove h3:1 first"), "{why}");
        assert_eq!(refusal(&status(&[up, up, up]), 2), None);
        assert_eq!(refusal(&status(&[up, up]), 2), None);
        assert!(refusal(&status(&[up]), 1).unwrap().contains("the last voter"));
        assert!(refusal(&status(&[up, (false, Some(1))]), 1).unwrap().contains("the last voter"));
        assert_eq!(refusal(&status(&[up, (false, None)]), 2), None);
        assert_eq!(refusal(&status(&[up, up, up, dead, never]), 5), None);
        let why = refusal(&status(&[up, up, up, dead, never]), 3).unwrap();
        assert!(why.contains("only 2 of the 4 remaining voters respond") && why.contains("needs 3"), "{why}");
    }
}
