//! The platform's images on this host: pulled, pushed, copied from another host or built, and removed once nothing has needed
//! them for a while.

mod build;
mod fetch;
mod free_space;
pub mod keepers;
mod layers;
mod manager;
pub mod queries;
mod receive;
mod repack;
pub mod supply;

pub use manager::{ImageManager, run};
