//! Creating, running, saving and recovering a coordinator.

pub mod data_dir;
pub mod init;
pub mod rebuild;
pub mod recovery;
pub mod run;
pub mod snapshots;
