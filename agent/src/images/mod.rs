//! The platform's images on this host: pulled, pushed, copied from another host or built, and removed once nothing has needed
//! them for a while.

pub mod contents;
pub mod engine;
mod fetch;
mod free_space;
pub mod index;
pub mod mailbox;
mod manager;
pub mod names;
pub mod queries;
mod receive;
pub mod supply;

pub use manager::{ImageManager, run};
