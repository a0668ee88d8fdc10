//! The facts that plans, status and problems share, with one file for each subject.

pub mod backups;
pub mod certificates;
pub(crate) mod changes;
pub mod connection;
pub(crate) mod creating;
pub mod disk_space;
pub mod drill_schedules;
pub(crate) mod engine_review;
pub(crate) mod entry;
pub mod host_access;
pub mod kept;
pub mod live_spec;
pub(crate) mod planned;
pub mod routes;
pub(crate) mod standby;
pub(crate) mod warnings;
