//! `muster coordinator`: lists and removes coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use muster_consensus::{ChangeError, Member, Status as Group};
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::ids::Name;
use muster_model::view::{CoordinatorDetail, GroupView};
use muster_proto::control as pb;
use tokio::task::JoinSet;
use tonic::{Response, Status};

use super::{Controls, view};
use crate::cluster::group;
use crate::cluster::hello::{HelloOutcome, hello};
use crate::rpc::errors;

/// How long a listing waits for a quorum before it uses the local view.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of a membership change or leadership transfer.
const CHANGE: Duration = Duration::from_secs(6);

impl Controls {
    /// Redirects to the leader, which knows the followers' progress. Without a quorum, returns this node's last known view.
    pub(super) async fn list_coordinators(&self) -> Result<Response<pb::View>, Status> {
        let consensus = &self.parts.consensus;
        let agreed = consensus.linearizable(QUORUM_TIMEOUT).await.is_ok();
        let group = consensus.status();
        if agreed && !group.am_leader {
            return Err(errors::not_leader(group::leader_endpoint(consensus).as_deref()));
        }
        let answers = self.greet(&group).await;
        if answers.values().any(|answer| matches!(answer, HelloOutcome::Revoked)) {
            return Err(Status::unavailable(
                "this coordinator was removed and is stopping: use another coordinator",
            ));
        }
        let state = self.parts.replica.state();
        let rows = group.members.iter().map(|member| detail(&state, &group, agreed, member, &answers));
        let found = GroupView { agreed, last_log: group.last_log, coordinators: rows.collect() };
        Ok(view(&found))
    }

    /// Sends `Hello` to all peers concurrently.
    async fn greet(&self, group: &Group) -> BTreeMap<u64, HelloOutcome> {
        let mut asked = JoinSet::new();
        for member in group.members.iter().filter(|member| member.node.id != group.node) {
            let (node, tls) = (member.node.clone(), Arc::clone(&self.parts.tls));
            asked.spawn(async move { (node.id, hello(&node.endpoint, &node.key, &tls).await) });
        }
        asked.join_all().await.into_iter().collect()
    }

    pub(super) async fn remove_from_group(
        &self,
        actor: String,
        request: pb::RemoveCoordinatorRequest,
    ) -> Result<Response<pb::Changed>, Status> {
        let state = self.read().await?;
        if let Some(reply) = Self::stored_reply(&state, request.caller.as_ref()) {
            return Ok(Response::new(pb::Changed { index: reply.index.0 }));
        }
        let consensus = &self.parts.consensus;
        let group = consensus.status();
        if !group.am_leader {
            return Err(errors::not_leader(group::leader_endpoint(consensus).as_deref()));
        }
        let node = named(&state, &group, &request.coordinator)?;
        if let Some(member) = group.members.iter().find(|member| member.node.id == node) {
            let answers = self.greet(&group).await.into_iter();
            let greeted =
                answers.filter(|(_, answer)| matches!(answer, HelloOutcome::Hello(..))).map(|(id, _)| id);
            if let Some(why) = group::removal_refusal(&group, node, &greeted.collect()) {
                return Err(Status::failed_precondition(format!(
                    "cannot remove coordinator {}: {why}",
                    request.coordinator
                )));
            }
            if node == group.node {
                return Err(self.transfer_and_redirect(&group).await);
            }
            tracing::info!(
                node,
                endpoint = member.node.endpoint,
                "removing a coordinator from the Raft group"
            );
            consensus.remove(node, CHANGE).await.map_err(|error| unchanged(&error))?;
        } else if let Some(living) = same_key(&state, &group, node) {
            return Err(Status::failed_precondition(format!(
                "{node} is a previous number of coordinator {living} and has the same key: to revoke it, \
                 remove {living} first"
            )));
        }
        // Revoke the keys even if the node has left the group: an earlier request may have been interrupted here.
        let reply = self.propose(actor, request.caller, CommandKind::RemoveCoordinator { node }).await?;
        Ok(Response::new(pb::Changed { index: reply.index.0 }))
    }

    /// Transfers leadership and redirects the caller, because a leader does not remove itself.
    async fn transfer_and_redirect(&self, group: &Group) -> Status {
        let answers =
            |m: &&Member| m.voter && m.node.id != group.node && group::reachable(group, m) == Some(true);
        let next = group.members.iter().filter(answers).max_by_key(|member| member.matched);
        let Some(next) = next.map(|member| member.node.id) else {
            return Status::unavailable("cannot transfer leadership: no other voter responds");
        };
        match self.parts.consensus.transfer_leader(Some(next), CHANGE).await {
            Ok(_) => errors::not_leader(group::leader_endpoint(&self.parts.consensus).as_deref()),
            Err(error) => unchanged(&error),
        }
    }
}

fn unchanged(error: &ChangeError) -> Status {
    match error {
        ChangeError::Refused(_) => Status::failed_precondition(error.to_string()),
        ChangeError::DiskFull => Status::resource_exhausted(error.to_string()),
        // A retry completes the remaining steps.
        _ => Status::unavailable(error.to_string()),
    }
}

