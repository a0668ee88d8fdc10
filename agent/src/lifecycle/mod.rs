//! Starting, stopping and uninstalling the agent.

pub mod run;
pub mod shutdown;
pub mod uninstall;
