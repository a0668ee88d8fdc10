//! A service's revisions, rollbacks, and the live spec.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ChangeView;
use crate::ids::{LogIndex, Name, Revision};
use crate::time::Timestamp;

/// The error code of a deploy that has to wait for its turn.
pub const DEPLOY_QUEUED: &str = "deploy-queued";

/// What created a revision.
#[derive(Debug, Clone, Default, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(tag = "cause", rename_all = "snake_case")]
pub enum RevisionCause {
    /// The revision was created by `muster apply`, or by a command that changes a setting.
    #[default]
    Change,
    /// The revision was created by `muster deploy`.
    Deploy,
    /// The revision was created by a rollback.
    Rollback {
        /// The revision that the rollback returned to.
        to: Revision,
    },
}

/// One revision of a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RevisionView {
    /// The number of the revision.
    pub revision: Revision,
    /// The index of the log entry that created the revision; absent before 0.3.0.
    pub index: Option<LogIndex>,
    /// When the revision was created.
    pub at: Option<Timestamp>,
    /// Who created the revision.
    pub actor: Option<String>,
    /// What created it.
    #[serde(flatten)]
    pub cause: RevisionCause,
    /// The value of `image` in the revision.
    pub image: Option<String>,
    /// The commit that the image was built from.
    pub commit: Option<String>,
    /// Whether a member stayed ready for the soak time; absent if that was not recorded.
    pub served: Option<bool>,
    /// Whether a rollback undid the revision.
    pub reverted: bool,
    /// Whether the revision's spec is still stored, which a rollback needs.
    pub restorable: bool,
    /// The fields that differ from the revision before, if both are stored.
    pub changed: Vec<String>,
}

/// The revisions of a service.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct HistoryView {
    /// The service's revisions, newest first.
    pub revisions: Vec<RevisionView>,
    /// Whether every reachable member has the newest revision, and that has served.
    pub rolled_out: bool,
    /// Whether the update to the newest revision was cancelled.
    pub held: bool,
    /// Whether the service is an app with `build`.
    pub deployable: bool,
    /// The hosts that are up and may run the service's members, each with its architecture.
    pub hosts: BTreeMap<Name, String>,
    /// The paths at which an app's containers have a mount; absent before 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mounts: Option<Vec<String>>,
    /// The coordinator's time, which orders concurrent deploys; absent before 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Timestamp>,
    /// Why the newest revision is not running in each slot in which it is not.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unready: Vec<String>,
    /// Whether the SQL statements of a failed job or deploy are yet to be cancelled.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelling: bool,
    /// The SQL statements of a failed job or deploy that could not be cancelled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<String>,
}

/// What a rollback would do.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct RollbackView {
    /// The newest revision before the rollback.
    pub from: Revision,
    /// The revision to return to; absent if no new revision is created.
    pub to: Option<Revision>,
    /// Whether an unfinished rollback is resumed.
    pub resumes: bool,
    /// The fields that change.
    pub changes: Vec<ChangeView>,
    /// What the rollback leaves unchanged, and the options that would change it.
    pub notes: Vec<String>,
}

/// The platform's current spec, and how it differs from the last applied file.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct SpecView {
    /// The last applied file, with its variables filled in.
    pub applied: String,
    /// The last applied file with the changes that commands have made since.
    pub live: serde_json::Value,
    /// The changes that commands have made since the last apply.
    pub drift: Vec<ChangeView>,
    /// The images of the apps with `build`, which `apply` keeps.
    pub deployed: BTreeMap<Name, String>,
}

/// The limits of a deployer's key.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct Grant {
    /// The apps that the deployer may deploy.
    pub services: BTreeSet<Name>,
    /// When the deployer's access ends.
    pub expires: Timestamp,
}
