//! Reads a stopped node's directory and bootstraps a single-node group from it. Only for recovery from permanent quorum
//! loss, because it removes all other voters.

use std::sync::Arc;

use crate::convert;
use crate::disk::Disk;
use crate::error::StartError;
use crate::history::{SnapshotHead, WireLogId, WireMembership, WireNode, WireVote};
use crate::identity::Identity;
use crate::log::{self, Memory, Sizes};
use crate::snapshot::{SnapshotFile, Snapshots};
use crate::state_machine::StateMachine;
use crate::types::{EntryBody, Node, NodeId};

/// The end of a log. The greater position belongs to the more up-to-date log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Term of its last entry.
    pub term: u64,
    /// Index of its last entry.
    pub index: u64,
}

/// The directory of a stopped node.
pub struct Stopped {
    identity: Identity,
    memory: Memory,
    snapshot: Option<SnapshotFile>,
}

impl Stopped {
    /// Reads and checks everything; writes nothing.
    ///
    /// # Errors
    /// The directory is corrupt or contains no log.
    pub fn open(disk: &Arc<dyn Disk>) -> Result<Self, StartError> {
        let missing = || {
            let text = format!("{} contains no coordinator log", disk.describe(""));
            StartError::Io(std::io::Error::new(std::io::ErrorKind::NotFound, text))
        };
        let identity = Identity::load(&**disk)?.ok_or_else(missing)?;
        let memory = log::read(disk, identity.log_id().unwrap_or_default())?.ok_or_else(missing)?;
        let snapshot = Snapshots::reading(Arc::clone(disk)).newest()?;
        Ok(Self { identity, memory, snapshot })
    }

    /// The node's ID.
    #[must_use]
    pub const fn node(&self) -> NodeId {
        self.identity.node
    }

    /// The name of the node's Raft group.
    #[must_use]
    pub fn platform(&self) -> &str {
        &self.identity.platform
    }

    /// The position of the last entry, committed or not. It bounds the acknowledged entries that survive on this node.
    #[must_use]
    pub fn position(&self) -> Position {
        let last = self.last();
        Position { term: last.term, index: last.index }
    }

    fn last(&self) -> WireLogId {
        let snapshot = self.snapshot.as_ref().map(|file| file.head.last);
        let all = [snapshot, self.memory.last()];
        let none = WireLogId { term: 0, node: 0, index: 0 };
        all.into_iter().flatten().max_by_key(|id| id.index).unwrap_or(none)
    }

    /// Greatest term that it has voted in.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.memory.vote.map_or(0, |vote| vote.term).max(self.last().term)
    }

    /// The voters in the latest membership that this node has.
    #[must_use]
    pub fn voters(&self) -> Vec<Node> {
        let mut membership = self.snapshot.as_ref().map(|file| file.head.membership.clone());
        for entry in self.memory.all() {
            if let EntryBody::Membership(new) = &entry.payload {
                membership = Some(convert::membership(new));
            }
        }
        let Some(membership) = membership else { return Vec::new() };
        let voter = |node: &WireNode| membership.configs.iter().any(|config| config.contains(&node.id));
        let voters = membership.nodes.iter().filter(|node| voter(node));
        voters.map(|n| Node { id: n.id, endpoint: n.endpoint.clone(), key: n.key.clone() }).collect()
    }

    /// Applies the snapshot and all entries to an empty state, and returns the latest timestamp applied.
    ///
    /// # Errors
    /// The snapshot is unreadable, entries are missing after it, or the data needs a newer binary.
    pub fn replay(&self, state: &mut dyn StateMachine) -> Result<u64, StartError> {
        let (mut at_ms, mut next) = (0, None);
        if let Some(file) = &self.snapshot {
            state.restore(&file.body()?).map_err(StartError::Raft)?;
            at_ms = file.head.at_ms;
            next = Some(file.head.last.index + 1);
        }
        for entry in self.memory.all() {
            let index = entry.log_id.index;
            if next.is_some_and(|next| index < next) {
                continue;
            }
            if next.unwrap_or(0) != index {
                return Err(StartError::Raft(format!("entries before {index} are missing")));
            }
            next = Some(index + 1);
            if let EntryBody::Normal(proposal) = &entry.payload {
                at_ms = proposal.at_ms;
                state.apply(index, at_ms, &proposal.payload.0).map_err(StartError::Raft)?;
            }
        }
        Ok(at_ms)
    }
}

/// The initial state of a new group.
#[derive(Debug)]
pub struct NewGroup<'a> {
    /// The name of the new group, which keeps out the nodes of the old one.
    pub platform: &'a str,
    /// Its one member.
    pub node: Node,
    /// The position after which the new log starts.
    pub from: Position,
    /// The highest term that the recovered node voted in.
    pub term: u64,
    /// The latest timestamp applied.
    pub at_ms: u64,
    /// The state, encoded.
    pub body: &'a [u8],
}

/// Initializes an empty directory with a snapshot, an empty log and a single-node membership.
///
/// # Errors
/// The directory is not empty, or cannot be written.
pub fn create_group(disk: &Arc<dyn Disk>, group: &NewGroup<'_>) -> Result<(), StartError> {
    if Identity::load(&**disk)?.is_some() {
        return Err(StartError::Raft(format!("{} is in use", disk.describe(""))));
    }
    let node = &group.node;
    let last = WireLogId { term: group.from.term, node: node.id, index: group.from.index };
    let wire = WireNode { id: node.id, endpoint: node.endpoint.clone(), key: node.key.clone() };
    let head = SnapshotHead {
        platform: group.platform.to_owned(),
        last,
        membership_at: Some(last),
        membership: WireMembership { configs: vec![vec![node.id]], nodes: vec![wire] },
        at_ms: group.at_ms,
    };
    Snapshots::open(Arc::clone(disk))?.write(&head, group.body)?;
    let identity = Identity::new(group.platform, node.id, crate::consensus::random()?);
    let term = group.term.max(group.from.term) + 1;
    let memory = Memory::after_snapshot(last, WireVote { term, node: node.id, committed: false });
    log::create(&**disk, identity.log_id().unwrap_or_default(), Sizes::default(), &memory)?;
    identity.store(&**disk)
}
