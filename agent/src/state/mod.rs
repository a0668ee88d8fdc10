//! What the agent stores on disk: its identity, the host plan, secrets, and the record of what it has done.

pub mod bundle;
pub mod disk_stops;
pub mod faults;
pub mod identity_dir;
pub(crate) mod mesh_key;
pub mod persistent;
pub mod runs;
pub mod secrets;
pub mod store;
