//! One fault under load: the gap that each client sees, the status meanwhile, and the recovery afterwards.

use std::thread::{sleep, spawn};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use muster_model::view::{HealthWord, ProblemType};
use muster_testbed::Host;

use super::client::{Client, delete_objects, longest_gap};
use super::fault::{self, Fault};
use super::site::{self, Engine};
use crate::clock::{now_ms, wait};
use crate::platform::Platform;
use crate::scenarios::hosts::partial_faults::condition;
use crate::scenarios::network::audiences::container;

/// Bytes per second that each service gets besides the measured writes.
pub const LOAD: u32 = 256 << 10;
/// The time for which writes must be steady before and after a fault.
const STEADY: Duration = Duration::from_secs(4);
/// The time after a fault in which nothing is polled, because that would take CPU time from the failover.
pub const UNDISTURBED: Duration = Duration::from_secs(11);
/// The time after that in which writes must resume at all.
pub const PATIENCE: Duration = Duration::from_secs(50);
/// The time in which the status must follow what clients see.
const STATUS_DELAY: Duration = Duration::from_secs(15);

/// Returns each engine's longest gap in milliseconds, as an app on `home` sees it during the fault and the recovery.
pub fn run(
    platform: &Platform,
    engines: &[Engine],
    fault: Fault,
    victim: &Host,
    home: &Host,
) -> Result<Vec<u64>> {
    let (status, mut processes, mut clients) = (site::settle(platform)?, Vec::new(), Vec::new());
    // Earlier rounds count toward a service's failover limit.
    if status.problems.iter().any(|it| it.code == ProblemType::RepairDeferred) {
        platform.cli.run(&["--yes", "host", "release-hold"])?;
    }
    for engine in engines {
        clients.push(Client::start(platform, *engine, home, Some(LOAD))?);
    }
    sleep(STEADY);
    for client in &clients {
        wait(client.engine.name, PATIENCE, || longest_gap(&client.acknowledged()?, 0))?;
    }
    for engine in engines.iter().filter(|_| fault == Fault::ProcessHung) {
        let container = container(victim, engine.member_on(&status, victim)?)?;
        processes.extend(fault::processes(victim, &container, engine.program)?);
    }
    let begin = now_ms();
    fault.inject(&platform.testbed, victim, &processes)?;
    let objects = clients.iter().find(|it| it.engine.kind == "s3").map(|it| it.run.clone());
    let observed = observe(platform, clients, fault, victim, begin).and_then(|gaps| {
        let clients = engines.iter().map(|engine| Client::start(platform, *engine, home, None));
        let clients: Vec<Client> = clients.collect::<Result<_>>()?;
        for client in &clients {
            wait(client.engine.name, PATIENCE, || client.acknowledged()?.pop().context("no write"))?;
        }
        Ok((gaps, clients))
    });
    fault.end(&platform.testbed, victim)?;
    let (mut gaps, clients) = observed?;
    site::settle(platform).context("after the fault")?;
    let later = clients.iter().find(|it| it.engine.kind == "s3").map(|it| it.run.clone());
    for (gap, client) in gaps.iter_mut().zip(&clients) {
        let recovery = wait(client.engine.name, PATIENCE, || longest_gap(&client.acknowledged()?, 0))?;
        if recovery > 1_000 {
            println!("  {}: {recovery} ms during the recovery", client.engine.name);
        }
        *gap = recovery.max(*gap);
    }
    verify(clients)?;
    objects.iter().chain(&later).try_for_each(|run| delete_objects(platform, home, run))?;
    Ok(gaps)
}

fn observe(
    platform: &Platform,
    clients: Vec<Client>,
    fault: Fault,
    victim: &Host,
    begin: u64,
) -> Result<Vec<u64>> {
    let injected = now_ms();
    let gap = |client: &Client| {
        let mut times = client.acknowledged()?;
        // A shared outage has ended by now, and only the time after it counts.
        if fault == Fault::SharedOutage {
            times.retain(|at| *at > injected);
            times.insert(0, injected);
        }
        longest_gap(&times, begin).context(client.engine.name)
    };
    sleep(UNDISTURBED);
    let gaps = wait("writes during the fault", PATIENCE, || {
        sleep(Duration::from_millis(500));
        clients.iter().map(gap).collect()
    })?;
    wait("a status that agrees with the clients", STATUS_DELAY, || {
        let status = platform.status()?;
        for service in status
            .services
            .iter()
            .filter(|it| clients.iter().any(|client| client.engine.name == it.name.as_str()))
        {
            ensure!(
                !matches!(service.health.word, HealthWord::Down | HealthWord::Unknown),
                "{}: {:?}",
                service.name,
                service.health
            );
        }
        ensure!(
            fault.condition().is_none_or(|code| condition(&status, victim, code).is_some()),
            "the cause is not shown"
        );
        Ok(())
    })?;
    verify(clients)?;
    Ok(gaps)
}

fn verify(clients: Vec<Client>) -> Result<()> {
    // A client writes one row at a time, so it gets fewer done on a busy machine.
    for client in &clients {
        wait(client.engine.name, PATIENCE, || {
            let count = u64::try_from(client.acknowledged()?.len())?;
            ensure!(count >= client.writes_min(), "only {count} writes were acknowledged");
            Ok(())
        })?;
    }
    clients.iter().for_each(Client::stop);
    let checks: Vec<_> = clients.into_iter().map(|client| spawn(|| client.verify())).collect();
    for check in checks {
        check.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
    }
    Ok(())
}
