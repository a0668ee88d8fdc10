//! `muster import compose`, from the files to the core's plan.
#![allow(clippy::unwrap_used)]

mod converting;
mod meaning;
mod reading;
mod reference;
mod routing;
mod support;
