//! Outside changes to the firewall: a flush of all rules, and another firewall with a drop policy.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::ids::LogIndex;
use muster_model::view::{EventView, Liveness};
use muster_testbed::Host;
use serde_json::{Value, json};

use super::audiences::{container, reaches};
use crate::clock::wait;
use crate::platform::{Platform, exec};
use crate::scenarios::hosts::faults::starts;
use crate::scenarios::hosts::partial_faults::condition;
use crate::writer::{Writer, connections, judge_losses};

const WHOLE: Duration = Duration::from_secs(120);
/// The deadline for Muster's rules to return.
const BACK: Duration = Duration::from_secs(10);
/// The deadline for the status and events to report the flush.
const TOLD: Duration = Duration::from_secs(30);
/// How long the foreign firewall stays.
const SPELL: Duration = Duration::from_secs(20);
/// A port of a database member that no client may reach.
const FORBIDDEN: u16 = 8_008;

/// The host conditions for missing Docker rules, and for changed Muster rules.
const DOCKER_LOST: &str = "net-docker-rules-lost";
const OURS_CHANGED: &str = "net-filter-changed";

/// A ruleset like that of firewalld or ufw. It allows replies and the coordinator's port, but has no rule for the mesh.
const FIREWALL: &str = "table inet strange {
	chain input {
		type filter hook input priority 0; policy drop;
		ct state established,related accept
		iifname \"lo\" accept
		tcp dport PORT accept
	}
}
";

/// Flushes every host's ruleset under writes, and then loads the other firewall.
pub fn nft_flush(platform: &Platform) -> Result<Value> {
    let name = platform.settings.service.as_str();
    platform.wait_healthy(name, WHOLE)?;
    let (leader, host) = platform.leader(name)?;
    let hosts = platform.hosts()?;
    let before: Vec<_> = hosts.iter().map(Rules::read).collect::<Result<_>>()?;
    let running: Vec<_> = hosts.iter().map(starts).collect::<Result<_>>()?;
    let address = leader.addresses.values().next().context("no address")?.clone();
    let outsider = Outsider::find(platform)?;
    ensure!(!outsider.reaches(&address)?, "the forbidden port answers before anything was done");
    let writer = Writer::start(host, "flush", &connections(platform, "write")?, 9_341)?;
    writer.wait_steady()?;
    let since = platform.status()?.index;
    let begin = Instant::now();
    for host in &hosts {
        exec(host, &["nft", "flush", "ruleset"])?;
    }
    let open = outsider.reaches(&address)?;
    let back = healed(&hosts, &before, begin)?;
    ensure!(!outsider.reaches(&address)?, "rules are back, and the forbidden port answers");
    let told = told(platform, &hosts, since, begin)?;
    let whole = dockers_rules_return(platform, &hosts)?;
    let firewalled = strange_firewall(platform, &hosts, &writer)?;
    ensure!(!outsider.reaches(&address)?, "the forbidden port answers in the end");
    let now: Vec<_> = hosts.iter().map(starts).collect::<Result<_>>()?;
    ensure!(now == running, "containers were restarted: {running:?}, now {now:?}");
    platform.wait_healthy(name, WHOLE)?;
    let summary = writer.finish()?;
    judge_losses(&summary, 500)?;
    Ok(json!({
        "back_s": back, "told_s": told, "docker_whole_s": whole, "open_while_flushed": open,
        "rows_behind_firewall": firewalled, "acked": summary["acked"], "acked_lost": summary["acked_lost_count"],
        "max_gap_ms": summary["max_gap_ms"],
    }))
}

/// A container outside the database's network.
struct Outsider {
    host: Host,
    container: String,
}

impl Outsider {
    fn find(platform: &Platform) -> Result<Self> {
        let service = platform.service("outsider")?;
        let member = service.members.first().context("outsider has no member")?;
        let host = platform.testbed.host(member.host.as_str())?;
        let container = container(&host, member)?;
        Ok(Self { host, container })
    }

    fn reaches(&self, address: &str) -> Result<bool> {
        reaches(&self.host, &self.container, address, FORBIDDEN)
    }
}

