//! Kinds that drills can measure.

use muster_model::spec::ServiceSpec;
use serde::Serialize;

use super::ServiceFacts;
use muster_model::reason::Reason;

/// How a drill's writer writes to a service; it calls the engines so too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum WriterEngine {
    /// Rows of PostgreSQL.
    Postgres,
    /// Rows of MariaDB.
    Mariadb,
    /// Keys of Redis.
    Redis,
    /// Objects of S3.
    S3,
}

/// Describes how a drill's writer uses the service, and which faults are safe.
pub trait Drillable: Sync {
    /// How the writer writes through the endpoint of role `write`.
    fn writer(&self) -> WriterEngine;

    /// The user that the drill's writer logs in as; absent = the first one.
    ///
    /// # Errors
    /// Why none of its users could do what the writer does.
    fn writes_as(&self, _spec: &ServiceSpec) -> Result<Option<String>, Reason> {
        Ok(None)
    }

    /// Whether a drill may make a member stand still for a while.
    fn may_freeze(&self, _service: &ServiceFacts<'_>) -> Result<(), Reason> {
        Ok(())
    }
}
