//! How scenarios are declared, selected, run and reported.

mod junit;
mod logs;
pub mod run;
mod selection;
pub mod show;
mod tables;

use anyhow::Result;
use muster_testbed::Testbed;
use serde_json::Value;

pub use self::tables::all;
use crate::platform::Platform;

/// When a scenario runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// In every `tests/run`.
    Commit,
    /// Only in `tests/run --all`. Its hosts lose unsynced writes in a power cut.
    Full,
    /// Only in `tests/vm/run`: one of its hosts is a virtual machine.
    Vm,
}

/// A test on a platform of emulated hosts.
pub struct Scenario {
    pub name: &'static str,
    /// What it proves, in one sentence.
    pub what: &'static str,
    pub tier: Tier,
    /// The number of hosts that it starts with.
    pub hosts: usize,
    /// Recipes of deploy/images and tests/images that it needs besides those of every platform.
    pub images: &'static [&'static str],
    /// The default number of runs of `tests/show`.
    pub runs: u32,
    /// Targets for the medians of its samples. Only `tests/show` checks them, because CI machines are shared.
    pub medians: &'static [(&'static str, f64)],
    /// Runs it once, and returns what the clients measured.
    pub act: fn(&Platform) -> Result<Value>,
}

impl Scenario {
    /// Whether it creates its platform.
    pub fn begins(&self) -> bool {
        self.name == "up" || self.name.ends_with("-create")
    }

    fn platform(&self) -> Result<Platform> {
        let mut platform = Platform::from_env()?;
        if std::env::var_os("MUSTER_SHOW_HOSTS").is_none() {
            platform.settings.hosts = self.hosts;
        }
        let mut config = platform.testbed.config().clone();
        config.flavor.own_disks = self.tier == Tier::Full;
        Ok(Platform { testbed: Testbed::new(config)?, ..platform })
    }
}

/// Scenarios that can share a platform.
struct Table {
    scenarios: &'static [Scenario],
    /// Creates that platform, or returns it to its initial spec.
    prepare: fn(&Platform) -> Result<()>,
}

impl Table {
    fn prepare_for(&self, platform: &Platform, scenario: &Scenario) -> Result<()> {
        if scenario.begins() { platform.testbed.down(false, false) } else { (self.prepare)(platform) }
    }
}
