//! A platform with one app and no database, for scenarios about hosts and containers.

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

/// The spec, to which more services can be appended.
pub fn spec(platform: &Platform) -> Result<String> {
    let hosts = u32::try_from(platform.hosts()?.len())?;
    let settings = &platform.settings;
    Ok(specs::platform(settings, &[specs::app(settings, hosts, "everywhere")]))
}

/// Creates the platform and the app if necessary.
pub fn prepare(platform: &Platform) -> Result<()> {
    platform.up()?;
    platform.apply(&spec(platform)?)?;
    platform.wait_healthy(platform.settings.app.as_str(), SOON).map(drop)
}
