//! What the agent knows about its host, in memory and on disk.

pub mod host;
pub mod persistent;
pub mod secrets;
pub mod shared;
pub mod store;
