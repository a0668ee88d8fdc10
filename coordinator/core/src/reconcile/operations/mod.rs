//! Reconcilers that start and advance operations.

mod check;
mod confirm;
mod container;
mod deploy;
pub(super) mod disk_stop;
pub(super) mod drill;
pub(super) mod drill_report;
pub(super) mod host_loss;
pub(super) mod operate;
mod overlap;
pub(super) mod pending_restart;
mod prepare;
pub(super) mod procedure;
mod reason;
pub(super) mod redundancy;
pub(super) mod replace;
pub(super) mod restart;
pub(super) mod rollback;
pub(super) mod rollout;
mod server_errors;
pub(super) mod step;
pub(super) mod stop;
pub(super) mod surge;
pub(super) mod swap;
pub(super) mod switchover;
mod upgrade;
