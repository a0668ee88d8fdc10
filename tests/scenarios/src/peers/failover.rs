//! The longest gap in writes for each engine and fault, on the primary's host and on another, against its target.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use comfy_table::Table;
use muster_model::spec::Detection;
use muster_model::view::EventView;
use muster_testbed::Host;

use super::databases::Database;
use super::patroni::{Patroni, Tuning};
use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::partial_failures::client::longest_gap;
use crate::scenarios::partial_failures::fault::{self, Fault};
use crate::scenarios::partial_failures::round::{self, PATIENCE, UNDISTURBED};
use crate::scenarios::partial_failures::site::{
    self, CLUSTER, ENGINES, Engine, GALERA, POSTGRES, REPLICATED, S3,
};
use crate::writer::Writer;

/// The engines that share a platform. Larger groups saturate two cores during a failover.
const GROUPS: [&[Engine]; 3] = [&[POSTGRES], &[REPLICATED, CLUSTER], &[GALERA, S3]];
const PLAIN: &str = "patroni";
const PLAIN_COLUMNS: [(&str, Tuning); 2] =
    [("patroni-example", Tuning::Example), ("patroni-fastest", Tuning::Fastest)];
const WRITER_PORT: u16 = 9_372;
/// The events that are printed for a round that misses a target, with their time since it began.
const EVENTS_SHOWN: usize = 30;
/// Targets in milliseconds: beyond the detection timeout; for a replica of PostgreSQL; after a shared outage.
const FAILOVER_MAX: u64 = 1_500;
const REPLICA_MAX: u64 = 500;
const RESUME_MAX: u64 = 3_000;

/// What is measured.
#[derive(Debug, Clone, clap::Args)]
pub struct Runs {
    /// Runs for each cell.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Only these faults.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Fault::value_variants().to_vec())]
    faults: Vec<Fault>,
    /// With `detection: lan` instead of the default.
    #[arg(long)]
    lan: bool,
    /// Only these columns. `patroni` is PostgreSQL without Muster.
    #[arg(value_parser = ENGINES.iter().map(|engine| engine.name).chain([PLAIN]).collect::<Vec<_>>())]
    engines: Vec<String>,
}

/// One figure of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cell {
    fault: Fault,
    on_primary: bool,
    column: &'static str,
}

impl Cell {
    /// Whether rounds are run for it. Any other cell only gets the results of those rounds.
    fn is_required(self) -> bool {
        let Self { fault, on_primary, column } = self;
        match PLAIN_COLUMNS.iter().find(|(name, _)| *name == column) {
            Some((_, Tuning::Example)) => fault == Fault::PowerLoss && on_primary,
            Some((_, Tuning::Fastest)) => fault == Fault::PowerLoss || on_primary && fault < Fault::HostSlow,
            None if on_primary => fault != Fault::HostSlow,
            None => column == POSTGRES.name && fault != Fault::SharedOutage,
        }
    }

    /// The longest gap that Muster should have, in milliseconds.
    fn target(self, detection: Detection) -> Option<u64> {
        let is_muster = ENGINES.iter().any(|it| it.name == self.column);
        (is_muster && self.is_required()).then_some(match self.fault {
            Fault::SharedOutage => RESUME_MAX,
            _ if self.on_primary => detection.down_after().0 + FAILOVER_MAX,
            _ => REPLICA_MAX,
        })
    }
}

/// The gap of each run in milliseconds. `None` means that writes did not resume.
type Gaps = BTreeMap<Cell, Vec<Option<u64>>>;

