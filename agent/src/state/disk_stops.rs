//! The records of members that were stopped or restricted for disk space. Pure.

use muster_model::observed::{DiskStop, DiskStopCause};
use muster_model::plan::{Class, MemberPlan};
use muster_model::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// How long Muster's own work stays stopped. Its order fails meanwhile, and the container is needed for the next one.
const BACKGROUND_STOP: Millis = Millis::seconds(60);

/// A stop, with the member's plan at that time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRecord {
    pub stop: DiskStop,
    restarts: u64,
    hash: String,
    limit: Option<u64>,
}

impl StopRecord {
    #[must_use]
    pub fn new(stop: DiskStop, member: &MemberPlan) -> Self {
        let hash = member.container_hash().to_owned();
        Self { stop, restarts: member.restarts, hash, limit: member.disk_limit }
    }

    /// Whether the member stays stopped. Free space alone resumes no app, because it would take that space again.
    #[must_use]
    pub fn lasts(&self, member: &MemberPlan, now: Timestamp) -> bool {
        let is_raised = member.disk_limit.is_none() || member.disk_limit > self.limit;
        // The clock can be behind after a reboot.
        let is_over = member.disk_class() == Some(Class::Background)
            && !(self.stop.at..self.stop.at.after(BACKGROUND_STOP)).contains(&now);
        let is_resumed = member.restarts > self.restarts
            || member.container_hash() != self.hash
            || self.stop.cause == DiskStopCause::Limit && is_raised;
        !is_resumed && !is_over
    }
}

/// When an engine was found to outgrow the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outgrowing {
    pub at: Timestamp,
    /// The free bytes at that time.
    pub free: u64,
}
