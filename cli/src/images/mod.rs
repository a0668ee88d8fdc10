//! Images on the operator's side: lookups for a plan, Muster's own recipes, builds, and transfers to hosts.

pub mod build;
pub mod docker;
pub mod lookup;
pub mod rebuild;
pub mod recipes;
mod schedule;
pub mod transfer;
