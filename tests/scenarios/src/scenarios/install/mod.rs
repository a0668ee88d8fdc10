//! Installing, upgrading and uninstalling Muster.

pub mod bring_up;
pub mod provision;
mod reinstall;
mod released;
pub mod tour;
pub mod tutorial;
pub mod uninstall;
pub mod upgrade;
pub mod upgrade_paused;
pub mod upgrade_release;
pub mod upgrade_updates;
