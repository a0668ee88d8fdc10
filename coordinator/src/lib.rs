//! The coordinator: serves agents, operators and its peers, and leads when elected. Its decisions are in `muster-core`.

pub mod cluster;
pub mod data_dir;
pub mod entry;
pub mod leader;
pub mod lifecycle;
mod notify;
pub mod pki;
pub mod rpc;
mod secrets;
pub mod shared;
pub mod snapshots;
mod status;
pub mod telemetry;
