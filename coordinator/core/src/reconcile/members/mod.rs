//! Reconcilers that create, place, render, start and retire members.

pub(super) mod bootstrap;
pub(super) mod dependencies;
pub(super) mod expand;
pub(super) mod fence;
pub(super) mod follow;
pub(super) mod lease;
pub(super) mod networks;
pub(super) mod place;
pub(super) mod reason;
pub(super) mod render;
pub(super) mod repair;
pub(super) mod replaced_data;
pub(super) mod reserve;
pub(super) mod restored_disk;
pub(super) mod retire;
pub(super) mod revision;
pub(super) mod spread;
pub(super) mod start;
pub(super) mod traffic;
pub(super) mod unfence;
pub(super) mod unguard;
