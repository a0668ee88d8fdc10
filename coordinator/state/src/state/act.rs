//! The steps that a command applies to a service.

use std::sync::Arc;

use muster_model::ids::{HostId, MemberId, OperationId, Revision};
use muster_model::plan::Attachment;
use muster_model::spec::ServiceSpec;
use muster_model::time::Millis;
use serde::{Deserialize, Serialize};

use super::command::NewBlock;
use super::{DrainChange, JobChange, Rendering, ServiceParent};

/// One step on a service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Act {
    /// Creates a service that is not in the spec: a child service, or a drill's writer.
    Create {
        spec: Arc<ServiceSpec>,
        /// Its owner, if it is a child.
        parent: Option<ServiceParent>,
        /// The drill that it is for.
        internal: Option<OperationId>,
    },
    /// Gives a child its new spec as a new revision.
    SetSpec { spec: Arc<ServiceSpec> },
    /// Marks the service as being removed.
    MarkRemoved {
        /// Delete its data.
        destroy: bool,
    },
    /// Deletes the service's row. It must have no members.
    Forget,
    /// Deletes the service's row and all its secrets. It must have no members.
    ForgetAll,
    /// Puts a new member into a slot.
    Place {
        slot: u32,
        /// Must equal [`super::State::next_member`].
        member: MemberId,
        host: HostId,
        addresses: Vec<Attachment>,
        /// The new blocks that the addresses require.
        blocks: Vec<NewBlock>,
        /// It joins a cluster that exists.
        joins_existing: bool,
    },
    /// Puts a new member beside the one in a slot, as [`super::Phase::Incoming`].
    PlaceIncoming {
        slot: u32,
        /// Must equal [`super::State::next_member`].
        member: MemberId,
        host: HostId,
        addresses: Vec<Attachment>,
        /// The new blocks that the addresses require.
        blocks: Vec<NewBlock>,
    },
    /// The incoming member takes its slot, and the one that had it becomes outgoing.
    Promote { member: MemberId },
    /// Takes a member out of the gateways, or puts it back.
    Drain { member: MemberId, change: DrainChange },
    /// This revision has met its prerequisites.
    Clear { revision: Revision },
    /// Changes the runs of a job.
    Job(JobChange),
    /// Advances the cancellation of the app's abandoned statements. Only in state format 5.
    Statements(super::CleanupChange),
    /// Changes the service's backups.
    Backup(super::BackupChange),
    /// Gives a member a rendering that needs no new container (or its first one).
    Render { member: MemberId, rendering: Rendering },
    /// Stores the newest rendering, which needs a new container and waits for its turn.
    Pend {
        member: MemberId,
        /// `None` clears the pending rendering.
        rendering: Option<Rendering>,
    },
    /// Replaces a member's reserved addresses. Only in state format 4.
    Reserve {
        member: MemberId,
        /// All addresses that are reserved from now on.
        addresses: Vec<Attachment>,
        /// The blocks that its host needs for them.
        blocks: Vec<NewBlock>,
    },
    /// The pending rendering takes effect: the member is stopped and created again.
    Adopt { member: MemberId },
    /// The member must run.
    Start { member: MemberId },
    /// The member's container is stopped, its data kept; it stays so until `Start`, or until the operation ends.
    Stop { member: MemberId },
    /// A fact about the service that its kind needs later. Replaces an earlier one of the same key.
    Record {
        /// Its name, for the kind.
        key: String,
        value: String,
    },
    /// Makes the next values of these secrets current, and keeps their previous values.
    PromoteSecrets {
        /// Full names.
        names: Vec<String>,
    },
    /// Deletes the previous values of these secrets.
    ForgetPrevious {
        /// Full names of the secrets.
        names: Vec<String>,
    },
    /// Copies the current values of these secrets to their retained values. Only in state format 6.
    RetainSecrets { names: Vec<String> },
    /// Deletes the retained values of these secrets. Only in state format 6.
    ForgetRetained { names: Vec<String> },
    /// The member's container is stopped and started once.
    Restart { member: MemberId },
    /// Frees the member's slot for a successor. The member keeps running until the successor serves.
    Relieve { member: MemberId },
    /// Fences the member off from its peers, before it is abandoned.
    ShutOut { member: MemberId },
    /// Reverts [`Self::ShutOut`].
    LetIn { member: MemberId },
    /// A step of the service's fence around a lost host.
    Fence { host: HostId, change: super::FenceChange },
    /// Skips the guard for the member's most recently ordered stop.
    Unguard { member: MemberId },
    /// Removes the member from its host's plan.
    Retire {
        member: MemberId,
        /// Why, for the history.
        why: String,
        /// Delete its data.
        destroy: bool,
        /// An operator confirmed that the member is permanently lost.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        lost: bool,
    },
    /// A step in replacing the service's data.
    Swap(super::SwapChange),
    /// Sets the copy of a member's volumes.
    Copy {
        member: MemberId,
        /// Absent to delete it.
        copy: Option<Box<super::VolumeCopy>>,
        /// The age of a pass that was just reported.
        age: Option<Millis>,
    },
    /// A new member takes over the copy of a retired one.
    UseCopy {
        /// The new member.
        member: MemberId,
        /// The retired one.
        from: MemberId,
    },
    /// A new member takes the original volumes of a standby that was retired before it served. Only in state format 5.
    UseOriginal {
        /// The new member.
        member: MemberId,
        /// The retired standby.
        standby: MemberId,
    },
    /// The member may start on the data of its host's restored disk. Only in state format 6.
    AcceptRestore {
        member: MemberId,
        /// See [`muster_model::observed::RestoredDisk::mark`].
        mark: u64,
    },
    /// Like [`Self::Retire`], and sets [`super::Member::in_reserve`]. Only in state format 6.
    RetireToReserve { member: MemberId, why: String },
    /// Ends the reserve. Only in state format 6.
    EndReserve {
        member: MemberId,
        /// The member takes its slot again, which must be empty.
        returns: bool,
    },
    /// Sets or ends a database member's lease. Only in state format 6.
    Lease { member: MemberId, lease: Option<Box<super::CopyLease>> },
    /// Sets the entry point of a gateway.
    Entry(Arc<super::Entry>),
    /// The cluster was formed.
    Formed,
    /// The member has data from now on.
    HasData { member: MemberId },
    /// Keeps the update to this revision from restarting automatically. `None` lifts the hold.
    Hold { revision: Option<Revision> },
    /// The spec of a rolling major upgrade becomes the newest revision, also in the platform's spec.
    Upgrade { spec: Arc<ServiceSpec> },
    /// The previous spec becomes the newest revision, also in the platform's spec.
    GoBack,
    /// The same with an earlier revision. Only in state format 3.
    GoBackTo { revision: Revision },
    /// Returns to the image of a revision, unless the service has changed since a deploy. Only in state format 4.
    UndoDeploy {
        /// The deploy's log entry.
        deploy: muster_model::ids::LogIndex,
        /// The revision.
        to: Revision,
    },
}
