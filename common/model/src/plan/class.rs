//! The priority of a member when its host runs short of CPU, memory or disk space.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The agent applies [`Class`], and protects the host's disk by it.
pub const CLASSES_FEATURE: &str = "classes";

/// The classes, from the one that yields first to the one that yields last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// Muster's own work, such as backups, restores and copies.
    Background,
    /// Apps, their jobs and catalog services.
    App,
    /// Databases, object storage and message brokers.
    Engine,
    /// What clients and failovers depend on: etcd, proxies and gateways.
    Control,
}
