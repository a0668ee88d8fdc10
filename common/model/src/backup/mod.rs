//! The interface between coordinators and `muster-backup`, the process in a backup container (ADR 45).
//!
//! The container reads [`Assignment`] from a file, and serves [`Report`] over HTTP.

mod order;
mod platform;
mod report;

pub use order::*;
pub use platform::*;
pub use report::*;

/// The file that holds the [`Assignment`].
pub const ASSIGNMENT_FILE: &str = "/muster/assignment.json";
/// The port that serves the [`Report`] at `/report`.
pub const REPORT_PORT: u16 = 9480;