/// Prints the table, and returns the number of cells in which a run missed its target.
///
/// # Errors
/// A service does not start or recover, or loses more writes than it may.
pub fn failover(platform: &Platform, runs: &Runs) -> Result<usize> {
    let is_wanted = |name: &str| runs.engines.is_empty() || runs.engines.iter().any(|it| it == name);
    let wanted =
        |group: &[Engine]| -> Vec<Engine> { group.iter().copied().filter(|it| is_wanted(it.name)).collect() };
    let (mut gaps, detection) = (Gaps::new(), if runs.lan { Detection::Lan } else { Detection::default() });
    let rounds = || runs.faults.iter().flat_map(|fault| (1..=runs.rounds).map(|round| (*fault, round)));
    // Only one side's hosts exist at a time. A failure ends its turn, but not the others.
    let mut turns = Vec::new();
    let mut end_turn = |result: Result<()>| {
        turns.push(
            result.inspect_err(|error| println!("the remaining rounds of this turn are skipped: {error:#}")),
        );
    };
    platform.testbed.down(false, false)?;
    if is_wanted(PLAIN) {
        end_turn(Patroni::up(platform).and_then(|plain| {
            let measured = rounds().try_for_each(|round| plain_rounds(&plain, round, &mut gaps));
            let removed = plain.down();
            measured.and(removed)
        }));
    }
    for engines in GROUPS.map(wanted).into_iter().filter(|engines| !engines.is_empty()) {
        let measured = create(platform, &engines, runs.lan).and_then(|_repository| {
            for round in rounds() {
                while next_round(platform, &engines, round, detection, &mut gaps)? {}
            }
            Ok(())
        });
        end_turn(measured);
        platform.testbed.down(false, false)?;
    }
    let plain = PLAIN_COLUMNS.into_iter().map(|(name, _)| name).filter(|_| is_wanted(PLAIN));
    let columns: Vec<&str> = wanted(&ENGINES).iter().map(|engine| engine.name).chain(plain).collect();
    let missed = print(&gaps, &runs.faults, &columns, detection);
    turns.into_iter().collect::<Result<()>>().map(|()| missed)
}

/// Creates the platform, with backups in the repository that is returned.
fn create(platform: &Platform, engines: &[Engine], lan: bool) -> Result<Repository> {
    site::prepare(platform)?;
    let repository = Repository::start(platform)?;
    repository.set_secrets(platform)?;
    let detection = if lan { "detection: lan\n" } else { "" };
    site::create(platform, engines, &format!("{detection}{}", repository.section(&[])?))?;
    engines.iter().try_for_each(|engine| commands::wait_for(platform, engine.name, "last").map(drop))?;
    Ok(repository)
}

/// Hits the host that adds to the most cells with fewer runs than `rounds`. Returns false if there is none.
fn next_round(
    platform: &Platform,
    engines: &[Engine],
    (fault, rounds): (Fault, usize),
    detection: Detection,
    gaps: &mut Gaps,
) -> Result<bool> {
    let (status, hosts) = (site::settle(platform)?, platform.hosts()?);
    let cell = |engine: &Engine, host: &Host| {
        let on_primary =
            fault == Fault::SharedOutage || engine.member_on(&status, host).is_ok_and(site::is_primary);
        Cell { fault, on_primary, column: engine.name }
    };
    let lacking = |host: &Host| -> usize {
        let cells = engines.iter().map(|engine| cell(engine, host)).filter(|cell| cell.is_required());
        cells.map(|cell| rounds.saturating_sub(gaps.get(&cell).map_or(0, Vec::len))).sum()
    };
    let (at, victim) = hosts.iter().enumerate().max_by_key(|(_, host)| lacking(host)).context("no host")?;
    if lacking(victim) == 0 {
        return Ok(false);
    }
    let begin = now_ms();
    let measured = round::run(platform, engines, fault, victim, &hosts[(at + 1) % hosts.len()])?;
    print!("{fault:?} on {}:", victim.name());
    let mut is_missed = false;
    for (engine, gap) in engines.iter().zip(measured) {
        let role = engine.member_on(&status, victim)?.role.as_deref().unwrap_or("server");
        print!("  {} ({role}) {gap} ms", engine.name);
        is_missed |= cell(engine, victim).target(detection).is_some_and(|target| gap > target);
        gaps.entry(cell(engine, victim)).or_default().push(Some(gap));
    }
    println!();
    if is_missed {
        let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "1000"])?;
        for event in events.iter().filter(|it| it.at.0 >= begin).take(EVENTS_SHOWN) {
            println!("  {:>6} ms  {}: {}", event.at.0 - begin, event.about, event.text);
        }
    }
    Ok(true)
}

