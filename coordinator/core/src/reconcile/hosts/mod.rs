//! Reconcilers for hosts: drain, maintenance, shutdowns, address blocks, CA rotation and host plans.

pub(crate) mod blocks;
pub(crate) mod ca_rotation;
pub(crate) mod drain;
pub(crate) mod maintenance;
pub(crate) mod publish;
pub(crate) mod queue;
mod reason;
pub(crate) mod removal;
pub(crate) mod shutdown;
