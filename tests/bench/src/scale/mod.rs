//! Memory and reconciliation time with many hosts, against absolute targets.

mod beyond;
mod fleet;
mod fleet_run;
mod paper;

use anyhow::Result;
use comfy_table::Table;
use serde_json::json;

/// Larger numbers of hosts that are measured in addition to the requested one.
const GROWTH: [usize; 4] = [100, 250, 500, 1_000];
/// The target for a coordinator's memory, in MB.
const MEMORY_MAX: f64 = 40.0;
/// The target for a reconciliation pass at the requested size, in milliseconds.
const LOOK_MAX: f64 = 10.0;

/// Measures real coordinators with simulated agents, and returns the number of missed targets.
///
/// # Errors
/// The platform does not converge.
pub async fn scale(hosts: usize, members: usize) -> Result<usize> {
    let fleet = fleet_run::run(hosts, members).await?;
    println!(
        "{}",
        json!({ "hosts": hosts, "members": hosts * members, "filled_s": fleet.filled.as_secs_f64(),
                "coordinators_mb": fleet.memory_mb, "leader_idle_percent_of_a_core": fleet.idle_percent })
    );
    Ok(usize::from(fleet.memory_mb.iter().any(|mb| *mb > MEMORY_MAX)))
}

/// Measures the web console of such a platform in Chromium, and returns the number of missed targets.
///
/// # Errors
/// The platform does not converge.
pub async fn console(hosts: usize, members: usize) -> Result<usize> {
    let (cluster, _agents, _) = fleet_run::fill(hosts, members).await?;
    let status = tokio::process::Command::new("/usr/bin/python3")
        .args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/../scenarios/scripts/console/bench.py")])
        .args([muster_cluster_tests::programs::cli(), &cluster.context])
        .arg((hosts * members).to_string())
        .args(cluster.nodes.iter().filter_map(|node| Some(node.pid()?.to_string())))
        .status()
        .await?;
    Ok(status.code().unwrap_or(1).try_into()?)
}

/// Measures reconciliation at this size and at larger ones, and returns the number of missed targets.
///
/// # Errors
/// The platform does not converge.
pub fn decisions(hosts: usize, members: usize) -> Result<usize> {
    let mut missed = 0;
    let mut table = Table::new();
    table.load_style(comfy_table::presets::NOTHING);
    table.set_header(["HOSTS", "MEMBERS", "LOOK, MS", "MOST OF IT", "AGAIN, MS", "A REPORT, MS"]);
    for size in std::iter::once(hosts).chain(GROWTH.into_iter().filter(|size| *size > hosts)) {
        let paper = paper::paper(size, members)?;
        eprintln!("{size} hosts: a look takes {:.1} ms", paper.look_ms);
        missed += usize::from(size == hosts && paper.look_ms > LOOK_MAX);
        table.add_row([
            paper.hosts.to_string(),
            paper.members.to_string(),
            format!("{:.2}", paper.look_ms),
            format!("{} {:.0} %", paper.slowest.0, paper.slowest.1),
            format!("{:.2}", paper.again_ms),
            format!("{:.3}", paper.report_ms),
        ]);
    }
    println!("A look: all reconcilers at a finished platform; bar {LOOK_MAX} ms at {hosts} hosts.\n{table}");
    Ok(missed)
}
