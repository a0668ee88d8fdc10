//! Backups, restores, major upgrades and disaster recovery, with an S3 repository outside the platform.

pub mod commands;
pub mod repository;
