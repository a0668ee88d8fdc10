//! How scenarios are declared, selected, run and reported.

mod junit;
mod logs;
mod outcome;
pub mod results;
pub mod run;
mod selection;
pub mod show;
mod tables;

use anyhow::{Result, bail};
use muster_testbed::Testbed;
use serde_json::Value;

pub use self::outcome::Skipped;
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

impl Tier {
    const fn name(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::Full => "full",
            Self::Vm => "vm",
        }
    }
}

/// What a scenario does to its platform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// It starts without one, and leaves a new one.
    Creates,
    /// It leaves the same hosts, coordinators and services as it found, which is checked.
    Restores,
    /// It leaves changes that do not disturb the next scenario.
    Changes,
    /// The next scenario needs a new platform, for example because a host or the backup repository is gone.
    Spends,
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
    pub effect: Effect,
    /// Runs it once, and returns what the clients measured.
    pub act: fn(&Platform) -> Result<Value>,
}

impl Scenario {
    /// The base of each declaration, which sets at least `name`, `what` and `act`.
    pub const DEFAULT: Self = Self {
        name: "",
        what: "",
        tier: Tier::Full,
        hosts: 3,
        images: &[],
        runs: 1,
        medians: &[],
        effect: Effect::Restores,
        act: |_| bail!("the scenario declares no `act`"),
    };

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
        if scenario.effect == Effect::Creates {
            platform.testbed.down(false, false)
        } else {
            (self.prepare)(platform)
        }
    }
}
