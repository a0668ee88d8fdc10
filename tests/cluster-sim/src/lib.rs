//! Runs real coordinators, including TLS, Raft and the operator API, in a simulation. Hosts, links, clocks and log disks are
//! driven by a seed. A process can run only one trial.

pub mod fault;
pub mod host;
pub mod member;
pub mod network;
pub mod oracle;
pub mod plant;
pub mod platform;
pub mod trial;

pub use muster_consensus::{Disk, DiskFile};

// Included by path, because `muster-consensus` compiles it only for its own tests.
#[path = "../../../coordinator/consensus/src/tests/sim_disk.rs"]
pub mod sim_disk;
