//! The stored part of a procedure: multi-step work that a kind defines. A new leader resumes from it.

use std::collections::BTreeMap;

use muster_model::observed::TaskOutcome;
use serde::{Deserialize, Serialize};

/// Label under which a procedure finds that an operator told it to go on, and what it had stopped for then: of all answers
/// only these are kept.
pub const OPERATORS_WORD: &str = "operator";

/// A piece of work, as its kind named it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Procedure {
    /// Its name, for operators and for the kind: `cold-start`, `forget-node`.
    pub name: String,
    /// Why it is done, in one sentence.
    pub why: String,
    /// It waits until no operation holds the service; otherwise it also runs in the middle of one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_wait: bool,
    /// What it was decided on; only the kind reads it.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
}

/// How far a procedure is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct ProcedureProgress {
    /// Label of the task that was given and not answered yet.
    pub asked: Option<String>,
    /// Answers by label, oldest first, bounded.
    pub answers: Vec<(String, TaskOutcome)>,
}
