//! The table of scenarios: each once for the test run, each many times for `tests/show`.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::platform::Platform;
use crate::scenarios as s;
use crate::selection::{LONG, Selection, TURNS};
use crate::shape::{ends_the_platform, judged};
use crate::tally;

/// One thing that is shown on a real platform. Its samples are what a client saw; an error is a wrong result.
pub struct Scenario {
    /// Its name, also that of its item.
    pub name: &'static str,
    /// One sentence.
    pub what: &'static str,
    /// Runs by which `tests/show` shows it, unless told otherwise.
    pub runs: u32,
    /// Part of the test run whenever its table is selected.
    pub in_ci: bool,
    /// Largest median over the runs of `tests/show`, by key of the samples. Never judged in the test run: machines
    /// there are shared.
    pub medians: &'static [(&'static str, f64)],
    /// Does it once.
    pub act: fn(&Platform) -> Result<Value>,
}

impl Scenario {
    /// It makes what the others of its table rely on.
    pub fn begins(&self) -> bool {
        self.name == "up" || self.name.ends_with("-create")
    }
}

/// Scenarios on one platform, and what must be there before any of them but the first and the last.
pub struct Table {
    /// In the order of the test run: later ones rely on what earlier ones brought up.
    pub scenarios: &'static [Scenario],
    /// Brings up what they rely on, where it is not there.
    pub prepare: fn(&Platform) -> Result<()>,
}

impl Table {
    /// The platform as one of its scenarios wants to find it: none at all, where that one makes it.
    ///
    /// # Errors
    /// It does not come up.
    pub fn ready_for(&self, platform: &Platform, scenario: &Scenario) -> Result<()> {
        if scenario.begins() { platform.testbed.down(false, false) } else { (self.prepare)(platform) }
    }
}

