//! Rounds, medians and targets, shared by all comparisons with other systems.

pub mod rounds;
