//! Backups, restores, major upgrades and disaster recovery, with an S3 repository outside the platform.

pub mod commands;
pub mod enable;
pub mod interrupted;
pub mod lineages;
pub mod major_upgrades;
pub mod mariadb;
pub mod postgres;
pub mod recover;
pub mod recovery_drill;
pub mod redis;
pub mod repository;
pub mod s3;
pub mod volumes;
