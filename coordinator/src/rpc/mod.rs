//! The gRPC services for agents, operators and joining nodes. `access_table` authorizes every call first.

pub mod access_table;
pub mod admin;
pub mod agents;
pub mod control;
pub mod errors;
pub mod identity;
mod intake;
pub mod refusal_log;
