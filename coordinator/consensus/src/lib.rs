//! Raft for the coordinators: log, transport, membership and reads. This is the only crate that uses openraft, and it
//! exposes none of its types. Replicated payloads are opaque here.

mod config;
mod consensus;
mod convert;
mod disk;
mod error;
mod history;
mod identity;
mod leadership;
mod log;
mod machine;
mod membership;
mod net;
mod node;
mod offline;
mod runtime;
mod snapshot;
mod stall;
mod state_machine;
mod succession;
mod types;
mod upkeep;

#[cfg(test)]
mod tests;

pub use config::{Clock, Config, SnapshotPolicy, Timings};
pub use consensus::Consensus;
pub use disk::{Disk, DiskFile, OsDisk};
pub use error::{ChangeError, ProposeError, ReadError, StartError};
pub use leadership::Leadership;
pub use membership::{Member, Status};
pub use net::{DialError, Dialer, RaftService};
pub use node::Applied;
pub use offline::{NewGroup, Position, Stopped, create_group};
pub use stall::Stall;
pub use state_machine::{Check, Encode, StateMachine};
pub use types::{Node, NodeId};
