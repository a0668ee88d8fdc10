//! Enabling backups for services that already run.

use anyhow::{Result, ensure};
use muster_model::ids::MemberId;
use muster_model::time::Timestamp;

use super::commands::{self, SOON};
use super::repository::Repository;
use crate::platform::Platform;
use crate::specs;

/// Each member of the services with the start of its container, once they are healthy.
pub fn starts(platform: &Platform, names: &[&str]) -> Result<Vec<(MemberId, Option<Timestamp>)>> {
    let mut starts = Vec::new();
    for name in names {
        let members = platform.wait_healthy(name, SOON)?.members;
        starts.extend(members.iter().map(|member| (member.member, member.running_since)));
    }
    Ok(starts)
}

/// Creates services without backups, enables them, and waits for the first ones. No member may restart.
pub fn without_restart(
    platform: &Platform,
    repository: &Repository,
    names: &[&str],
    services: &[String],
) -> Result<()> {
    platform.apply(&specs::platform(&platform.settings, services))?;
    let before = starts(platform, names)?;
    repository.apply(platform, &["verify: never"], services)?;
    for name in names {
        commands::wait_for(platform, name, "last")?;
    }
    let after = starts(platform, names)?;
    ensure!(after == before, "members restarted: {before:?} became {after:?}");
    Ok(())
}
