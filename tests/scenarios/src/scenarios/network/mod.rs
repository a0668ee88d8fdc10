//! The private networks: audiences, names and faults.

pub mod audiences;
pub mod bad_links;
pub mod dead_host;
pub mod dns;
pub mod faults;
pub mod firewall_flush;
pub mod net_check;
pub mod service_names;
pub mod stable_names;
