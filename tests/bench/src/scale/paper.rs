//! Times reconciliation on a converged state that is built in memory, without disk or network.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use muster_core::apply::apply;
use muster_core::observe::reports::from_report;
use muster_core::state::command::{Command, CommandKind, HostRegistration, LogMeta};
use muster_core::state::{Liveness, State};
use muster_core::{plan, reconcile};
use muster_model::ids::{BootId, HostId, Name};
use muster_model::observed::{EngineStatus, HostFacts, Report};
use muster_model::time::Timestamp;

use super::{beyond, fleet};
use muster_bench::rounds::median;

const GIB: u64 = 1 << 30;
/// The repetitions of each measurement.
const LOOKS: usize = 5;
/// The limit of reconciliation rounds until the platform converges.
const ROUNDS_MAX: u64 = 4_000;

/// What was measured for one size.
pub struct Paper {
    pub hosts: usize,
    /// Running members.
    pub members: usize,
    /// The median time of a pass of all reconcilers.
    pub look_ms: f64,
    /// The slowest reconciler, and its share of a pass in percent.
    pub slowest: (&'static str, f64),
    /// The median time of the leader's periodic pass over an unchanged state.
    pub again_ms: f64,
    /// The median time to process one host's unchanged report.
    pub report_ms: f64,
}

struct Filling {
    state: State,
    now: u64,
    /// The counter of the last plan that each host has reported on.
    reported: BTreeMap<HostId, u64>,
}

impl Filling {
    fn agree(&mut self, command: &Command) -> Result<()> {
        let meta = LogMeta { index: self.state.index.next(), at: Timestamp(self.now) };
        apply(&mut self.state, command, meta).map(drop).map_err(|rejected| anyhow!("{rejected}"))
    }

    fn enter(&mut self, what: CommandKind) -> Result<()> {
        self.agree(&Command::internal(what))
    }

    /// Registers the first host through the log. The others are copies of it.
    fn first_host(&mut self) -> Result<()> {
        let id = beyond::host_id(1)?;
        self.enter(CommandKind::RegisterHost(HostRegistration {
            id: id.clone(),
            name: Name::new("vps-1")?,
            address: Ipv4Addr::new(10, 64, 0, 1).into(),
            zone: "zone-1".to_owned(),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        }))?;
        let boot = Some(BootId("first".to_owned()));
        self.enter(CommandKind::HostLiveness { host: id, liveness: Liveness::Up, boot })
    }

    fn report(&self, id: &HostId) -> Option<Report> {
        let host = self.state.hosts.get(id)?;
        let planned = plan::published(&self.state, id);
        Some(Report {
            copies: Default::default(),
            disk: None,
            boot: host.boot.clone()?,
            generation: planned.as_ref().map(|plan| plan.generation).unwrap_or_default(),
            engine: EngineStatus { answering: true, since: Timestamp(1), version: "27.0".to_owned() },
            facts: HostFacts {
                agent_version: "0.1.0".to_owned(),
                cpu_millis: 16_000,
                memory_bytes: 64 * GIB,
                disk_bytes: 100 * GIB,
                disk_free_percent: 90,
                mesh_key: format!("{id}"),
                ..HostFacts::default()
            },
            members: planned.as_ref().map(fleet::done).unwrap_or_default(),
            answers: Vec::new(),
            conditions: Vec::new(),
            images: None,
            links: None,
        })
    }

    /// Reconciles and reports until the state stops changing.
    fn settle(&mut self) -> Result<()> {
        for _ in 0..ROUNDS_MAX {
            let before = self.state.index;
            self.now += 100;
            for command in reconcile::run(&self.state, Timestamp(self.now)) {
                // A command that an earlier one made stale is rejected, and decided again in the next round.
                drop(self.agree(&command));
            }
            let hosts: Vec<HostId> = self.state.hosts.keys().cloned().collect();
            for id in hosts {
                let counter = self.state.hosts.get(&id).map_or(0, |host| host.plan_counter);
                if self.reported.insert(id.clone(), counter) == Some(counter) {
                    continue;
                }
                let Some(report) = self.report(&id) else { continue };
                for change in from_report(&self.state, &id, &report) {
                    self.agree(&change)?;
                }
            }
            if self.state.index == before {
                return Ok(());
            }
        }
        Err(anyhow!("not finished after {ROUNDS_MAX} rounds"))
    }
}

/// Builds a platform with `members` members per host, and measures it.
///
/// # Errors
/// The platform does not converge.
pub fn paper(hosts: usize, members: usize) -> Result<Paper> {
    let filling = filled(hosts, members)?;
    let (state, now) = (&filling.state, Timestamp(filling.now + 100));
    let run =
        state.members.values().filter(|member| member.observed.as_ref().is_some_and(|o| o.running)).count();
    ensure!(run >= hosts * members, "{run} of {} members run", hosts * members);
    let mut each = Vec::new();
    for (name, reconciler) in reconcile::ALL {
        each.push((*name, timed(|| reconciler.look(state, now))?));
    }
    let all: f64 = each.iter().map(|(_, ms)| ms).sum();
    let (slowest, ms) = each.into_iter().max_by(|a, b| a.1.total_cmp(&b.1)).context("a reconciler")?;
    let one = beyond::host_id(1)?;
    let report = filling.report(&one).context("a report")?;
    Ok(Paper {
        hosts,
        members: run,
        look_ms: timed(|| reconcile::run(state, now))?,
        slowest: (slowest, 100.0 * ms / all),
        again_ms: timed(|| reconcile::run_again(state, now))?,
        report_ms: timed(|| from_report(state, &one, &report))?,
    })
}

/// Writes hosts and members directly into the state. Rendering, starts, plans and reports use the real code.
fn filled(hosts: usize, members: usize) -> Result<Filling> {
    let mut filling = Filling { state: State::default(), now: 1_000_000, reported: BTreeMap::new() };
    filling.enter(CommandKind::Init { id: "f00d".to_owned(), name: Name::new("shop")? })?;
    filling.first_host()?;
    beyond::add_hosts(&mut filling.state, hosts)?;
    let yaml = fleet::spec(hosts, members);
    let parsed = muster_spec::parse(&yaml).map_err(|found| anyhow!("{found:?}"))?;
    filling.settle()?;
    filling.enter(CommandKind::ApplySpec { spec: Arc::new(parsed.spec), yaml: Arc::from(yaml), at: None })?;
    beyond::place_all(&mut filling.state)?;
    filling.settle()?;
    let broken = filling.state.check();
    ensure!(broken.is_empty(), "no platform could be like this one: {broken:?}");
    Ok(filling)
}

/// The median time in milliseconds of a decision, which must return no commands.
fn timed(decide: impl Fn() -> Vec<Command>) -> Result<f64> {
    let once = |_| {
        let began = Instant::now();
        ensure!(decide().is_empty(), "a finished platform is not left alone");
        Ok(began.elapsed().as_secs_f64() * 1_000.0)
    };
    Ok(median((0..LOOKS).map(once).collect::<Result<Vec<f64>>>()?))
}
