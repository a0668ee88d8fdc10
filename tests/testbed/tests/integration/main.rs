//! Tests of the testbed on emulated hosts.

#![allow(clippy::unwrap_used, reason = "a scenario fails by panicking")]

mod common;
mod empty;
mod hosts;
mod units;
