//! The longest gap in writes for each engine and fault, on the primary's host and on another, against its target.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use comfy_table::Table;
use muster_testbed::Host;

use super::databases::Database;
use super::patroni::Patroni;
use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::backups::commands;
use crate::scenarios::backups::repository::Repository;
use crate::scenarios::partial_failures::client::longest_gap;
use crate::scenarios::partial_failures::fault::{self, Fault};
use crate::scenarios::partial_failures::round::{self, PATIENCE};
use crate::scenarios::partial_failures::site::{
    self, CLUSTER, ENGINES, Engine, GALERA, POSTGRES, REPLICATED, S3,
};
use crate::writer::Writer;

/// The engines that share a platform. All five under load would saturate two cores.
const GROUPS: [&[Engine]; 2] = [&[POSTGRES, REPLICATED], &[GALERA, CLUSTER, S3]];
const PLAIN: &str = "patroni";
const WRITER_PORT: u16 = 9_372;

/// What is measured.
#[derive(Debug, Clone, clap::Args)]
pub struct Runs {
    /// Runs for each cell.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Only these faults.
    #[arg(long, value_delimiter = ',', value_enum, default_values_t = Fault::value_variants().to_vec())]
    faults: Vec<Fault>,
    /// Only these columns. `patroni` is PostgreSQL without Muster.
    #[arg(value_parser = ENGINES.iter().map(|engine| engine.name).chain([PLAIN]).collect::<Vec<_>>())]
    engines: Vec<String>,
}

