//! Reconcilers that create, place, render, start and retire members.

pub(super) mod bootstrap;
pub(super) mod expand;
pub(super) mod place;
mod reason;
pub(super) mod render;
pub(super) mod repair;
pub(super) mod retire;
pub(super) mod start;
pub(super) mod unfence;
pub(super) mod unguard;
