//! The stored part of a procedure: multi-step work that a kind defines. A new leader resumes from it.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use serde::{Deserialize, Serialize};

/// The label of an operator's confirmation among a procedure's results. Its value identifies the reason for the pause.
/// Resuming discards all results except these.
pub const OPERATOR_CONFIRMATION: &str = "operator";

/// Multi-step work that a kind has requested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Procedure {
    /// Its name, for operators and for the kind: `cold-start`, `forget-node`.
    pub name: String,
    /// Why it is done, in one sentence.
    pub why: String,
    /// It waits until no operation holds the service; otherwise it also runs in the middle of one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_wait: bool,
    /// Its parameters, which only the kind interprets.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
}

/// The stored progress of a procedure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcedureProgress {
    /// The label of the task whose result is outstanding.
    pub asked: Option<String>,
    /// The task results by label, oldest first. The list is bounded.
    pub answers: Vec<(String, TaskOutcome)>,
}
