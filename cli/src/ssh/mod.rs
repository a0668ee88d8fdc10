//! Access to hosts through the system's `ssh`.

pub mod destination;
pub mod remote;
