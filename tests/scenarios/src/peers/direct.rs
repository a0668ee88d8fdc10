//! pgbench through a service's address, compared with a direct connection to the same primary.
//!
//! Both sides use verified TLS from the same app, on a host other than the primary's. The CPU time of each part shows
//! where a difference comes from.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use comfy_table::Table;
use muster_bench::rounds::{Measure, median, report};
use muster_model::view::MemberView;
use serde_json::Value;

use crate::platform::{Platform, exec};
use crate::scenarios::network::audiences::container;
use crate::scenarios::workloads::load::client::Client;
use crate::scenarios::workloads::load::pgbench::log_in;
use crate::specs;

const SERVICE: &str = "bench";
const SOON: Duration = Duration::from_secs(240);
/// No fewer branches than clients, which would wait for each other's row locks.
const SCALE: &str = "--scale=16";
const SCRIPTS: [(&str, &str); 2] = [
    ("tpcb-like", "TPC-B-like transactions per second, 16 clients"),
    ("select-only", "select-only transactions per second, 16 clients"),
];
const PARTS: [&str; 7] = ["SIDE", "PGBENCH", "PROXIES", "PRIMARY", "REPLICAS", "MESH AND REST", "IDLE"];

#[derive(Debug, Clone, Copy, clap::Args)]
pub struct Load {
    /// Rounds of each script; both sides in each.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// Seconds of load on each side in a round.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
}

/// One run of pgbench.
struct Sample {
    per_second: f64,
    /// Microseconds of CPU time per transaction, in the order of [`PARTS`].
    cpu: [f64; 6],
}

struct Bench<'a> {
    platform: &'a Platform,
    client: Client,
    /// The proxies, the primary and the replicas.
    groups: [Vec<MemberView>; 3],
}

/// Prints the comparison, and returns the number of missed targets.
///
/// # Errors
/// The service does not start, or a transaction fails.
pub fn beside_direct(platform: &Platform, load: Load) -> Result<usize> {
    platform.up()?;
    let measured = Bench::create(platform).and_then(|bench| bench.measure(load));
    platform.testbed.down(false, false)?;
    report(&measured?, "DIRECT")
}

impl<'a> Bench<'a> {
    fn create(platform: &'a Platform) -> Result<Self> {
        let service = format!("  {SERVICE}: {{ kind: postgres, resources: {{ memory: 2GiB }} }}\n");
        platform.apply(&specs::platform(&platform.settings, std::slice::from_ref(&service)))?;
        let members = platform.wait_healthy(SERVICE, SOON)?.members;
        let (primary, primary_host) = platform.leader(SERVICE)?;
        let hosts = platform.hosts()?;
        let home = hosts.iter().rfind(|host| host.name() != primary_host.name()).context("only one host")?;
        platform
            .apply(&specs::platform(&platform.settings, &[service, Client::app(SERVICE, "dbnet", home)]))?;
        let mut client = Client::find(platform, SERVICE)?;
        log_in(platform, SERVICE, &mut client)?;
        client.run(&["pgbench", "--initialize", "--init-steps=dtGvp", SCALE], SOON)?;
        platform.wait_healthy(SERVICE, SOON)?;
        let proxies = platform.service(&format!("{SERVICE}-proxy"))?.members;
        let proxy_hosts: Vec<&str> = proxies.iter().map(|proxy| proxy.host.as_str()).collect();
        println!(
            "client on {}, primary on {}, proxies on {}",
            home.name(),
            primary.host,
            proxy_hosts.join(" and ")
        );
        let (primary, replicas) = members.into_iter().partition(|member| member.member == primary.member);
        Ok(Self { platform, client, groups: [proxies, primary, replicas] })
    }

