//! Host faults, maintenance and replacement.

pub mod cloned;
pub mod disk;
pub mod disk_causes;
pub mod drift;
pub mod faults;
pub mod log_bounds;
pub mod maintenance;
pub mod memory;
pub mod outgrown;
pub mod partial_faults;
pub mod priorities;
pub mod replacement;
pub mod restored;
pub mod whatif;
