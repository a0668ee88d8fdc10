//! The status of a member's container, independent of Docker's API types.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::{MemberId, Name, Revision, Slot};
use muster_model::plan::UserIds;
use muster_model::time::Timestamp;

const LABEL_USER: &str = "muster.user";
const LABEL_LAUNCHER: &str = "muster.launcher";
const LABEL_LENDERS: &str = "muster.lenders";

/// One container that carries our platform's label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerStatus {
    pub id: String,
    pub name: String,
    pub member: MemberId,
    pub slot: Slot,
    /// The revision that the container was created from.
    pub revision: Revision,
    /// `Rendered::container_hash` at creation.
    pub hash: String,
    /// The plan's restart counter at creation.
    pub restarts: u64,
    /// Whether it was created with the first-start command.
    pub first: bool,
    /// Its fixed addresses by network.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    pub state: ContainerPhase,
    /// What its options meant when it was created.
    pub setup: Setup,
}

/// What the agent must know about a container even if the plan has changed since. It is stored in the labels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Setup {
    /// Its user, if that was looked up in the image.
    pub user: Option<UserIds>,
    /// It has the launcher.
    pub launcher: bool,
    /// The members whose volumes it mounts.
    pub lenders: BTreeSet<MemberId>,
}

impl Setup {
    /// Reads it from a container's labels.
    pub fn of<'a>(label: impl Fn(&str) -> Option<&'a String>) -> Self {
        let user = label(LABEL_USER).and_then(|ids| {
            let (uid, gid) = ids.split_once(':')?;
            Some(UserIds { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
        });
        let lenders = label(LABEL_LENDERS).into_iter().flat_map(|list| list.split(','));
        Self {
            user,
            launcher: label(LABEL_LAUNCHER).is_some(),
            lenders: lenders.filter_map(|number| number.parse().ok()).map(MemberId).collect(),
        }
    }

    /// The labels that store it; none for the default.
    pub fn labels(&self) -> impl Iterator<Item = (String, String)> {
        let lenders: Vec<String> = self.lenders.iter().map(ToString::to_string).collect();
        let labels = [
            (LABEL_USER, self.user.map(|user| format!("{}:{}", user.uid, user.gid))),
            (LABEL_LAUNCHER, self.launcher.then(|| "true".to_owned())),
            (LABEL_LENDERS, (!lenders.is_empty()).then(|| lenders.join(","))),
        ];
        labels.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?)))
    }
}

/// A container's lifecycle state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerPhase {
    /// Created but never started.
    Created,
    Running {
        /// The start time according to Docker.
        since: Timestamp,
    },
    /// Confirmed to have exited.
    Stopped {
        /// Exit code.
        code: i64,
    },
    /// Docker is removing it.
    Removing,
}

impl ContainerStatus {
    #[must_use]
    pub const fn running(&self) -> bool {
        matches!(self.state, ContainerPhase::Running { .. })
    }
}

/// The name of a member's container. It is deterministic, so Docker rejects a duplicate.
#[must_use]
pub fn container_name(slot: &Slot, member: MemberId) -> String {
    format!("muster-{}-{}-m{}", slot.service, slot.index, member)
}
