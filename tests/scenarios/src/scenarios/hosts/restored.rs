//! A host returns from a provider's snapshot, which lacks acknowledged writes.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use muster_model::view::{Handling, ProblemType};
use muster_testbed::Host;
use serde_json::{Value, json};

use crate::cases;
use crate::clock::{step, wait};
use crate::platform::{Platform, exec};
use crate::scenarios::all_engines::platform::IMAGES;
use crate::scenarios::partial_failures::client::{Client, longest_gap};
use crate::scenarios::partial_failures::site::{self, CLUSTER, Engine, GALERA, POSTGRES, REPLICATED, S3};
use crate::scenarios::site::{fresh_standby, place_of, shell};
use crate::suite::{Effect, Scenario};

/// The engines are in two scenarios, because together they saturate two cores.
pub const SCENARIOS: &[Scenario] = &[
    DATABASES,
    Scenario {
        name: "restored-disk-redis",
        what: "the same for a replicated Redis with either `failover`, and for Redis Cluster",
        images: &["redis-8"],
        act: |platform| run(platform, &[CLUSTER, REPLICATED, MANUAL]),
        ..DATABASES
    },
];
const DATABASES: Scenario = Scenario {
    name: "restored-disk",
    what: "the primaries' host and a replica's return from a snapshot; PostgreSQL, etcd, Galera, S3 and a volume lose nothing and recover without an operator, and a single server is reported",
    images: IMAGES,
    effect: Effect::Spends,
    act: |platform| run(platform, &[POSTGRES, GALERA, S3]),
    ..Scenario::DEFAULT
};

/// Its primary is still the primary when its host returns.
const MANUAL: Engine = Engine {
    name: "redis-manual",
    settings: ", mode: replicated, replicas: 2, failover: manual",
    ..REPLICATED
};
const NOTES: &str = "  notes: { kind: app, image: 'muster/busybox:1.35', command: [sleep, '1000000'], stop: { timeout: 1s }, \
                     volumes: ['data:/data'], standby: { every: 5s } }\n";
const SOON: Duration = Duration::from_secs(120);

fn run(platform: &Platform, engines: &[Engine]) -> Result<Value> {
    site::create(platform, engines, NOTES)?;
    let first = place_of(platform, "notes")?.0;
    let single =
        format!("  single: {{ kind: redis, mode: single, place: {{ hosts: [{}] }} }}\n", first.name());
    site::create(platform, engines, &format!("{NOTES}{single}"))?;
    let all: [(&str, &dyn Fn() -> Result<Value>); 2] = [
        ("primary", &|| {
            let own = place_of(platform, "notes")?.0;
            restore(platform, engines, &own, &own)
        }),
        ("replica", &|| {
            let standby = fresh_standby(platform, "notes")?.host.context("no standby")?;
            restore(platform, engines, &platform.testbed.host(&standby)?, &place_of(platform, "notes")?.0)
        }),
    ];
    cases::run(&all)
}

/// Restores `victim` while `leading` has the primaries.
fn restore(platform: &Platform, engines: &[Engine], victim: &Host, leading: &Host) -> Result<Value> {
    for engine in engines.iter().filter(|it| ![CLUSTER.name, S3.name].contains(&it.name)) {
        site::move_primary(platform, engine.name, leading)?;
    }
    let home =
        platform.hosts()?.into_iter().find(|it| it.name() != victim.name()).context("no other host")?;
    let before = platform.status()?;
    step("snapshot", || victim.take_snapshot())?;
    let note = format!("after-{}", victim.name());
    let clients = step("writes that the snapshot lacks", || {
        shell(platform, "notes", &format!("echo new >/data/{note}"))?;
        let start = |engine| Client::start(platform, Engine { may_lose: 0, ..engine }, &home, None);
        let clients = engines.iter().copied().map(start).collect::<Result<Vec<_>>>()?;
        for client in &clients {
            wait(client.engine.name, SOON, || longest_gap(&client.acknowledged()?, 0))?;
        }
        clients.iter().for_each(Client::stop);
        fresh_standby(platform, "notes").map(|_| clients)
    })?;
    let begin = Instant::now();
    step("restore", || victim.restore_snapshot())?;
    // Until then, the status can be that from before the power cut.
    sleep(Duration::from_secs(15));
    let status = step("everything recovers", || site::settle(platform))?;
    let recovered_s = begin.elapsed().as_secs();

    let mut failures = Vec::from_iter(clients.into_iter().filter_map(|client| client.verify().err()));
    failures.extend(shell(platform, "notes", &format!("cat /data/{note}")).err());
    ensure!(failures.is_empty(), "{:?}", Vec::from_iter(failures.iter().map(|it| format!("{it:#}"))));
    let standby = platform.testbed.host(&fresh_standby(platform, "notes")?.host.context("no standby")?)?;
    let copies = exec(&standby, &["find", "/var/lib/muster/agent/copies", "-name", &note])?;
    ensure!(!copies.is_empty(), "the standby lacks {note}");
    for engine in engines {
        let (old, new) = (engine.member_on(&before, victim)?, &platform.service(engine.name)?.members);
        ensure!(new.iter().all(|it| it.member != old.member), "{} runs on its older data", old.slot);
        let kept: Vec<Value> = platform.cli.json(&["data", "ls", engine.name])?;
        ensure!(
            kept.iter().any(|it| it["hosts"][0] == victim.name()),
            "{}: kept data: {kept:?}",
            engine.name
        );
    }
    ensure!(
        status.problems.iter().all(|it| it.code != ProblemType::WritesLeftBehind),
        "{:?}",
        status.problems
    );
    if place_of(platform, "single")?.0.name() == victim.name() {
        let problem =
            status.problems.iter().find(|it| it.code == ProblemType::DiskRestored).context("no problem")?;
        let names_it = problem.details.len() == 1 && problem.details[0].starts_with("single/1 ");
        ensure!(names_it && problem.handling == Handling::NeedsOperator, "{problem:?}");
    }
    Ok(json!({ "recovered_s": recovered_s }))
}
