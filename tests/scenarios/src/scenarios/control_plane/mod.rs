//! Faults and recovery of the coordinators.

pub mod clock_steps;
pub mod console;
pub mod disks;
pub mod leader_loss;
pub mod leader_loss_per_step;
pub mod membership;
pub mod quorum;
pub mod rebuild;
pub mod recovery;
