//! Creating, running and recovering a coordinator.

pub mod init;
mod membership;
pub mod rebuild;
pub mod recovery;
mod renew;
pub mod run;