/// All tables, each on a platform of its own.
pub const TABLES: &[Table] = &[
    Table { scenarios: POSTGRES, prepare: s::postgres::bootstrap::prepare },
    Table { scenarios: s::control_plane::recovery::SCENARIOS, prepare: s::postgres::bootstrap::prepare },
    Table {
        scenarios: s::control_plane::leader_loss_per_step::SCENARIOS,
        prepare: s::control_plane::leader_loss_per_step::prepare,
    },
    Table { scenarios: s::security::certificates::SCENARIOS, prepare: s::postgres::bootstrap::prepare },
    Table { scenarios: s::postgres::fenced::SCENARIOS, prepare: s::postgres::fenced::prepare },
    Table { scenarios: s::postgres::fenced::OLD_AGENT, prepare: s::postgres::fenced::prepare_earlier },
    Table { scenarios: s::nats::SCENARIOS, prepare: s::nats::prepare },
    Table { scenarios: s::redis::cluster::SCENARIOS, prepare: s::redis::cluster::prepare },
    Table { scenarios: s::redis::replicated::SCENARIOS, prepare: s::redis::replicated::prepare },
    Table { scenarios: s::redis::fenced::SCENARIOS, prepare: s::redis::fenced::prepare },
    Table { scenarios: s::security::tls_direct::CLUSTER, prepare: s::security::tls_direct::prepare_cluster },
    Table { scenarios: s::mariadb::cluster::SCENARIOS, prepare: s::mariadb::cluster::prepare },
    Table { scenarios: s::mariadb::arbitrator::SCENARIOS, prepare: s::mariadb::arbitrator::prepare },
    Table { scenarios: s::s3::cluster::SCENARIOS, prepare: s::s3::cluster::prepare },
    Table { scenarios: s::all_engines::singles::SCENARIOS, prepare: s::all_engines::singles::prepare },
    Table { scenarios: s::all_engines::platform::SCENARIOS, prepare: s::all_engines::platform::prepare },
    Table { scenarios: s::install::upgrade::SCENARIOS, prepare: s::install::upgrade::prepare },
    Table { scenarios: s::install::upgrade::OVER_SSH, prepare: s::install::upgrade::prepare_for_ssh },
    Table { scenarios: s::install::upgrade_paused::SCENARIOS, prepare: s::install::upgrade::prepare_for_ssh },
    Table { scenarios: s::install::provision::SCENARIOS, prepare: s::install::provision::prepare },
    Table { scenarios: s::install::tour::SCENARIOS, prepare: s::install::provision::prepare },
    Table { scenarios: s::install::upgrade_release::SCENARIOS, prepare: s::install::provision::prepare },
    Table { scenarios: s::hosts::replacement::SCENARIOS, prepare: s::postgres::bootstrap::prepare },
    Table { scenarios: s::apps::platform::SCENARIOS, prepare: s::apps::platform::prepare },
    Table { scenarios: s::apps::images::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::apps::jobs::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::apps::secrets::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::apps::real::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::gateway::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::platform::sso::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::platform::catalog::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::platform::per_host::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::platform::traces::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::platform::monitoring::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::all_engines::drivers::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::postgres::scheduled_drill::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::platform::logs::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::hosts::memory::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::platform::grow::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::platform::profiles::SCENARIOS, prepare: s::platform::profiles::prepare },
    Table { scenarios: s::workloads::redis::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::replication::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::pooled_switchover::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::mariadb::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::postgres_owner::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::proxies::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::read_only::SCENARIOS, prepare: s::apps::images::prepare },
    Table {
        scenarios: s::backups::major_upgrades::POSTGRES,
        prepare: s::backups::major_upgrades::prepare_postgres,
    },
    Table { scenarios: s::backups::major_upgrades::REDIS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::major_upgrades::MARIADB, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::major_upgrades::PREVIEW, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::rollout::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::s3::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::load::PGBENCH, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::load::SYSBENCH, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::versions::POSTGRES_17, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::versions::POSTGRES_18, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::versions::MARIADB_11, prepare: s::apps::images::prepare },
    Table { scenarios: s::workloads::versions::REDIS_8, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::mariadb::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::recover::SCENARIOS, prepare: s::gateway::prepare },
    Table { scenarios: s::backups::postgres::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::interrupted::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::lineages::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::redis::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::s3::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::backups::volumes::SCENARIOS, prepare: s::apps::images::prepare },
    Table { scenarios: s::hosts::disk::SCENARIOS, prepare: s::hosts::disk::prepare },
];

/// Every scenario.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    TABLES.iter().flat_map(|table| table.scenarios)
}

