//! A drill that the platform runs on a schedule.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Span;
use crate::ids::Name;
use crate::time::Millis;

/// A drill that the platform runs on a schedule.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
pub struct ScheduledDrill {
    /// The built-in drill that supplies the defaults. Without this and `fault`, the entry's name selects one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<String>,
    /// The service to test.
    pub service: Name,
    /// When each window opens, as a cron expression.
    pub schedule: String,
    /// The time zone of the schedule. The default is `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timezone: Option<String>,
    /// How long each window stays open. The fault is injected only inside a window. The default is `1h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<Span>,
    /// The time without a result after which the drill is overdue. By default, two windows must close without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_after: Option<Span>,
    /// Allows a drill that can lose acknowledged writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_data_loss: bool,
    /// The fields of a drill file. A stored spec has all of them and no `run`, so an upgrade changes no drill.
    #[serde(flatten)]
    pub fields: BTreeMap<String, serde_json::Value>,
}

impl ScheduledDrill {
    /// [`Self::window`], or its default.
    #[must_use]
    pub fn window_length(&self) -> Millis {
        self.window.map_or(Millis::seconds(3_600), |span| span.0)
    }
}
