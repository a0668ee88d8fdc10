//! Tests of the whole crate: real openraft, real tonic on loopback, real and simulated disks.

mod cluster;
mod damage;
mod disk_full;
mod fixtures;
mod harness;
mod last_commit;
mod linearizable;
mod log_files;
mod membership;
mod outdated;
mod planted;
mod properties;
mod refusals;
mod sim_disk;
mod stall;
mod succession;
mod tampered;
