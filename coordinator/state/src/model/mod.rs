//! Plain data that the state stores and that every other module may use.

pub mod addresses;
pub mod backup;
pub mod claims;
pub mod drill;
pub mod findings;
pub mod host_mounts;
pub mod identity;
pub mod observed;
pub mod procedure;
pub mod program;
pub mod roles;
pub mod rollback;
