//! A member's condition as the state stores it.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::compat;
use muster_model::ids::Revision;
use muster_model::observed::Failure;
use muster_model::reason::MemberFlag;
use muster_model::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::findings::Findings;

/// A member's condition as State keeps it: quantised, so that Raft is not flooded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observed {
    /// Revision that ran when it was seen; counts only if it is the member's.
    pub revision: Revision,
    /// `container_hash` that ran.
    pub container_hash: String,
    /// Its container runs.
    pub running: bool,
    /// Its stop is confirmed by its agent.
    pub stopped: bool,
    /// As the engine says: `leader`, `replica`, `sync_standby`, ...
    pub role: Option<String>,
    /// Serves as its role asks.
    pub ready: bool,
    /// Has, or nearly has, everything acknowledged.
    pub caught_up: bool,
    /// The write-path probe: absent = not asked of this member.
    pub writes: Option<bool>,
    /// The engine's own system id.
    pub system_id: Option<String>,
    /// Restarts asked for by plan that were carried out.
    pub restarts_done: u64,
    /// When its container started, by its host's clock: changes with each start.
    pub started_at: Option<Timestamp>,
    /// Restarts by the agent.
    pub restarts: u32,
    /// Times that it handed its leading role over after a stop, since its agent began.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub releases: u32,
    /// The guard that does not let it be stopped now; empty = none, or nobody asked.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub refused: String,
    /// Why the container that is to follow this one cannot be made; empty = none is to, or it can.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub successor: String,
    /// What else its kind decides on: few, short and quantised.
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
