//! Kept sets: data in the quarantine of hosts, with the rows that are needed to start it again (ADR 46).

use std::collections::BTreeMap;

use muster_model::ids::{HostId, MemberId, Name, Revision, Slot};
use muster_model::plan::{Attachment, Quarantined};
use muster_model::time::Timestamp;
use muster_model::view::KeptReason;
use serde::{Deserialize, Serialize};

use super::command::NewBlock;
use super::{Member, SecretRow, Service, State, SwapStep};
use crate::model::backup::KIND;

/// The most sets that are remembered. The directories of an older one stay on their hosts, and are still listed.
pub const KEPT_MAX: usize = 100;

/// The data that a service and its children had at one time. Its number is that of the operation that set it aside.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeptSet {
    /// The service in the spec.
    pub service: Name,
    /// Why it was kept.
    pub reason: KeptReason,
    pub at: Timestamp,
    /// The service, and its children with data.
    pub services: BTreeMap<Name, Service>,
    /// Their members, stopped and without renderings.
    pub members: BTreeMap<MemberId, Member>,
    /// Their passwords, which the data contains.
    pub secrets: BTreeMap<String, SecretRow>,
    /// It has only some slots of an app. When it is brought back, the others keep their data. Only in state format 5.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// A takeover from a copy that was not sealed: the replaced member may have acknowledged writes that its successor lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftBehind {
    pub slot: Slot,
    /// The host of the replaced member.
    pub host: HostId,
    /// Its name, which is still needed after its removal.
    pub host_name: String,
    /// The instant that the copy showed.
    pub from: Timestamp,
    /// The takeover.
    pub until: Timestamp,
}

impl LeftBehind {
    /// Whether this directory has the writes of the replaced member `id`.
    #[must_use]
    pub fn is_in(&self, id: MemberId, host: &HostId, found: &Quarantined) -> bool {
        self.host == *host && found.member == id && !found.foreign
    }
}

/// The restore of a quarantined directory into one slot of an app.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DirectoryRecall {
    pub slot: Slot,
    /// The revision of its service whose volumes were checked.
    pub revision: Revision,
    /// The host that has the directory.
    pub host: HostId,
    /// [`Quarantined::member`].
    pub member: MemberId,
    /// [`Quarantined::since`].
    pub since: Timestamp,
    /// The addresses of the new member.
    pub addresses: Vec<Attachment>,
    /// The blocks that they need.
    pub blocks: Vec<NewBlock>,
}

impl State {
    /// Whether a service has members with volumes. Those of backup containers are scratch space, and do not count.
    #[must_use]
    pub fn stores_data(&self, name: &Name) -> bool {
        let has_volumes = |member: &Member| {
            member.has_data
                || member.inherits.is_some()
                || member.rendering.as_ref().is_some_and(|it| !it.rendered.volumes.is_empty())
        };
        self.services.get(name).is_some_and(|row| row.spec.kind.as_str() != KIND)
            && self.members.of(name).any(|(_, member)| member.is_planned() && has_volumes(member))
    }

    /// The addresses on a host that are reserved for kept members, whose peers have them on disk.
    pub fn kept_addresses<'a>(&'a self, host: &'a HostId) -> impl Iterator<Item = &'a Attachment> {
        let members = self.kept.values().flat_map(|set| set.members.values());
        members.filter(move |member| member.host == *host).flat_map(|member| &member.addresses)
    }

    /// Whether a directory in a host's quarantine belongs to a kept set, or is on its way to a member.
    #[must_use]
    pub fn needs_directory(&self, host: &HostId, found: &Quarantined) -> bool {
        let takes = |id: &MemberId, member: &Member| {
            member.host == *host && found.is_for(*id, member.inherits, member.restores)
        };
        let mut kept = self.kept.values().flat_map(|set| &set.members);
        let mut steps = self.operations.values().filter_map(super::Operation::swap_step);
        let is_staged = |step: &SwapStep| match step {
            SwapStep::Replace { staged } => {
                !found.foreign && staged.iter().any(|it| it.member == found.member)
            }
            _ => false,
        };
        kept.any(|(id, member)| takes(id, member))
            || self.members_on(host).any(|(id, member)| member.is_planned() && takes(&id, member))
            || steps.any(is_staged)
    }
}
