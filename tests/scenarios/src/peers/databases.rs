//! Compares the write gap of Muster's PostgreSQL with that of plain Patroni, when the primary's container or host fails.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use muster_bench::rounds::{Measure, report};
use muster_testbed::Host;

use super::patroni::Patroni;
use super::{Rounds, UNDISTURBED, tell_outage};
use crate::clock::{now_ms, step, wait};
use crate::platform::Platform;
use crate::scenarios::postgres::fenced::{FENCEABLE_AFTER, on_a_lan};
use crate::specs;
use crate::writer::{Writer, connections};

const CALL: Duration = Duration::from_secs(20);
/// The deadline for writes to resume, and for all members to stream.
const LONGEST: Duration = Duration::from_secs(180);
/// The number of acknowledged rows after which a fault counts as over.
const AFTER: usize = 80;
const WRITER_PORT: u16 = 9_371;

/// One side of the comparison.
pub trait Database {
    /// Its name in the output.
    const NAME: &str;
    /// Its three hosts.
    fn hosts(&self) -> &[Host];
    /// The index of the primary's host.
    ///
    /// # Errors
    /// There is no primary.
    fn leader(&self) -> Result<usize>;
    /// The clients' connection strings.
    ///
    /// # Errors
    /// They cannot be retrieved.
    fn endpoints(&self) -> Result<Vec<String>>;
    /// Waits until all members stream.
    ///
    /// # Errors
    /// The deadline passes.
    fn wait_whole(&self) -> Result<()>;
}

struct Muster<'a> {
    platform: &'a Platform,
    hosts: Vec<Host>,
}

impl<'a> Muster<'a> {
    fn up(platform: &'a Platform) -> Result<Self> {
        platform.up()?;
        let service = specs::postgres(&platform.settings, specs::IMAGE, specs::ETCD);
        let muster = Self { platform, hosts: platform.hosts()? };
        ensure!(muster.hosts.len() == 3, "this is made for three hosts: MUSTER_SHOW_HOSTS=3");
        step("a PostgreSQL of Muster's", || {
            platform.apply(&on_a_lan(platform, &[service]))?;
            muster.wait_whole()
        })?;
        Ok(muster)
    }
}

impl Database for Muster<'_> {
    const NAME: &'static str = "muster";

    fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    fn leader(&self) -> Result<usize> {
        let (_, host) = self.platform.leader(self.platform.settings.service.as_str())?;
        self.hosts.iter().position(|other| other.name() == host.name()).context("a host of no name")
    }

    fn endpoints(&self) -> Result<Vec<String>> {
        connections(self.platform, "write")
    }

    fn wait_whole(&self) -> Result<()> {
        self.platform.wait_healthy(self.platform.settings.service.as_str(), LONGEST).map(drop)
    }
}

/// A fault of the primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// Its container's main process is killed once, and may be restarted.
    Container,
    /// It is killed again after every restart.
    Loop,
    /// Its host loses power.
    Host,
}

/// Injects a fault, and returns the longest write gap in milliseconds.
fn gap<D: Database>(side: &D, fault: Fault) -> Result<f64> {
    side.wait_whole()?;
    let leader = side.leader()?;
    let (victim, client) = (&side.hosts()[leader], &side.hosts()[(leader + 1) % 3]);
    let writer = Writer::start(client.clone(), "beside", &side.endpoints()?, WRITER_PORT)?;
    writer.wait_steady()?;
    sleep(if fault == Fault::Host { FENCEABLE_AFTER } else { Duration::from_secs(1) });
    let pid = container(victim)?;
    let begun = now_ms();
    match fault {
        Fault::Container | Fault::Loop => {
            ensure!(victim.exec(&["kill", "-9", &pid])?.success(), "it cannot be killed");
        }
        Fault::Host => victim.kill()?,
    }
    if fault != Fault::Loop {
        sleep(if fault == Fault::Host { 2 * UNDISTURBED } else { UNDISTURBED });
    }
    let acknowledged = wait("writes after the fault", LONGEST, || {
        if fault == Fault::Loop
            && let Ok(pid) = container(victim)
        {
            victim.exec(&["kill", "-9", &pid])?;
        }
        let all = writer.acknowledged()?;
        let after = all.iter().filter(|at| **at > begun + 1_000).count();
        ensure!(after >= AFTER, "{after} rows since then");
        Ok(all)
    })?;
    writer.stop()?;
    if fault == Fault::Host {
        victim.start()?;
        victim.wait_for_engine()?;
    }
    let near: Vec<u64> = acknowledged.into_iter().filter(|at| *at + 1_000 > begun).collect();
    let gaps = near.windows(2).map(|pair| (pair[1].saturating_sub(pair[0]), pair[0]));
    let (longest, from) = gaps.max().context("no row before the fault")?;
    if fault == Fault::Container {
        tell_outage(D::NAME, from.into(), (from + longest).into());
    }
    Ok(longest as f64)
}

/// The PID of the host's PostgreSQL container.
fn container(host: &Host) -> Result<String> {
    let id = host.docker(&["ps", "-q", "--filter", &format!("ancestor={}", specs::IMAGE)], CALL)?;
    let id = id.lines().next().context("no PostgreSQL runs there")?;
    Ok(host.docker(&["inspect", "-f", "{{.State.Pid}}", id], CALL)?.trim().to_owned())
}

/// Runs the comparison, and returns the number of missed targets.
///
/// # Errors
/// A side does not start or recover.
pub fn beside_patroni(platform: &Platform, rounds: Rounds) -> Result<usize> {
    let Rounds { count: rounds, kills_only, hosts_only } = rounds;
    let muster = Muster::up(platform)?;
    let plain = Patroni::up(platform)?;
    let mut measures = vec![
        Measure::new("leader's container killed, no write for, ms", 0.15, false),
        Measure::new("leader's container dies at each start, no write for, ms", 0.15, false),
        Measure::new("leader's host without power, no write for, ms", 0.15, false),
    ];
    let mut faults = vec![Fault::Container, Fault::Loop, Fault::Host];
    if kills_only {
        measures.truncate(1);
    } else if hosts_only {
        (measures, faults) = (measures.split_off(2), faults.split_off(2));
    }
    for number in 0..rounds {
        for (measure, fault) in measures.iter_mut().zip(faults.iter().copied()) {
            // Alternate which side goes first.
            let pair = if number % 2 == 0 {
                let ours = gap(&muster, fault)?;
                (ours, gap(&plain, fault)?)
            } else {
                let theirs = gap(&plain, fault)?;
                (gap(&muster, fault)?, theirs)
            };
            println!(
                "round {} of {rounds}: {}: muster {:.0}, patroni {:.0}",
                number + 1,
                measure.what,
                pair.0,
                pair.1
            );
            measure.pairs.push(pair);
        }
    }
    let missed = report(&measures, "PATRONI")?;
    plain.down()?;
    platform.testbed.down(false, false)?;
    Ok(missed)
}
