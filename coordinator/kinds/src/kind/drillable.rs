//! Kinds that drills can measure.

use muster_model::spec::ServiceSpec;
use serde::Serialize;

use super::ServiceFacts;
use muster_model::reason::Reason;

/// The protocol that a drill's writer uses. The writer's configuration has the same names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WriterEngine {
    /// Writes rows.
    Postgres,
    /// Writes rows.
    Mariadb,
    /// Writes keys.
    Redis,
    /// Writes objects.
    S3,
    /// Requests to an app through its gateway.
    Http,
}

/// Describes how a drill's writer uses the service, and which faults are safe.
pub trait Drillable: Sync {
    /// The protocol for the endpoint with the role `write`.
    fn writer(&self) -> WriterEngine;

    /// The user that the writer logs in as; `None` for the first user.
    ///
    /// # Errors
    /// No user has the privileges that the writer needs.
    fn writes_as(&self, _spec: &ServiceSpec) -> Result<Option<String>, Reason> {
        Ok(None)
    }

    /// Whether a failover or a killed primary can lose acknowledged writes with these settings.
    fn may_lose_writes(&self, _spec: &ServiceSpec) -> bool {
        false
    }

    /// Whether this cause of reduced health is repaired by a procedure that starts only after the drill has ended.
    fn is_repaired_afterwards(&self, _cause: &Reason) -> bool {
        false
    }

    /// Whether a drill may freeze a member now.
    fn may_freeze(&self, _service: &ServiceFacts<'_>) -> Result<(), Reason> {
        Ok(())
    }
}
