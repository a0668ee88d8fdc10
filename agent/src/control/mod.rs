//! The agent's side of the control plane: joining, certificate renewal, and the session with the leader.

mod changed_host;
pub mod enroll;
pub mod exec;
mod inbox;
mod kept_files;
pub mod logs;
pub mod renew;
pub mod session;
mod silent_coordinators;
mod tunnel;