/// Resolves a name or number to a member, or to a former member whose keys are not revoked yet.
fn named(state: &State, group: &Group, text: &str) -> Result<u64, Status> {
    let member = |node: &u64| group.members.iter().any(|member| member.node.id == *node);
    if let Ok(node) = text.parse::<u64>() {
        return if member(&node) || state.coordinators.contains_key(&node) {
            Ok(node)
        } else {
            Err(Status::not_found(format!("there is no coordinator with number {node}")))
        };
    }
    let called = state.coordinators.iter().filter(|(_, name)| name.as_str() == text);
    let found: Vec<u64> = called.map(|(node, _)| *node).collect();
    match found.as_slice() {
        [one] => Ok(*one),
        [] => Err(Status::not_found(format!("there is no coordinator `{text}`"))),
        all => Err(ambiguous(text, all)),
    }
}

/// The error for a name that several coordinators share.
pub(super) fn ambiguous(name: &str, all: &[u64]) -> Status {
    let numbers: Vec<String> = all.iter().map(u64::to_string).collect();
    Status::invalid_argument(format!(
        "{} coordinators are named `{name}`: specify the number, {}",
        all.len(),
        numbers.join(" or ")
    ))
}

/// The member whose key has a certificate for this node ID. A repeated join can give one key several IDs.
fn same_key(state: &State, group: &Group, node: u64) -> Option<u64> {
    let subject = format!("/coordinator/{node}");
    let has = |member: &&Member| {
        let mut of_key = state.certificates.values().filter(|row| row.key_digest == member.node.key);
        of_key.any(|row| row.subject.ends_with(&subject))
    };
    group.members.iter().find(has).map(|member| member.node.id)
}

fn detail(
    state: &State,
    group: &Group,
    agreed: bool,
    member: &Member,
    answers: &BTreeMap<u64, HelloOutcome>,
) -> CoordinatorDetail {
    let node = &member.node;
    let here = node.id == group.node;
    let program = match answers.get(&node.id) {
        Some(HelloOutcome::Hello(reply, _)) => Some(reply.program.clone()),
        _ if here => Some(crate::cluster::hello::PROGRAM.to_owned()),
        _ => None,
    };
    let matched = if here { Some(group.last_log) } else { member.matched }.filter(|_| agreed);
    let address = node.endpoint.rsplit_once(':').map_or("", |(host, _)| host.trim_matches(['[', ']']));
    let host = state.hosts.values().find(|host| host.address.to_string() == address);
    CoordinatorDetail {
        id: node.id,
        name: state.coordinators.get(&node.id).cloned(),
        endpoint: node.endpoint.clone(),
        host: host.map(|host| Name::clone(&host.name)),
        leader: agreed && group.leader == Some(node.id),
        voter: member.voter,
        reachable: program.is_some(),
        matched,
        lag: matched.map(|matched| group.last_log.saturating_sub(matched)),
        version: program.map(|text| text.rsplit(' ').next().unwrap_or_default().to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use muster_consensus::Node;
    use muster_core::state::Certificate;
    use muster_model::time::Timestamp;

    use super::*;

    #[test]
    fn a_coordinator_is_named_by_number_or_by_a_name_that_only_one_has() {
        let member = |id: u64| Member {
            node: Node { id, endpoint: String::new(), key: format!("k{id}") },
            voter: true,
            matched: None,
            heard: None,
        };
        let group = Group {
            node: 1,
            leader: Some(1),
            term: 1,
            am_leader: true,
            last_log: 1,
            applied: 1,
            snapshot: 0,
            disk_full: false,
            members: vec![member(1), member(7), member(9)],
        };
        let mut state = State::default();
        for (node, name) in [(1, "a"), (7, "b"), (9, "b"), (5, "gone")] {
            state.coordinators.insert(node, Name::new(name).unwrap());
        }
        assert_eq!(named(&state, &group, "a").unwrap(), 1);
        assert_eq!(named(&state, &group, "7").unwrap(), 7);
        // It has left the group, but its keys are not revoked yet, so the removal can be repeated.
        assert_eq!(named(&state, &group, "gone").unwrap(), 5);
        assert!(named(&state, &group, "b").unwrap_err().message().contains("specify the number, 7 or 9"));
        assert_eq!(named(&state, &group, "6").unwrap_err().code(), tonic::Code::NotFound);
        assert_eq!(named(&state, &group, "c").unwrap_err().code(), tonic::Code::NotFound);

        let row = |node: u64, key: &str| Certificate {
            subject: format!("muster://p/coordinator/{node}"),
            key_digest: key.to_owned(),
            expires: Timestamp(1),
            revoked: None,
        };
        let rows = [("01", row(5, "k7")), ("02", row(7, "k7")), ("03", row(6, "gone"))];
        state.certificates.extend(rows.map(|(serial, row)| (serial.to_owned(), row)));
        assert_eq!(same_key(&state, &group, 5), Some(7));
        assert_eq!(same_key(&state, &group, 6), None);
    }
}
