//! The platform's images on this host: pulled, pushed, copied from another host or built, and removed once nothing has needed
//! them for a while.

pub mod book;
pub mod contents;
pub mod desk;
pub mod engine;
mod fetch;
mod keeper;
pub mod names;
pub mod queries;
mod receive;
mod room;
pub mod supply;

pub use keeper::{ImageKeeper, run};
