//! Applications and their images.

pub mod changes;
pub mod commands;
pub mod deploy;
pub mod image_layers;
pub mod images;
pub mod jobs;
pub mod kept_data;
pub mod platform;
pub mod real;
pub mod registry;
pub mod secrets;
