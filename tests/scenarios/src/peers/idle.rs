//! CPU time and memory of the agent and the coordinator on an idle platform, compared with the dockerd and containerd of
//! the same host.

use std::fs;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use comfy_table::Table;
use muster_testbed::Host;

use crate::platform::Platform;
use crate::scenarios::all_engines::platform::{create, example, whole};
use crate::scenarios::install::tutorial;

/// Lets the work that follows the last change end.
const WARM_UP: Duration = Duration::from_secs(30);
/// Targets: percent of one core for a host's agent and coordinator together, and megabytes for each.
const CPU_MAX: f64 = 3.0;
const AGENT_MB_MAX: f64 = 20.0;
const COORDINATOR_MB_MAX: f64 = 45.0;
/// `USER_HZ`, the unit of `/proc/PID/stat`.
const TICKS_PER_SECOND: f64 = 100.0;
/// The binary of each measured process, and its subcommand.
const PROCESSES: [(&str, Option<&str>); 4] = [
    ("muster-agent", Some("run")),
    ("muster-coordinator", Some("run")),
    ("dockerd", None),
    ("containerd", None),
];
const COLUMNS: [&str; 10] = [
    "HOST",
    "AGENT %",
    "ITS CHILDREN %",
    "COORDINATOR %",
    "TOTAL %",
    "DOCKER %",
    "RATIO",
    "AGENT MB",
    "COORDINATOR MB",
    "",
];

/// How long is measured.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Span {
    /// Seconds of the measurement.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The tutorial's platform with its backups, instead of one with four engines.
    #[arg(long)]
    tutorial: bool,
}

/// What a process has used since it started.
#[derive(Debug, Clone, Copy)]
struct Usage {
    pid: i32,
    /// Seconds of CPU time.
    own: f64,
    /// The same for its children that have exited.
    children: f64,
    peak_mb: f64,
}

/// Prints each host's usage, and returns the number of missed targets.
///
/// # Errors
/// The platform does not become or stay healthy, or a measured process restarts.
pub fn idle(platform: &Platform, span: Span) -> Result<usize> {
    let missed = match span.tutorial {
        true => tutorial::with_app(platform, |mut site| {
            site.reader.skip_to("Back up");
            site.back_up()?;
            measure(site.platform, span)
        }),
        false => create(platform, &example(platform)?).and_then(|()| measure(platform, span)),
    };
    platform.testbed.down(false, false)?;
    missed
}

fn measure(platform: &Platform, span: Span) -> Result<usize> {
    let (hosts, leader) = (platform.hosts()?, platform.leading_coordinator()?);
    sleep(WARM_UP);
    let read = || hosts.iter().map(usage_on).collect::<Result<Vec<_>>>();
    let mut services = whole(platform)?.services;
    // A job's member has no container between its runs.
    for service in &mut services {
        service.members.retain(|member| member.running_since.is_some());
    }
    let containers = || {
        services
            .iter()
            .map(|it| super::direct::cpu_seconds(platform, &it.members))
            .collect::<Result<Vec<_>>>()
    };
    let (containers_began, containers_before) = (Instant::now(), containers()?);
    let (before, began) = (read()?, Instant::now());
    sleep(Duration::from_secs(span.seconds));
    let (after, seconds) = (read()?, began.elapsed().as_secs_f64());
    let (elapsed, containers_after) = (containers_began.elapsed().as_secs_f64(), containers()?);
    whole(platform).context("the platform was not idle")?;
    println!("Percent of one core in the containers of each service, which includes serving health checks:");
    let mut sum = 0.0;
    for ((service, before), after) in services.iter().zip(containers_before).zip(containers_after) {
        let percent = (after - before) * 100.0 / elapsed;
        println!("  {:<24}{percent:>6.2}", service.name.as_str());
        sum += percent;
    }
    let (mut table, mut missed) = (Table::new(), 0);
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(COLUMNS);
    for ((host, before), after) in hosts.iter().zip(&before).zip(&after) {
        ensure!(
            before.iter().zip(after).all(|(a, b)| a.pid == b.pid),
            "a process on {} restarted",
            host.name()
        );
        let own = |at: usize| (after[at].own - before[at].own) * 100.0 / seconds;
        let children = |at: usize| (after[at].children - before[at].children) * 100.0 / seconds;
        let both = |at: usize| own(at) + children(at);
        let (total, docker) = (both(0) + both(1), both(2) + both(3));
        sum += total + docker;
        let (agent_mb, coordinator_mb) = (after[0].peak_mb, after[1].peak_mb);
        let misses = [total > CPU_MAX, agent_mb > AGENT_MB_MAX, coordinator_mb > COORDINATOR_MB_MAX];
        missed += misses.iter().filter(|miss| **miss).count();
        let role = if host.name() == leader.name() { " (leader)" } else { "" };
        let figures = [own(0), children(0), both(1), total, docker, total / docker, agent_mb, coordinator_mb];
        let mut row = vec![format!("{}{role}", host.name())];
        row.extend(figures.map(|figure| format!("{figure:.2}")));
        row.push(if misses.contains(&true) { "MISSED" } else { "met" }.to_owned());
        table.add_row(row);
    }
    println!("Percent of one core over {seconds:.0} s, and peak memory:\n{table}");
    println!("All containers, daemons and Docker together: {sum:.1} % of one core");
    println!(
        "Targets: total <= {CPU_MAX} %, agent <= {AGENT_MB_MAX} MB, coordinator <= {COORDINATOR_MB_MAX} MB"
    );
    Ok(missed)
}

/// In the order of [`PROCESSES`].
fn usage_on(host: &Host) -> Result<Vec<Usage>> {
    let pids = host.processes();
    let usage = |(binary, subcommand): (&str, Option<&str>)| {
        let is_it = |pid: &&i32| {
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            let mut words = line.split('\0');
            words.next().and_then(|path| path.rsplit('/').next()) == Some(binary)
                && subcommand.is_none_or(|wanted| words.any(|word| word == wanted))
        };
        // A child has its parent's command line between fork and exec.
        let pid =
            *pids.iter().filter(is_it).min().with_context(|| format!("no {binary} on {}", host.name()))?;
        let [stat, status] = ["stat", "status"].map(|file| fs::read_to_string(format!("/proc/{pid}/{file}")));
        parse(pid, &stat?, &status?).with_context(|| format!("cannot parse /proc/{pid}"))
    };
    PROCESSES.into_iter().map(usage).collect()
}

fn parse(pid: i32, stat: &str, status: &str) -> Option<Usage> {
    // utime, stime, cutime and cstime are fields 14 to 17; the name is field 2.
    let ticks = stat.rsplit_once(") ")?.1.split(' ').skip(11).take(4).map(|field| field.parse().ok());
    let [user, system, child_user, child_system]: [f64; 4] =
        ticks.collect::<Option<Vec<_>>>()?.try_into().ok()?;
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    let peak_kib: f64 = peak.split_whitespace().next()?.parse().ok()?;
    Some(Usage {
        pid,
        own: (user + system) / TICKS_PER_SECOND,
        children: (child_user + child_system) / TICKS_PER_SECOND,
        peak_mb: peak_kib * 1024.0 / 1e6,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_children_are_read_separately() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 900 800 0 0 150 50 25 25 20 0 3 0 1234";
        let usage = parse(7, stat, "Name:\ta\nVmHWM:\t   15625 kB\n").unwrap();
        assert_eq!((usage.own, usage.children, usage.peak_mb), (2.0, 0.5, 16.0));
    }
}
