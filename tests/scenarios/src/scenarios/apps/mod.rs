//! Applications and their images.

pub mod commands;
pub mod images;
pub mod jobs;
pub mod platform;
pub mod real;
pub mod registry;
pub mod secrets;
