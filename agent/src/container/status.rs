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
    /// The engine's id.
    pub id: String,
    /// Its name.
    pub name: String,
    /// The member it is for.
    pub member: MemberId,
    /// The member's slot.
    pub slot: Slot,
    /// The revision it was made of.
    pub revision: Revision,
    /// `Rendered::container_hash` it was made of.
    pub hash: String,
    /// Restarts that the plan had asked for when it was made.
    pub restarts: u64,
    /// Made with the variant of the command for the first start.
    pub first: bool,
    /// Networks it is in, with its fixed addresses.
    pub addresses: BTreeMap<Name, Ipv4Addr>,
    /// What it does.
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

/// What a container does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerPhase {
    /// Made, never started.
    Created,
    /// Running.
    Running {
        /// By the engine's clock.
        since: Timestamp,
    },
    /// Not running any more; confirmed.
    Stopped {
        /// Exit code.
        code: i64,
    },
    /// The engine is taking it away.
    Removing,
}

impl ContainerStatus {
    /// Whether it runs.
    #[must_use]
    pub const fn running(&self) -> bool {
        matches!(self.state, ContainerPhase::Running { .. })
    }
}

/// The one name that a member's container may have.
#[must_use]
pub fn container_name(slot: &Slot, member: MemberId) -> String {
    format!("muster-{}-{}-m{}", slot.service, slot.index, member)
}
