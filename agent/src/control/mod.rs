//! The agent's side of the control plane: joining, its identity, and the session with the leader.

pub mod bundle;
pub mod enroll;
pub mod exec;
pub mod identity_dir;
pub mod logs;
pub mod renew;
pub mod session;
pub mod side_channel;
mod silent_coordinators;
mod tunnel;
