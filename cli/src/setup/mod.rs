//! What this machine stores about how a platform was set up.

pub mod record;
pub mod settings;
