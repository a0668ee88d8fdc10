//! The consumers of the list of problems: notifications, `muster doctor` and metrics.

pub mod bundle;
pub mod metrics;
pub mod notifications;
pub mod readiness;