const POSTGRES: &[Scenario] = &[
    Scenario {
        name: "up",
        what: "hosts, coordinators, agents, an app applied, status and logs",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::install::bring_up::up,
    },
    Scenario {
        name: "leader-killed-in-apply",
        what: "an apply goes on when the leading coordinator dies",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::install::bring_up::leader_killed_in_apply,
    },
    Scenario {
        name: "bootstrap",
        what: "PostgreSQL forms and all members stream",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::postgres::bootstrap::bootstrap,
    },
    Scenario {
        name: "audiences",
        what: "only declared audiences reach a port, on the same host and on another",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::network::audiences::audiences,
    },
    Scenario {
        name: "repair",
        what: "removed containers, networks, files and rules are back within 10 s",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::hosts::drift::repair,
    },
    Scenario {
        name: "private-registry",
        what: "an app's image is pulled with a login, updated under the same tag, and rolled back",
        runs: 3,
        in_ci: true,
        medians: &[],
        act: s::apps::registry::private_registry,
    },
    Scenario {
        name: "nft-flush",
        what: "every packet filter flushed at once under writes, then a firewall that drops what it does not know",
        runs: 5,
        in_ci: false,
        medians: &[("back_s", 10.0)],
        act: s::network::firewall_flush::nft_flush,
    },
    Scenario {
        name: "kill-primary",
        what: "the primary's container killed: gap, losses, who acted",
        runs: 10,
        in_ci: true,
        medians: &[("rto_ms", 2_500.0)],
        act: s::postgres::drills::kill_primary,
    },
    Scenario {
        name: "kill-primary-held",
        what: "the same with its restart made impossible",
        runs: 5,
        in_ci: false,
        medians: &[("rto_ms", 2_500.0)],
        act: s::postgres::drills::kill_primary_held,
    },
    Scenario {
        name: "kill-primary-alone",
        what: "killed while no standby streams: restarted in place, never released",
        runs: 5,
        in_ci: false,
        medians: &[],
        act: s::hosts::faults::kill_primary_alone,
    },
    Scenario {
        name: "secret-rotate",
        what: "all passwords of PostgreSQL change under load, a coordinator dies in it; nobody is cut off",
        runs: 3,
        in_ci: false,
        medians: &[],
        act: s::security::rotate::postgres,
    },
    Scenario {
        name: "postgres-tls",
        what: "clients check PostgreSQL's certificate; it changes under load, and TLS becomes a must, without a gap",
        runs: 3,
        in_ci: false,
        medians: &[("max_gap_ms", 500.0)],
        act: s::security::tls::postgres,
    },
    Scenario {
        name: "ca-rotate",
        what: "the platform gets a new CA under load: no session ends, nothing is restarted, the old one's holders are refused",
        runs: 3,
        in_ci: false,
        medians: &[("took_ms", 60_000.0), ("max_gap_ms", 500.0)],
        act: s::security::ca::rotate,
    },
    Scenario {
        name: "metrics",
        what: "exporters beside members of PostgreSQL, MariaDB and Redis: who reads them, what they show, and that nobody notices them",
        runs: 3,
        in_ci: false,
        medians: &[],
        act: s::all_engines::metrics::metrics,
    },
    Scenario {
        name: "switchover",
        what: "the leading role moves by command",
        runs: 5,
        in_ci: false,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::switchover,
    },
    Scenario {
        name: "broken-image",
        what: "an image that never becomes healthy pauses the update; rollback works",
        runs: 1,
        in_ci: false,
        medians: &[],
        act: s::postgres::update::broken_image,
    },
    Scenario {
        name: "kill-host",
        what: "the primary's host loses power and returns",
        runs: 14,
        in_ci: false,
        medians: &[("rto_ms", 25_000.0), ("streams_again_s", 60.0)],
        act: s::postgres::drills::kill_host,
    },
    Scenario {
        name: "headless",
        what: "no coordinator: a replica killed, a host power-cycled, databases come back",
        runs: 5,
        in_ci: false,
        medians: &[],
        act: s::hosts::faults::headless,
    },
    Scenario {
        name: "engine-frozen",
        what: "dockerd of the primary's host frozen: nothing moves, status says it",
        runs: 5,
        in_ci: false,
        medians: &[],
        act: s::hosts::faults::engine_frozen,
    },
    Scenario {
        name: "partition",
        what: "the primary's host cut off: never two writers, nothing acknowledged is lost, and only the majority takes a change",
        runs: 20,
        in_ci: false,
        medians: &[],
        act: s::hosts::faults::partition,
    },
    Scenario {
        name: "packet-loss",
        what: "a fifth of all packets between the hosts is lost for a minute: nobody is called down, no role moves, nothing is lost",
        runs: 5,
        in_ci: false,
        medians: &[],
        act: s::hosts::faults::packet_loss,
    },
    s::hosts::faults::LOSS_LIGHT,
    s::hosts::faults::LOSS_HALF,
    s::network::bad_links::BAD_LINKS,
    s::hosts::partial_faults::ONE_WAY,
    s::hosts::partial_faults::FROZEN,
    s::hosts::partial_faults::RESTORED,
    s::control_plane::leader_loss::PAUSED,
    s::control_plane::clock_steps::STEPS,
    s::network::dead_host::DEAD_HOST,
    s::security::removed_user::POSTGRES,
    s::postgres::sync_modes::STRICT,
    s::postgres::sync_modes::ASYNCHRONOUS,
    s::install::uninstall::UNINSTALL,
    s::postgres::operations::RESTART_ASKED,
    s::postgres::operations::ROLLS_BACK,
    s::postgres::operations::RECLONE,
    s::postgres::operations::LATE_LEADER,
    s::postgres::operations::REWIND_FAILED,
    s::postgres::etcd::DEFRAGMENT,
    s::postgres::drills::KILL_REPLICA,
    s::postgres::drills::FULL_OUTAGE,
    s::postgres::drills::KILL_HOST_BY_AGENT,
    s::postgres::drill_faults::DRILL_FAULTS,
    s::security::audit_exposure::AUDIT,
    s::network::service_names::FOLLOWS,
    s::network::dns::DNS,
    s::network::stable_names::STABLE_NAME,
    s::security::container_isolation::INSIDE,
    // After all that expect the usual image: it leaves another one.
    Scenario {
        name: "rolling-update",
        what: "a new image under load, the coordinators' leader killed in the middle",
        runs: 3,
        in_ci: true,
        medians: &[("max_gap_ms", 3_000.0)],
        act: s::postgres::update::rolling_update,
    },
    Scenario {
        name: "identity",
        what: "wrong tokens and certificates are refused and audited",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::security::identity::identity,
    },
    Scenario {
        name: "down",
        what: "nothing of ours is left",
        runs: 1,
        in_ci: true,
        medians: &[],
        act: s::install::bring_up::down,
    },
];

