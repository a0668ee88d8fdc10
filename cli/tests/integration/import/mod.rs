//! `muster import compose`, from the files to the core's plan.
#![allow(clippy::unwrap_used)]

mod converting;
mod reading;
mod routing;
mod support;
