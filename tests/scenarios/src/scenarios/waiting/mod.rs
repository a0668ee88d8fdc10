//! Faults for which an automatic repair must cost no more than waiting, as a client outside the platform sees them.

mod faults;
pub mod site;

use anyhow::{Result, ensure};
use muster_testbed::Host;
use serde_json::{Value, json};

use self::faults::{CASES, Case, Expected};
pub use self::faults::{cut_power, shared_mesh_outage};
use self::site::{Site, Store};
use crate::cases;
use crate::clock::now_ms;
use crate::scenarios::install::tutorial;
use crate::scenarios::partial_failures::site::move_primary;
use crate::suite::{Effect, Scenario};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "repair-or-wait",
    what: "shared faults move nothing, an outage waits for the last host, a takeover loses only what cannot be reached, and a reboot nothing",
    images: &["traefik", "backup", "backup-postgres-17"],
    runs: 3,
    effect: Effect::Spends,
    act: |platform| tutorial::with_app(platform, run),
    ..Scenario::DEFAULT
}];

/// The most that a lost host may cost, in milliseconds of writes.
const LOSS_MAX: u64 = 5_000;
/// The longest pause that a reboot may cause, in milliseconds.
const REBOOT_GAP_MAX: u64 = 3_000;
/// The events that show a repair.
const REPAIRS: [&str; 3] = ["host-impaired", "fence-confirmed", "volume-failover"];

fn run(mut tutorial: tutorial::Site<'_>) -> Result<Value> {
    let site = &Site::extend(&mut tutorial)?;
    cases::run(&CASES.map(|case| (case.name, move || site.observe(&case)?.check(case.expected))))
}

/// The times of a visitor's acknowledged lines, and of those that are lost.
struct Writes {
    acknowledged: Vec<u64>,
    lost: Vec<u64>,
}

impl Writes {
    fn lost_ms(&self) -> u64 {
        self.lost.last().zip(self.lost.first()).map_or(0, |(last, first)| last - first)
    }

    fn gap_ms(&self) -> u64 {
        self.acknowledged.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(u64::MAX)
    }

    fn json(&self) -> Value {
        json!({ "acknowledged": self.acknowledged.len(), "lost": self.lost.len(), "lost_ms": self.lost_ms(), "gap_ms": self.gap_ms() })
    }
}

/// What one fault cost.
struct Sample {
    volume: Writes,
    database: Writes,
    app_moved: bool,
    primary_moved: bool,
    /// Whether the kept data has all lost lines. `None` if the status reports no writes as left behind.
    is_kept: Option<bool>,
    repairs: Vec<String>,
}

impl Sample {
    fn check(&self, expected: Expected) -> Result<Value> {
        let is_lossless = self.volume.lost.is_empty() && self.is_kept.is_none();
        let has_stayed = is_lossless && !self.app_moved;
        let is_takeover = self.app_moved && self.volume.lost_ms() <= LOSS_MAX && self.is_kept == Some(true);
        let is_expected = match expected {
            Expected::NoRepair => has_stayed && !self.primary_moved && self.repairs.is_empty(),
            Expected::AppStays => has_stayed,
            Expected::Move => is_lossless && self.app_moved,
            Expected::Switchover => {
                let is_short = self.volume.gap_ms().max(self.database.gap_ms()) <= REBOOT_GAP_MAX;
                is_lossless && self.app_moved && self.primary_moved && self.repairs.is_empty() && is_short
            }
            Expected::Lossless => is_lossless,
            Expected::Takeover => is_takeover,
            Expected::OriginalOrTakeover => has_stayed || is_takeover,
        };
        let sample = json!({
            "volume": self.volume.json(), "database": self.database.json(), "app_moved": self.app_moved,
            "primary_moved": self.primary_moved, "kept": self.is_kept, "repairs": self.repairs,
        });
        ensure!(is_expected && self.database.lost.is_empty(), "expected {expected:?}, found {sample}");
        Ok(sample)
    }
}

impl Site<'_> {
    fn observe(&self, case: &Case) -> Result<Sample> {
        let primary = || self.platform.leader("db").map(|(member, _)| member.slot);
        let host = self.prepare()?;
        if matches!(case.expected, Expected::Switchover) {
            self.gather(&host)?;
        }
        let (first_primary, begin) = (primary()?, now_ms());
        let [volume, database] = self.appending([Store::Volume, Store::Database], || {
            (case.inject)(self, &host).and_then(|()| self.settle())
        })?;
        let (volume, database) =
            (self.writes(Store::Volume, volume)?, self.writes(Store::Database, database)?);
        let mut repairs = faults::events(self.platform, begin)?;
        repairs.retain(|code| REPAIRS.contains(&code.as_str()));
        Ok(Sample {
            app_moved: self.app_host()?.name() != host.name(),
            primary_moved: primary()? != first_primary,
            is_kept: self.take_kept_lines()?.map(|kept| volume.lost.iter().all(|line| kept.contains(line))),
            volume,
            database,
            repairs,
        })
    }

    /// Moves the primary and the floating address to this host.
    fn gather(&self, host: &Host) -> Result<()> {
        move_primary(self.platform, "db", host)?;
        self.platform.cli.run(&["--yes", "entry", "move", host.name()])?;
        self.prepare().map(drop)
    }

    fn writes(&self, store: Store, acknowledged: Vec<u64>) -> Result<Writes> {
        let stored = self.lines(store)?;
        let lost = acknowledged.iter().copied().filter(|line| !stored.contains(line)).collect();
        Ok(Writes { acknowledged, lost })
    }
}
