//! A member's condition as the state stores it.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::compat;
use muster_model::ids::Revision;
use muster_model::observed::Failure;
use muster_model::reason::MemberFlag;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::findings::Findings;

/// A member's status in the replicated state. Values are coarse, so that small changes do not flood the Raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// The revision of the observed container, which may differ from the desired one.
    pub revision: Revision,
    /// The hash of the observed container's definition.
    pub container_hash: String,
    /// Its container runs.
    pub running: bool,
    /// Its stop is confirmed by its agent.
    pub stopped: bool,
    /// The role that the engine reports, such as `leader`, `replica` or `sync_standby`.
    pub role: Option<String>,
    /// Whether it serves as its role requires.
    pub ready: bool,
    /// Whether it has all, or nearly all, acknowledged writes.
    pub caught_up: bool,
    /// The result of the write check; `None` if the member is not checked.
    pub writes: Option<bool>,
    /// The engine's own system id.
    pub system_id: Option<String>,
    /// The number of requested restarts that have been carried out.
    pub restarts_done: u64,
    /// When its container started, by its host's clock: changes with each start.
    pub started_at: Option<Timestamp>,
    /// Restarts by the agent.
    pub restarts: u32,
    /// How often the agent has released its primary role after a stop, since the agent started.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub releases: u32,
    /// The name of the guard that blocks a requested stop; empty if none does.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
    /// Why the replacement container cannot be created; empty if it can, or none is due.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub successor: String,
    /// Further inputs to the kind's decisions. Keep them few, short and coarse.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub facts: BTreeMap<String, String>,
    /// Short text for operators: why it waits, timeline, lag class. Must not change with every probe.
    pub detail: String,
    /// The conditions that decisions read, through [`Self::has`]; absent in state format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flags: Option<BTreeSet<MemberFlag>>,
    /// How its container fails. It has log lines, so no decision reads it and no reason quotes it. Absent in state format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// Its warnings, and the size of its data. Only in state format 5.
    #[serde(default, skip_serializing_if = "Findings::is_empty")]
    pub findings: Findings,
}

impl Observed {
    /// Whether the member is in this condition.
    #[must_use]
    pub fn has(&self, flag: MemberFlag) -> bool {
        self.flags
            .as_ref()
            .map_or_else(|| compat::member::has(&self.detail, flag), |flags| flags.contains(&flag))
    }

    /// Records that the member is in this condition.
    pub fn flag(&mut self, flag: MemberFlag) {
        self.flags.get_or_insert_default().insert(flag);
    }

    /// The same as state format 2 stores it.
    #[must_use]
    pub fn untyped(&self) -> Self {
        let detail = self.flags.as_ref().map(|flags| compat::member::detail(&self.detail, flags));
        Self {
            detail: detail.unwrap_or_else(|| self.detail.clone()),
            flags: None,
            failure: None,
            ..self.clone()
        }
    }

    /// Whether its condition is the same, apart from the failure and the findings.
    #[must_use]
    pub fn differs_only_in_diagnostics(&self, other: &Self) -> bool {
        *self == Self { failure: self.failure.clone(), findings: self.findings.clone(), ..other.clone() }
    }

    /// Whether this stored observation says the same as `new`, in whichever format it was stored.
    #[must_use]
    pub fn is_same(&self, new: &Self) -> bool {
        self == new || self.flags.is_none() && *self == new.untyped()
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
const fn is_zero(count: &u32) -> bool {
    *count == 0
}
