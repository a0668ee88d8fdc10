//! An application on every host and no database: enough for what is about hosts and containers.

use std::time::Duration;

use anyhow::Result;

use crate::platform::Platform;
use crate::specs;
use crate::suite::Scenario;

pub const SCENARIOS: &[Scenario] = &[
    crate::scenarios::network::net_check::NET_CHECK,
    crate::scenarios::network::faults::FAULTS,
    crate::scenarios::hosts::log_bounds::LOG_BOUNDS,
];

const SOON: Duration = Duration::from_secs(60);

/// The file; more services can follow it.
pub fn spec(platform: &Platform) -> Result<String> {
    let hosts = u32::try_from(platform.hosts()?.len())?;
    let settings = &platform.settings;
    Ok(specs::platform(settings, &[specs::app(settings, hosts, "everywhere")]))
}

/// Brings both up where they are not.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    platform.apply(&spec(platform)?)?;
    platform.wait_healthy(platform.settings.app.as_str(), SOON).map(drop)
}
