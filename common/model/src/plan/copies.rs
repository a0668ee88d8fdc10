//! Copies of an app's volumes on another host: what agents are told, and what they report (ADR 50).

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::ids::{HostId, MemberId, Slot};
use crate::image::pin::PlannedImage;
use crate::time::{Millis, Timestamp};

/// The agent feature that applies [`Copies`].
pub const COPIES_FEATURE: &str = "volume-copies";
/// The agent feature that watches volumes, exchanges changed blocks, and keeps a copy that may be the last one.
pub const PATCHES_FEATURE: &str = "volume-patches";
/// The agent feature that applies [`Lease::spares_host`].
pub const MEMBER_LEASES_FEATURE: &str = "member-leases";
/// The port on mesh addresses for transfers (TCP) and lease renewals (UDP). Only root can listen on it.
pub const COPY_PORT: u16 = 947;
/// A new copy must leave this much of a disk free.
pub const COPY_RESERVE_PERCENT: u64 = 10;

/// A host's part in the copies, by the member that owns the volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Copies {
    /// Members of this host.
    pub send: BTreeMap<MemberId, SendOrder>,
    /// Members of other hosts. Any other copy is deleted or quarantined.
    pub receive: BTreeMap<MemberId, ReceiveOrder>,
    /// Members of this host that can fail over automatically.
    pub leases: BTreeMap<MemberId, Lease>,
    /// The leases that this host renews.
    pub grants: BTreeMap<MemberId, Grant>,
}

impl Copies {
    /// Whether the host has no part in any.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What a copy is being used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyStage {
    /// It is updated at the standby's interval.
    Standby,
    /// It is updated continuously, ahead of a move.
    Moving,
    /// Everything that mounts the volumes is stopped. The last pass carries this number as its [`CopyStamp::seal`].
    Sealing(u64),
    /// The member is being fenced, or was fenced, so that the copy can replace it.
    Fencing,
}

/// Where and when a member's volumes are sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SendOrder {
    /// The receiver's mesh address.
    pub to: Ipv4Addr,
    pub stage: CopyStage,
    /// Absent if the copy is only for a move.
    pub schedule: Option<CopySchedule>,
    /// Both hosts have [`PATCHES_FEATURE`], and the coordinators store [`Sent::progress`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub patches: bool,
}

/// The timing of a standby's passes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopySchedule {
    /// The interval.
    pub every: Millis,
    /// A pass that needs a longer freeze is abandoned.
    pub max_freeze: Millis,
}

impl CopySchedule {
    /// The shortest interval without [`PATCHES_FEATURE`]. The passes of a shorter one are not all recorded in the state.
    pub const SLOW: Millis = Millis::seconds(10);
}

/// A copy that a host holds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiveOrder {
    /// The sender's mesh address; absent once the member has been retired.
    pub from: Option<Ipv4Addr>,
    /// The images that are needed to use the copy.
    pub images: Vec<PlannedImage>,
    /// The member's slot, which names the copy if it is quarantined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<Slot>,
    /// The original may be lost, so the copy is quarantined when this order ends.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub may_be_last: bool,
    /// What the host turns into the copy, unless it has one. Only in state format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reuses: Option<SealedDirectory>,
}

/// A directory in the receiver's quarantine from which a member's volumes were moved (ADR 60).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedDirectory {
    /// [`super::Quarantined::member`].
    pub member: MemberId,
    /// [`super::Quarantined::since`].
    pub since: Timestamp,
    /// [`super::Quarantined::seal`].
    pub seal: u64,
}

/// The kernel passes the traffic of these addresses only while another host renews the lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease {
    /// Changes with the grantors, and after a revocation.
    pub epoch: u64,
    /// Those of the member, and of the members that mount its volumes.
    pub addresses: Vec<Ipv4Addr>,
    /// The mesh addresses from which a renewal counts.
    pub grantors: Vec<Ipv4Addr>,
    /// How long a renewal lasts.
    pub term: Millis,
    /// The host itself still reaches the member, so that its agent can check it and change its role.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spares_host: bool,
}

/// A grantor's side of a [`Lease`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// See [`Lease::epoch`].
    pub epoch: u64,
    /// The member's host.
    pub host: HostId,
    /// Its mesh address.
    pub to: Ipv4Addr,
    /// See [`Lease::term`].
    pub term: Millis,
    /// It is not renewed any more.
    pub revoked: bool,
}

/// An agent's report on each part of [`Copies`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CopyReports {
    /// The host's clock at the report, to compute the age of a [`CopyStamp`].
    pub clock: Timestamp,
    /// As a sender.
    pub sent: BTreeMap<MemberId, Sent>,
    /// As a receiver.
    pub received: BTreeMap<MemberId, Received>,
    /// The epoch of each lease that nothing but its grantors can keep valid.
    pub enforced: BTreeMap<MemberId, u64>,
    /// The epoch of each revoked grant whose last renewal has expired.
    pub expired: BTreeMap<MemberId, u64>,
}

impl CopyReports {
    /// Whether there is nothing to report.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self { clock: self.clock, ..Self::default() }
    }
}

/// A sender's progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sent {
    /// The receiver that this is about.
    pub to: Option<Ipv4Addr>,
    /// The disk space of the volumes.
    pub bytes: u64,
    /// Their files and directories.
    pub files: u64,
    /// The length of the latest freeze.
    pub freeze: Option<Millis>,
    /// In a move: more passes would not shorten the last one.
    pub caught_up: bool,
    /// Why the latest pass failed.
    pub problem: Option<CopyProblem>,
    /// That of a long pass of a move or of a first copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<CopyProgress>,
}

/// How much of a pass has been sent, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyProgress {
    /// So far.
    pub done: u64,
    /// The disk space of the changed files.
    pub total: u64,
}

impl fmt::Display for CopyProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = self.done.min(self.total);
        let percent = u128::from(done) * 100 / u128::from(self.total.max(1));
        write!(f, "{} of {} MiB ({percent} %)", done >> 20, self.total.div_ceil(1 << 20))
    }
}

/// What a receiver has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Received {
    /// Absent until the first complete copy.
    pub stamp: Option<CopyStamp>,
    /// All of [`ReceiveOrder::images`] are present.
    pub has_images: bool,
}

/// Identifies a consistent copy that is on the receiver's disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyStamp {
    /// The instant that it shows, by the receiver's clock.
    pub taken: Timestamp,
    /// See [`CopyStage::Sealing`].
    pub seal: Option<u64>,
}

/// Why a pass failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyProblem {
    /// The receiver's disk is too small.
    NoSpace {
        /// The bytes to store.
        needed: u64,
        /// The bytes above the disk's reserve.
        available: u64,
    },
    /// The changes could not be saved within [`CopySchedule::max_freeze`].
    FreezeTooLong,
    /// The receiver does not have the earlier passes, so the next one compares all files.
    OutOfSequence,
    /// Anything else.
    Other(String),
}

impl From<std::io::Error> for CopyProblem {
    fn from(error: std::io::Error) -> Self {
        Self::Other(error.to_string())
    }
}

impl fmt::Display for CopyProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSpace { needed, available } => write!(
                f,
                "not enough disk space: {} MiB needed, {} MiB available above the reserve",
                needed.div_ceil(1 << 20),
                available >> 20
            ),
            Self::FreezeTooLong => {
                f.write_str("saving the changed files takes longer than `standby.max_freeze`")
            }
            Self::OutOfSequence => f.write_str("a pass was interrupted, so all files are being compared"),
            Self::Other(text) => f.write_str(text),
        }
    }
}