/// One run of plain Patroni's cells for this fault. To save time, only the power loss of its primary is repeated.
fn plain_rounds(plain: &Patroni, (fault, round): (Fault, usize), gaps: &mut Gaps) -> Result<()> {
    for (column, tuning) in PLAIN_COLUMNS {
        let cells = [true, false].map(|on_primary| Cell { fault, on_primary, column });
        let is_due = |cell: &Cell| round == 1 || fault == Fault::PowerLoss && cell.on_primary;
        for cell in cells.into_iter().filter(|cell| cell.is_required() && is_due(cell)) {
            plain.tune(tuning)?;
            let gap = plain_round(plain, fault, cell.on_primary)?;
            println!("{fault:?}, {column}, primary: {}: {gap:?}", cell.on_primary);
            gaps.entry(cell).or_default().push(gap);
        }
    }
    Ok(())
}

/// Plain Patroni has no mesh, so that fault isolates the host. Its client has no background load.
fn plain_round(plain: &Patroni, fault: Fault, on_primary: bool) -> Result<Option<u64>> {
    plain.wait_whole()?;
    let at = if on_primary { plain.leader()? } else { plain.standby()? };
    let (victim, home) = (&plain.hosts()[at], &plain.hosts()[(at + 1) % 3]);
    let writer = Writer::start(home.clone(), "plain", &plain.endpoints()?, WRITER_PORT)?;
    writer.wait_steady()?;
    let (processes, begin) = (fault::processes(victim, "postgres", POSTGRES.program)?, now_ms());
    match fault {
        Fault::MeshCut => plain.testbed.isolate(victim)?,
        _ => fault.inject(&plain.testbed, victim, &processes)?,
    }
    sleep(UNDISTURBED);
    let gap = wait("writes", PATIENCE, || longest_gap(&writer.acknowledged()?, begin)).ok();
    writer.stop()?;
    if fault == Fault::ProcessHung {
        victim.exec(&["sh", "-c", &format!("kill -CONT {}", processes.join(" "))])?;
    }
    fault.end(&plain.testbed, victim)?;
    Ok(gap)
}

fn print(gaps: &Gaps, faults: &[Fault], columns: &[&'static str], detection: Detection) -> usize {
    let (mut table, mut missed) = (Table::new(), 0);
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["FAULT", "HOST OF"].iter().chain(columns));
    for (fault, on_primary) in faults.iter().flat_map(|fault| [(*fault, true), (*fault, false)]) {
        let cells = || columns.iter().map(|column| Cell { fault, on_primary, column });
        let mut row = vec![format!("{fault:?}"), if on_primary { "primary" } else { "replica" }.to_owned()];
        for cell in cells() {
            let longest = gaps.get(&cell).into_iter().flatten().map(|gap| gap.unwrap_or(u64::MAX)).max();
            let is_missed = cell.target(detection).is_some_and(|target| longest > Some(target));
            missed += usize::from(is_missed);
            row.push(match longest.map(|gap| (gap, Duration::from_millis(gap).as_secs_f64())) {
                None => "-".to_owned(),
                Some((u64::MAX, _)) => "no recovery".to_owned(),
                Some((_, seconds)) => format!("{seconds:.1}{}", if is_missed { " MISSED" } else { "" }),
            });
        }
        if cells().any(|cell| gaps.contains_key(&cell)) {
            table.add_row(row);
        }
    }
    println!(
        "The longest gap in writes of all runs, in seconds; after a shared outage, from its end:\n{table}"
    );
    missed
}
