//! Checks a change before it is made: dry runs, refusals, predictions and restores.

pub mod app_review;
mod backup_review;
mod catalog_review;
mod data_review;
mod drill_review;
pub mod dry_run;
pub mod host_removal;
pub mod image_review;
pub mod job_fit;
pub mod kept_directory;
pub mod major_upgrade;
pub mod offline;
pub mod platform_export;
pub mod refusals;
pub mod restore;
mod reverts;
pub mod revisions;
mod setup_review;
mod sizing;
mod upgrade_gate;
pub mod what_if;