    fn measure(&self, load: Load) -> Result<Vec<Measure>> {
        let primary = self.groups[1].first().and_then(|primary| primary.addresses.values().next());
        let addresses = [self.client.address.as_str(), primary.context("the primary has no address")?];
        let (mut measures, mut profile) = (Vec::new(), Table::new());
        profile.load_style(comfy_table::presets::NOTHING);
        profile.set_header(PARTS);
        for (script, what) in SCRIPTS {
            self.sample(script, addresses[0], load.seconds)?;
            let mut sides = [Vec::new(), Vec::new()];
            for round in 0..load.rounds {
                for side in [round % 2, 1 - round % 2] {
                    sides[side].push(self.sample(script, addresses[side], load.seconds)?);
                }
            }
            let pairs =
                sides[0].iter().zip(&sides[1]).map(|(ours, direct)| (ours.per_second, direct.per_second));
            measures.push(Measure { pairs: pairs.collect(), ..Measure::new(what, 0.9, true) });
            for (side, samples) in ["Muster", "direct"].into_iter().zip(&sides) {
                let part =
                    |index: usize| format!("{:.0}", median(samples.iter().map(|sample| sample.cpu[index])));
                profile.add_row(std::iter::once(format!("{script}, {side}")).chain((0..6).map(part)));
            }
        }
        println!("Microseconds of CPU time per transaction:\n{profile}");
        Ok(measures)
    }

    fn sample(&self, script: &str, address: &str, seconds: u64) -> Result<Sample> {
        let line = format!(
            "TIMEFORMAT='cpu = %U %S'; {{ time PGHOSTADDR={address} pgbench --no-vacuum --client=16 --jobs=2 \
             --builtin={script} --time={seconds}; }} 2>&1"
        );
        let (containers, machine) = (self.containers_cpu()?, machine_cpu()?);
        let output = self.client.run(&["bash", "-c", &line], SOON)?;
        let (machine_after, containers_after) = (machine_cpu()?, self.containers_cpu()?);
        let number = |prefix: &str, index: usize| -> Result<f64> {
            let rest = output.lines().find_map(|line| line.strip_prefix(prefix));
            let word = rest.and_then(|rest| rest.split_whitespace().nth(index));
            word.and_then(|word| word.parse().ok()).with_context(|| format!("no `{prefix}` in {output}"))
        };
        let pgbench = number("cpu = ", 0)? + number("cpu = ", 1)?;
        let [proxies, primary, replicas] = [0, 1, 2].map(|group| containers_after[group] - containers[group]);
        let [busy, idle] = [0, 1].map(|state| machine_after[state] - machine[state]);
        let cpu = [pgbench, proxies, primary, replicas, busy - pgbench - proxies - primary - replicas, idle];
        let count = number("number of transactions actually processed: ", 0)?;
        Ok(Sample { per_second: number("tps = ", 0)?, cpu: cpu.map(|seconds| seconds * 1e6 / count) })
    }

    /// The seconds of CPU time that each group has used.
    fn containers_cpu(&self) -> Result<[f64; 3]> {
        let mut seconds = [0.0; 3];
        for (sum, members) in seconds.iter_mut().zip(&self.groups) {
            *sum = cpu_seconds(self.platform, members)?;
        }
        Ok(seconds)
    }
}

/// The seconds of CPU time that these members have used.
pub fn cpu_seconds(platform: &Platform, members: &[MemberView]) -> Result<f64> {
    let mut sum = 0.0;
    for member in members {
        let host = platform.testbed.host(member.host.as_str())?;
        let id = container(&host, member)?;
        let url = format!("http://localhost/containers/{id}/stats?stream=false&one-shot=true");
        let stats = exec(&host, &["curl", "-fsS", "--unix-socket", "/run/docker.sock", &url])?;
        let stats: Value = serde_json::from_str(&stats)?;
        sum += stats["cpu_stats"]["cpu_usage"]["total_usage"].as_f64().context("no CPU time")? / 1e9;
    }
    Ok(sum)
}

/// The seconds that the machine's CPUs have been busy, and idle.
fn machine_cpu() -> Result<[f64; 2]> {
    let stat = fs::read_to_string("/proc/stat")?;
    let ticks: Vec<f64> =
        stat.split_whitespace().skip(1).take(7).map(str::parse).collect::<Result<_, _>>()?;
    let idle = ticks[3] + ticks[4];
    Ok([(ticks.iter().sum::<f64>() - idle) / 100.0, idle / 100.0])
}