/// Muster's rules on a host, without counters.
#[derive(Debug, PartialEq, Eq)]
struct Rules {
    tables: String,
    accepts: Vec<String>,
}

impl Rules {
    fn read(host: &Host) -> Result<Self> {
        let mut tables = exec(host, &["nft", "-s", "list", "table", "inet", "muster"])?;
        // Kernels that cannot match bridge names have no bridge table, and filter frames in the inet table.
        if exec(host, &["nft", "list", "tables"])?.contains("table bridge muster") {
            tables.push_str(&exec(host, &["nft", "-s", "list", "table", "bridge", "muster"])?);
        }
        let saved = exec(host, &["iptables-save", "-t", "filter"])?;
        let ours = saved.lines().filter(|line| line.starts_with("-A ") && line.contains("MUSTER-FWD"));
        Ok(Self { tables, accepts: ours.map(str::to_owned).collect() })
    }
}

/// Waits until every host has its previous rules, and returns the seconds since `begin`.
fn healed(hosts: &[Host], before: &[Rules], begin: Instant) -> Result<f64> {
    for (host, before) in hosts.iter().zip(before) {
        let left = BACK.saturating_sub(begin.elapsed());
        wait(&format!("{} has its rules again", host.name()), left, || {
            let now = Rules::read(host)?;
            ensure!(now == *before, "they differ: {now:?}, before {before:?}");
            Ok(())
        })?;
    }
    Ok(begin.elapsed().as_secs_f64())
}

/// Waits for each host's condition about Docker's rules, and an event about Muster's. Returns the seconds since `begin`.
fn told(platform: &Platform, hosts: &[Host], since: LogIndex, begin: Instant) -> Result<f64> {
    wait("hosts say what was lost", TOLD, || {
        let status = platform.status()?;
        let events: Vec<EventView> = platform.cli.json(&["events", "--tail", "500"])?;
        for host in hosts {
            let lost = condition(&status, host, DOCKER_LOST);
            let lost = lost.with_context(|| format!("{} does not say {DOCKER_LOST}", host.name()))?;
            ensure!(lost.text.contains("systemctl restart docker"), "no remedy in {}", lost.text);
        }
        let is_ours = |event: &EventView| {
            event.index > since && event.code == "host-condition" && event.text.contains(OURS_CHANGED)
        };
        ensure!(events.iter().any(is_ours), "no event {OURS_CHANGED}");
        Ok(())
    })?;
    Ok(begin.elapsed().as_secs_f64())
}

/// Restarts Docker on every host, as the condition advises, and returns the seconds until it clears.
fn dockers_rules_return(platform: &Platform, hosts: &[Host]) -> Result<f64> {
    let begin = Instant::now();
    for host in hosts {
        host.engine_kill()?;
        host.engine_start()?;
        host.wait_for_engine()?;
    }
    wait("Docker's rules are back everywhere", TOLD, || {
        let status = platform.status()?;
        let lost = hosts.iter().find_map(|host| condition(&status, host, DOCKER_LOST));
        ensure!(lost.is_none(), "still reported: {lost:?}");
        Ok(())
    })?;
    Ok(begin.elapsed().as_secs_f64())
}

/// Loads the other firewall on every host, and returns the number of rows acknowledged meanwhile.
fn strange_firewall(platform: &Platform, hosts: &[Host], writer: &Writer) -> Result<usize> {
    let rules = FIREWALL.replace("PORT", &platform.settings.port.to_string());
    let load = format!("nft -f - <<'END'\n{rules}END\n");
    for host in hosts {
        exec(host, &["sh", "-ec", &load])?;
    }
    let before = writer.acknowledged()?.len();
    sleep(SPELL);
    let rows = writer.acknowledged()?.len() - before;
    let status = platform.status();
    for host in hosts {
        exec(host, &["nft", "delete", "table", "inet", "strange"])?;
    }
    let live: BTreeMap<_, _> = status?.hosts.into_iter().map(|row| (row.name, row.liveness)).collect();
    ensure!(live.values().all(|live| *live == Liveness::Ready), "behind the firewall: {live:?}");
    ensure!(rows > 200, "only {rows} rows in {} s behind the firewall", SPELL.as_secs());
    Ok(rows)
}
