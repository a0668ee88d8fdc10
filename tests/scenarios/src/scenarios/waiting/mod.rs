//! Faults for which an automatic repair must cost no more than waiting, as a client outside the platform sees them.

mod faults;
mod site;

use anyhow::{Result, ensure};
use serde_json::{Map, Value, json};

pub use self::faults::shared_mesh_outage;
use self::faults::{CASES, Case, Expected};
use self::site::Site;
use crate::clock::{now_ms, step};
use crate::platform::Platform;
use crate::suite::{Scenario, Tier};

pub const SCENARIOS: &[Scenario] = &[Scenario {
    name: "repair-or-wait",
    what: "shared faults move nothing, an outage waits for the last host, and a takeover loses only what cannot be reached",
    tier: Tier::Full,
    hosts: 3,
    images: &["traefik", "backup", "backup-postgres-17"],
    runs: 3,
    medians: &[],
    act: run,
}];

/// The most that a lost host may cost, in milliseconds of writes.
const LOSS_MAX: u64 = 5_000;
/// The events that show a repair.
const REPAIRS: [&str; 3] = ["host-impaired", "fence-confirmed", "volume-failover"];

/// `MUSTER_SHOW_FAULTS` selects some of the cases.
fn run(platform: &Platform) -> Result<Value> {
    let selected = std::env::var("MUSTER_SHOW_FAULTS").ok();
    let cases = CASES
        .iter()
        .filter(|case| selected.as_ref().is_none_or(|all| all.split(',').any(|it| it == case.name)));
    let site = step("the site", || Site::create(platform))?;
    let (mut samples, mut failures) = (Map::new(), Vec::new());
    for case in cases {
        let sample = step(case.name, || site.observe(case))?;
        println!("   {}", sample.json());
        failures.extend(sample.check(case.expected).err().map(|error| format!("{}: {error:#}", case.name)));
        samples.insert(case.name.to_owned(), sample.json());
    }
    ensure!(!samples.is_empty(), "MUSTER_SHOW_FAULTS names no case");
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    site.remove().map(|()| Value::Object(samples))
}

/// What one fault cost.
struct Sample {
    /// The times of the acknowledged lines, and of those that are lost.
    acknowledged: Vec<u64>,
    lost: Vec<u64>,
    has_moved: bool,
    repairs: Vec<String>,
}

impl Sample {
    fn lost_ms(&self) -> u64 {
        self.lost.last().zip(self.lost.first()).map_or(0, |(last, first)| last - first)
    }

    fn json(&self) -> Value {
        let gap = self.acknowledged.windows(2).map(|pair| pair[1] - pair[0]).max();
        json!({
            "acknowledged": self.acknowledged.len(), "lost": self.lost.len(), "lost_ms": self.lost_ms(), "gap_ms": gap,
            "moved": self.has_moved, "repairs": self.repairs,
        })
    }

    fn check(&self, expected: Expected) -> Result<()> {
        let is_right = match expected {
            Expected::NoRepair => self.lost.is_empty() && !self.has_moved && self.repairs.is_empty(),
            Expected::AppStays => self.lost.is_empty() && !self.has_moved,
            Expected::Move => self.lost.is_empty() && self.has_moved,
            Expected::Takeover => self.has_moved && self.lost_ms() <= LOSS_MAX,
            Expected::OriginalOrTakeover => {
                self.lost.is_empty() || self.has_moved && self.lost_ms() <= LOSS_MAX
            }
        };
        ensure!(is_right, "expected {expected:?}, found {}", self.json());
        Ok(())
    }
}

impl Site<'_> {
    fn observe(&self, case: &Case) -> Result<Sample> {
        let host = self.prepare()?;
        let (begin, writer) =
            (now_ms(), case.keeps_a_client.then(|| self.database_writer(&host)).transpose()?);
        let acknowledged = self.appending(|| (case.inject)(self, &host).and_then(|()| self.settle()))?;
        if let Some(writer) = writer {
            crate::writer::judge_losses(&writer.finish()?, 20)?;
        }
        let stored = self.lines()?;
        let lost = acknowledged.iter().copied().filter(|line| !stored.contains(line)).collect();
        let mut repairs = faults::events(self.platform, begin)?;
        repairs.retain(|code| REPAIRS.contains(&code.as_str()));
        Ok(Sample { acknowledged, lost, has_moved: self.app_host()?.name() != host.name(), repairs })
    }
}