/// Lists what can be shown.
pub fn items() {
    for scenario in all() {
        println!("{:<24} {} ({} runs)", scenario.name, scenario.what, scenario.runs);
    }
}

/// Runs the selected scenarios once, with one platform per table. True = none failed.
///
/// # Errors
/// The environment is unusable.
pub fn run(selection: &Selection, keep: bool) -> Result<bool> {
    let platform = Platform::from_env()?;
    let names = selection.names()?;
    println!("selected: {}", names.join(" "));
    let wanted = |scenario: &&Scenario| names.contains(&scenario.name);
    let (mut passed, mut failed) = (0, Vec::new());
    for table in TABLES.iter().filter(|table| table.scenarios.iter().any(|scenario| wanted(&scenario))) {
        platform.testbed.down(false, false).context("clearing an earlier platform")?;
        crate::image_sets::select(table.scenarios.iter().filter(wanted), &[TURNS, LONG].concat());
        let mut prepare = Some(table.prepare);
        for scenario in table.scenarios.iter().filter(wanted) {
            let prepare = prepare.take().filter(|_| !scenario.begins());
            if attempt(&platform, scenario, prepare) {
                passed += 1;
            } else {
                failed.push(scenario.name);
            }
        }
    }
    if !keep {
        platform.testbed.down(false, false)?;
    }
    if !failed.is_empty() {
        println!("failed: {}", failed.join(", "));
    }
    println!("{passed} passed, {} failed, 0 skipped", failed.len());
    Ok(failed.is_empty() && passed > 0)
}

/// Acts once and says how it went.
fn attempt(platform: &Platform, scenario: &Scenario, prepare: Option<fn(&Platform) -> Result<()>>) -> bool {
    println!("== {}: {}", scenario.name, scenario.what);
    let begin = Instant::now();
    match prepare.map_or(Ok(()), |prepare| prepare(platform)).and_then(|()| (scenario.act)(platform)) {
        Ok(samples) => println!("   PASSED in {:.1} s {samples}", begin.elapsed().as_secs_f64()),
        Err(error) => {
            println!("   FAILED after {:.1} s: {error:#}", begin.elapsed().as_secs_f64());
            explain(platform);
            return false;
        }
    }
    true
}

