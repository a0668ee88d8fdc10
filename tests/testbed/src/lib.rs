//! Emulates VPS hosts on one machine, each with its own Docker Engine. Independent of Muster's crates.
//!
//! A host is a set of kernel namespaces (network, mount, process, name, IPC) and a cgroup, with its engine at the usual
//! paths inside. Each host has its own public /24 behind a router namespace, as rented servers at different providers
//! do; there is no shared LAN. Everything is blocking code with deadlines. Errors are `anyhow`: they are read by people
//! and never matched on.

mod builder;
mod capability;
mod cgroup;
mod command;
mod config;
mod control;
mod detour;
mod disk;
mod doctor;
mod flavor;
mod golden;
mod host;
mod init;
mod leftovers;
mod own_disks;
mod own_kernel;
mod registry;
mod service;
mod ssh;
mod supervisor;
mod systemctl;
mod systemd_run;
mod testbed;
mod timespan;
mod unit;
mod unit_files;
mod wan;

pub use builder::{Builder, archives};
pub use command::Output;
pub use config::Config;
pub use control::{UnitState, UnitStatus};
pub use detour::BadLinks;
pub use doctor::{Finding, doctor};
pub use flavor::{Docker, Flavor, Store};
pub use host::Host;
pub use init::init;
pub use leftovers::{Leftover, leftovers};
pub use registry::{HUB_MIRROR_PORT, Registry};
pub use ssh::Ssh;
pub use systemctl::systemctl;
pub use systemd_run::systemd_run;
pub use testbed::Testbed;