/// Milliseconds by fault, by whether it hit a primary, and by column. `None` means that writes did not resume.
type Gaps = BTreeMap<(Fault, bool, &'static str), Vec<Option<u64>>>;

/// Prints the table, and returns the number of cells in which a run missed its target.
///
/// # Errors
/// A service does not start or recover, or loses more writes than it may.
pub fn failover(platform: &Platform, runs: &Runs) -> Result<usize> {
    let is_wanted = |name: &str| runs.engines.is_empty() || runs.engines.iter().any(|it| it == name);
    let wanted =
        |group: &[Engine]| -> Vec<Engine> { group.iter().copied().filter(|it| is_wanted(it.name)).collect() };
    let mut gaps = Gaps::new();
    for engines in GROUPS.map(wanted).into_iter().filter(|engines| !engines.is_empty()) {
        site::prepare(platform)?;
        let _repository = create(platform, &engines)?;
        for fault in &runs.faults {
            while next_round(platform, &engines, *fault, runs.rounds, &mut gaps)? {}
        }
        platform.testbed.down(false, false)?;
    }
    if is_wanted(PLAIN) {
        let plain = Patroni::up(platform)?;
        for fault in runs.faults.iter().flat_map(|fault| std::iter::repeat_n(*fault, runs.rounds)) {
            for on_primary in [true, false] {
                let gap = plain_round(&plain, fault, on_primary)?;
                println!("{fault:?}, {PLAIN}, primary: {on_primary}: {gap:?}");
                gaps.entry((fault, on_primary, PLAIN)).or_default().push(gap);
            }
        }
        plain.down()?;
    }
    let columns: Vec<&str> =
        wanted(&ENGINES).iter().map(|engine| engine.name).chain(is_wanted(PLAIN).then_some(PLAIN)).collect();
    Ok(print(&gaps, &runs.faults, &columns))
}

/// Creates the services. PostgreSQL's platform has backups, in the repository that is returned.
fn create(platform: &Platform, engines: &[Engine]) -> Result<Option<Repository>> {
    if engines.iter().all(|engine| engine.name != POSTGRES.name) {
        return site::create(platform, engines, "").map(|()| None);
    }
    let repository = Repository::start(platform)?;
    repository.set_secrets(platform)?;
    site::create(platform, engines, &repository.section(&[])?)?;
    commands::wait_for(platform, POSTGRES.name, "last")?;
    Ok(Some(repository))
}

/// Hits the host that adds to the most incomplete cells. Returns false if there is none.
fn next_round(
    platform: &Platform,
    engines: &[Engine],
    fault: Fault,
    rounds: usize,
    gaps: &mut Gaps,
) -> Result<bool> {
    let (status, hosts) = (site::settle(platform)?, platform.hosts()?);
    let cell = |engine: &Engine, host: &Host| {
        (fault, engine.member_on(&status, host).is_ok_and(site::is_primary), engine.name)
    };
    let lacking = |host: &Host| -> usize {
        engines
            .iter()
            .map(|engine| rounds.saturating_sub(gaps.get(&cell(engine, host)).map_or(0, Vec::len)))
            .sum()
    };
    let has_standby = |host: &Host| {
        POSTGRES.member_on(&status, host).is_ok_and(|it| it.role.as_deref() == Some("sync_standby"))
    };
    let (at, victim) = hosts
        .iter()
        .enumerate()
        .max_by_key(|(_, host)| (lacking(host), has_standby(host)))
        .context("no host")?;
    if lacking(victim) == 0 {
        return Ok(false);
    }
    let measured = round::run(platform, engines, fault, victim, &hosts[(at + 1) % hosts.len()])?;
    print!("{fault:?} on {}:", victim.name());
    for (engine, gap) in engines.iter().zip(measured) {
        let role = engine.member_on(&status, victim)?.role.as_deref().unwrap_or("server");
        print!("  {} ({role}) {gap} ms", engine.name);
        gaps.entry(cell(engine, victim)).or_default().push(Some(gap));
    }
    println!();
    Ok(true)
}

/// Plain Patroni has no mesh, so that fault isolates the host. Its client has no background load.
fn plain_round(plain: &Patroni, fault: Fault, on_primary: bool) -> Result<Option<u64>> {
    plain.wait_whole()?;
    let at = plain.with_role(if on_primary { "leader" } else { "sync_standby" })?;
    let (victim, home) = (&plain.hosts()[at], &plain.hosts()[(at + 1) % 3]);
    let writer = Writer::start(home.clone(), "plain", &plain.endpoints()?, WRITER_PORT)?;
    writer.wait_steady()?;
    let (processes, begin) = (fault::processes(victim, "postgres", POSTGRES.program)?, now_ms());
    match fault {
        Fault::MeshCut => plain.testbed.isolate(victim)?,
        _ => fault.inject(&plain.testbed, victim, &processes)?,
    }
    sleep(Duration::from_secs(20));
    let gap = wait("writes", PATIENCE, || longest_gap(&writer.acknowledged()?, begin)).ok();
    writer.stop()?;
    if fault == Fault::ProcessHung {
        victim.exec(&["sh", "-c", &format!("kill -CONT {}", processes.join(" "))])?;
    }
    fault.end(&plain.testbed, victim)?;
    Ok(gap)
}

fn print(gaps: &Gaps, faults: &[Fault], columns: &[&'static str]) -> usize {
    let (mut table, mut missed) = (Table::new(), 0);
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["FAULT", "HOST OF", "TARGET"].iter().chain(columns));
    for (fault, on_primary) in faults.iter().flat_map(|fault| [(*fault, true), (*fault, false)]) {
        let place = if on_primary { "primary" } else { "replica" };
        let mut row = vec![format!("{fault:?}"), place.to_owned(), fault.target().as_secs().to_string()];
        for column in columns {
            let runs = gaps.get(&(fault, on_primary, *column)).map_or(&[][..], Vec::as_slice);
            let longest = runs.iter().map(|gap| gap.map_or(Duration::MAX, Duration::from_millis)).max();
            let is_missed = *column != PLAIN && longest > Some(fault.target());
            missed += usize::from(is_missed);
            row.push(match longest {
                None => "-".to_owned(),
                Some(Duration::MAX) => "no recovery".to_owned(),
                Some(gap) => format!("{:.1}{}", gap.as_secs_f64(), if is_missed { " MISSED" } else { "" }),
            });
        }
        table.add_row(row);
    }
    println!("The longest gap in writes of all runs, in seconds:\n{table}");
    missed
}