/// What a person would look at first after a failure.
fn explain(platform: &Platform) {
    for arguments in [&["status"][..], &["events", "--tail", "40"], &["op", "ls"]] {
        match platform.cli.output(arguments) {
            Ok(out) => {
                println!("--- muster {}", arguments.join(" "));
                println!("{}{}", String::from_utf8_lossy(&out.stdout), String::from_utf8_lossy(&out.stderr));
            }
            Err(error) => println!("--- muster {}: {error:#}", arguments.join(" ")),
        }
    }
}

/// One scenario many times, on a platform that is brought up when it is not there. True = every run was right.
///
/// # Errors
/// The item does not exist, or the platform does not come up.
pub fn show(item: &str, runs: Option<u32>, tally: Option<&Path>, keep: bool) -> Result<bool> {
    let known = |table: &Table| table.scenarios.iter().find(|scenario| scenario.name == item);
    let found = TABLES.iter().find_map(|table| Some((table, known(table)?)));
    let (table, scenario) = found.with_context(|| format!("no item {item}; `tests/show` lists them"))?;
    let platform = Platform::from_env()?;
    crate::image_sets::select(std::iter::once(scenario), &[TURNS, LONG].concat());
    let runs = runs.unwrap_or(scenario.runs);
    let mut wrong = 0;
    let mut all = Vec::new();
    for run in 1..=runs {
        // Some leave another image behind, and `down` is about whatever is there.
        if item != "down" {
            table.ready_for(&platform, scenario)?;
        }
        let result = judged(&platform, scenario);
        wrong += u32::from(result.is_err());
        all.push(told(&platform, scenario, (run, runs), tally, &result)?);
        if run < runs && (result.is_err() || ends_the_platform(scenario)) {
            platform.testbed.down(false, false)?;
        }
    }
    if !keep {
        platform.testbed.down(false, false)?;
    }
    let late = scenario.medians.iter().filter(|(key, most)| !median_holds(&all, key, *most)).count();
    println!("{} passed, {} failed, 0 skipped", runs - wrong, wrong as usize + late);
    Ok(wrong == 0 && late == 0 && runs > 0)
}

/// Says how one run of so many went, in the tally too. Its samples.
///
/// # Errors
/// The tally cannot be written.
pub fn told(
    platform: &Platform,
    scenario: &Scenario,
    (run, runs): (u32, u32),
    tally: Option<&Path>,
    result: &Result<Value>,
) -> Result<Value> {
    let (samples, verdict) = match result {
        Ok(samples) => {
            (serde_json::from_str(&without_folders(platform, &samples.to_string()))?, "ok".to_owned())
        }
        Err(error) => (json!({}), format!("wrong: {}", without_folders(platform, &format!("{error:#}")))),
    };
    if let Some(tally) = tally {
        tally::append(tally, scenario.name, run, &samples, &verdict)?;
    }
    println!("{} run {run} of {runs}: {samples}", scenario.name);
    if let Err(error) = result {
        println!("   WRONG: {error:#}");
        explain(platform);
    }
    Ok(samples)
}

/// The tally is committed: it says nothing about where things lie on the machine that ran it.
fn without_folders(platform: &Platform, text: &str) -> String {
    let config = platform.testbed.config();
    [&config.dir, &config.bin_dir]
        .iter()
        .fold(text.to_owned(), |text, folder| text.replace(&format!("{}/", folder.display()), ""))
}

/// Prints the median of a sample over all runs and compares it with the bar. No sample at all is a failure.
fn median_holds(all: &[Value], key: &str, most: f64) -> bool {
    let mut numbers: Vec<f64> = all.iter().filter_map(|samples| samples[key].as_f64()).collect();
    numbers.sort_by(f64::total_cmp);
    let Some(median) = numbers.get(numbers.len() / 2) else {
        println!("{key}: no samples");
        return false;
    };
    let verdict = if *median <= most { "ok" } else { "MISSED" };
    println!("{key}: median {median} of {numbers:?}, at most {most}: {verdict}");
    *median <= most
}
