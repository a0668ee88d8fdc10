//! Applications and their images.

pub mod images;
pub mod platform;
pub mod registry;
