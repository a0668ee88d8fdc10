//! Tests of the whole core, on an in-memory platform whose fake agents apply their plans immediately.

mod adopting;
mod app_changes;
mod app_secrets;
mod backup_containers;
mod backup_reports;
mod backups;
mod bootstrap;
mod ca;
mod ca_entries;
mod callers;
mod capabilities;
mod catalog;
mod certificates;
mod changed_hosts;
mod claims;
mod clones;
mod compat;
mod connections;
mod corrections;
mod dependencies;
mod deploy_faults;
mod deploys;
mod disk_growth;
mod disk_space;
mod disk_workers;
mod drain_queue;
mod drill_formats;
mod drill_steps;
mod drills;
mod dry;
mod due;
mod emptied_hosts;
mod encrypted_hosts;
mod engine_versions;
mod entries;
mod entry_points;
mod explaining;
mod exporters;
mod families;
mod fences;
mod growth;
mod guards;
mod health;
mod history;
mod host_access;
mod host_drills;
mod host_entries;
mod identity;
mod impairments;
mod jenkins;
mod job_fit;
mod jobs;
mod kept_data;
mod leaving;
mod lineages;
mod links;
mod liveness;
mod locks;
mod logs;
mod loss;
mod lost_data;
mod lost_during_operations;
mod maintenance;
mod major_upgrades;
mod monitoring;
mod new_services;
mod next_steps;
mod notifications;
mod old_volumes;
mod operation_entries;
mod operations;
mod outages;
mod overlap;
mod per_host;
mod placing;
mod plans;
mod platform_metrics;
mod platform_snapshots;
mod ports;
mod previews;
mod problem_list;
mod procedures;
mod properties;
mod rebuilding;
mod recovering;
mod refusals;
mod rendering;
mod replace;
mod replace_steps;
mod restores;
mod restrictions;
mod resumed;
mod rollbacks;
mod rotation;
mod routes;
mod runs;
mod s3_heals;
mod scale;
mod scheduled_drills;
mod scraping;
mod secret_entries;
mod service_entries;
mod settings_checks;
mod shared_volumes;
mod shut_out;
mod shutdowns;
mod single_etcd;
mod sites;
mod spares;
mod spec_entries;
mod starting;
mod steps;
mod stopped;
mod stops;
mod surge;
mod trace_stores;
mod unblocking;
mod updates;
mod volume_edits;
mod what_if;
mod write_failures;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{BootId, Generation, HostId, LogIndex, MemberId, Name, OperationId, Revision};
use muster_model::observed::{HostFacts, TaskAnswer, TaskOutcome};
use muster_model::plan::{Act, HostPlan, Run, S3Operation, TaskKind};
use muster_model::reason::{MemberFlag, Reason, Signal};
use muster_model::spec::PlatformSpec;
use muster_model::time::{Millis, Timestamp};
use muster_model::view::OperationState;

use crate::apply::apply;
use crate::facts::needed_secrets;
use crate::model::observed::Observed;
use crate::state::command::{Command, CommandKind, HostRegistration, LogMeta, Observation, Rejected, Reply};
use crate::state::format::BASE_FORMAT;
use crate::state::{Liveness, NeedsOperator, Operation, State, Step, downgrade};
use crate::{plan, reconcile};

/// An in-memory platform with fake agents.
pub struct World {
    pub state: State,
    pub now: Timestamp,
    /// The primary of each service.
    pub leaders: BTreeMap<Name, MemberId>,
    /// Members with this in their image never become ready.
    pub bad_image: String,
    /// No host has the bad image, so its containers cannot be created.
    pub lacks_bad_image: bool,
    /// Members with the bad image report nothing, and keep all other members of their service from becoming ready.
    pub needs_all: bool,
    /// Hosts whose agents are silent.
    pub silent: BTreeSet<HostId>,
    /// If set, switchover tasks are refused with this message.
    pub refuse_switch: Option<String>,
    /// The first member to be stopped becomes the primary just before its stop.
    pub usurper: bool,
    /// How often agents have released each member's leader lock.
    pub released: BTreeMap<MemberId, u32>,
    /// All database members report a parameter with a pending restart.
    pub asks_for_restart: bool,
    /// The versions that database members report: with the first revision, and with later ones.
    pub versions: (String, String),
    /// Agents refuse to stop a primary.
    pub guards_lead: bool,
    /// The stop guards of all database members fail.
    pub refusing: bool,
    /// A member whose stop is refused is no longer ready.
    pub hangs: bool,
    /// Every change of a container: member and time.
    pub restarts: Vec<(MemberId, Timestamp)>,
    /// Members whose data directories are empty although they had data.
    pub emptied: BTreeSet<MemberId>,
    /// The log index at which the reconcilers last proposed nothing. Reset it after changing `state` directly.
    pub settled: Option<LogIndex>,
    running: BTreeMap<MemberId, (String, u64)>,
    /// etcd's member list.
    pub locks: locks::Locks,
    /// If present, commands are proposed as for a group with coordinators of 0.1, and are collected here.
    pub downgraded: Option<Vec<Command>>,
    /// What gateways load, and how jobs end.
    pub programs: runs::Programs,
}

muster_model::reasons! {
    "test-reason" fn test_reason(text: &str) => "{text}";
}

/// A pause that is neither a failed step nor a confirmation.
pub fn paused(reason: Reason) -> NeedsOperator {
    NeedsOperator { reason, remedy: "look".to_owned(), signal: None }
}

pub fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

pub fn host_id(number: usize) -> HostId {
    HostId::new(format!("{number:016x}")).unwrap()
}

/// A spec with the services given as JSON.
pub fn spec(services: serde_json::Value) -> Arc<PlatformSpec> {
    Arc::new(crate::kinds::golden::platform_of(services))
}

/// A three-member PostgreSQL service.
pub fn postgres() -> serde_json::Value {
    serde_json::json!({ "pg-main": { "kind": "postgres" } })
}

impl World {
    pub fn new(hosts: usize) -> Self {
        let mut world = Self {
            state: State::default(),
            now: Timestamp(1_000_000),
            leaders: BTreeMap::new(),
            bad_image: "never".to_owned(),
            lacks_bad_image: false,
            needs_all: false,
            silent: BTreeSet::new(),
            settled: None,
            refuse_switch: None,
            usurper: false,
            released: BTreeMap::new(),
            asks_for_restart: false,
            versions: Default::default(),
            guards_lead: false,
            refusing: false,
            hangs: false,
            restarts: Vec::new(),
            emptied: BTreeSet::new(),
            running: BTreeMap::new(),
            locks: locks::Locks::default(),
            downgraded: None,
            programs: runs::Programs::default(),
        };
        world.must(CommandKind::Init { id: "f00d".to_owned(), name: name("demo") });
        for number in 1..=hosts {
            world.join(number);
        }
        world
    }

    pub fn join(&mut self, number: usize) {
        let id = host_id(number);
        self.must(CommandKind::RegisterHost(HostRegistration {
            id: id.clone(),
            name: name(&format!("vps-{number}")),
            address: format!("203.0.113.{number}").parse().unwrap(),
            zone: format!("zone-{number}"),
            labels: BTreeMap::new(),
            key_digest: String::new(),
        }));
        self.up(number, "boot-1");
        let facts = HostFacts {
            cpu_millis: 4_000,
            memory_bytes: 8 << 30,
            mesh_key: format!("key-{number}"),
            ..HostFacts::default()
        };
        self.must(CommandKind::HostFacts {
            host: id,
            boot: BootId("boot-1".to_owned()),
            facts: Arc::new(facts),
            engine: (true, self.now),
            conditions: Vec::new(),
        });
    }

    pub fn up(&mut self, number: usize, boot: &str) {
        self.silent.remove(&host_id(number));
        let boot = Some(BootId(boot.to_owned()));
        self.must(CommandKind::HostLiveness { host: host_id(number), liveness: Liveness::Up, boot });
    }

    pub fn down(&mut self, number: usize) {
        self.silent.insert(host_id(number));
        self.must(CommandKind::HostLiveness { host: host_id(number), liveness: Liveness::Down, boot: None });
    }

    pub fn propose(&mut self, what: CommandKind) -> Result<Reply, Rejected> {
        self.command(&Command::internal(what))
    }

    pub fn command(&mut self, command: &Command) -> Result<Reply, Rejected> {
        let meta = LogMeta { index: self.state.index.next(), at: self.now };
        let command = match &mut self.downgraded {
            Some(log) => {
                let command = downgrade::for_format(command, BASE_FORMAT);
                log.push(command.clone().into_owned());
                command
            }
            None => std::borrow::Cow::Borrowed(command),
        };
        let result = apply(&mut self.state, &command, meta);
        assert_eq!(self.state.check(), Vec::new(), "after {command:?}");
        result
    }

    pub fn must(&mut self, what: CommandKind) -> Reply {
        self.propose(what).unwrap()
    }

    pub fn apply_spec(&mut self, spec: &Arc<PlatformSpec>) -> Reply {
        self.must(CommandKind::ApplySpec { spec: Arc::clone(spec), yaml: "".into(), at: None })
    }

    /// One round of the leader: secrets, reconcilers. Returns how many entries took effect.
    pub fn lead(&mut self) -> usize {
        let mut done = 0;
        for name in needed_secrets(&self.state) {
            let sealed = format!("value of {name}");
            self.must(CommandKind::PutSecret { sealed, name, replaces: 0, certificate: None });
            done += 1;
        }
        let found = reconcile::run(&self.state, self.now);
        if self.settled == Some(self.state.index) {
            assert_eq!(found, reconcile::run_again(&self.state, self.now), "State alone is looked at once");
        }
        self.settled = found.is_empty().then_some(self.state.index);
        for command in found {
            done += usize::from(self.command(&command).is_ok());
        }
        done
    }

    /// One round of all agents.
    pub fn agents(&mut self) {
        self.locks.fill(&self.state);
        let hosts: Vec<HostId> = self.state.hosts.keys().cloned().collect();
        for host in hosts.into_iter().filter(|host| !self.silent.contains(host)).collect::<Vec<_>>() {
            if let Some(plan) = plan::published(&self.state, &host) {
                self.agent(&host, &plan);
            }
        }
    }

    fn agent(&mut self, host: &HostId, plan: &HostPlan) {
        self.refuse(host, plan);
        let mut members = Vec::new();
        for member in &plan.members {
            let seen = match member.run {
                Run::Running => Some(self.see(member)).map(|seen| self.programs.see(member, seen)),
                Run::Stopped if self.refuses_stop(member) => {
                    self.running.get(&member.member).cloned().map(|ran| self.refuses(member, ran))
                }
                Run::Stopped => Some(Observed { stopped: true, ..Observed::default() }),
            };
            let same = match (&self.state.members[&member.member].observed, &seen) {
                (Some(stored), Some(seen)) => stored.is_same(seen),
                (stored, seen) => stored == seen,
            };
            if !same {
                members.push((member.member, seen));
            }
        }
        let listed: BTreeSet<MemberId> = plan.members.iter().map(|m| m.member).collect();
        let gone: Vec<MemberId> =
            self.state.members_on(host).map(|(id, _)| id).filter(|id| !listed.contains(id)).collect();
        let answers = plan.tasks.iter().map(|task| TaskAnswer {
            id: task.id,
            at: self.now,
            outcome: TaskOutcome::Done { answer: "{}".to_owned() },
        });
        let mut answers: Vec<TaskAnswer> = answers.collect();
        for (task, answer) in plan.tasks.iter().zip(&mut answers) {
            answer.outcome = match locks::call(&task.what) {
                Some((verb, body)) => self.locks.call(verb, &body),
                None => self.do_task(&task.what),
            };
        }
        if members.is_empty() && gone.is_empty() && answers.is_empty() {
            return;
        }
        let boot = self.state.hosts[host].boot.clone().unwrap();
        self.must(CommandKind::Observe(Observation {
            host: host.clone(),
            boot,
            generation: plan.generation,
            members,
            gone,
            answers,
        }));
    }

    /// Reports that the host's firewall blocks the fenced addresses in its plan.
    fn refuse(&mut self, host: &HostId, plan: &HostPlan) {
        let row = &self.state.hosts[host];
        if row.facts.shut_out == plan.network.shut_out {
            return;
        }
        let facts = HostFacts { shut_out: plan.network.shut_out.clone(), ..(*row.facts).clone() };
        self.must(CommandKind::HostFacts {
            host: host.clone(),
            boot: row.boot.clone().unwrap(),
            facts: Arc::new(facts),
            engine: row.engine,
            conditions: row.conditions.clone(),
        });
    }

    fn do_task(&mut self, what: &TaskKind) -> TaskOutcome {
        let switching = self.state.operations.values().find_map(|op| match (&op.step, op.outcome) {
            (Step::Switching { from, to }, None) => Some((op.service.clone(), *from, *to)),
            _ => None,
        });
        match (what, switching) {
            (TaskKind::Action { name }, _) if name == "verify" => {
                let answer = r#"{"rto_ms":900,"lost":0,"unacknowledged_present":1}"#.to_owned();
                TaskOutcome::Done { answer }
            }
            (TaskKind::Action { name }, None) if name == "converge" || name == "reload" => {
                TaskOutcome::Done { answer: String::new() }
            }
            (TaskKind::OneShot { image: Some(image), command, .. }, _) => {
                match image.contains(&self.bad_image) {
                    true => TaskOutcome::Failed { why: "image missing".to_owned() },
                    false if command.concat().contains("value_rejected") => {
                        TaskOutcome::Done { answer: "rejected\nFATAL: no such value".to_owned() }
                    }
                    false => TaskOutcome::Done { answer: "accepted".to_owned() },
                }
            }
            (TaskKind::Exec { argv }, None) if argv.concat().contains("pg_terminate_backend") => {
                TaskOutcome::Done { answer: if self.refusing { "[42]" } else { "[]" }.to_owned() }
            }
            (TaskKind::FreeSpace, _) if self.refusing => {
                TaskOutcome::Refused { why: "another member leads: does not hold".to_owned() }
            }
            (
                TaskKind::Kill { .. }
                | TaskKind::KillHost { .. }
                | TaskKind::HostFault { .. }
                | TaskKind::FreeSpace,
                _,
            ) => TaskOutcome::Done { answer: String::new() },
            (TaskKind::Act { act: Act::S3(ask) }, _) => {
                let answer = match ask.what {
                    S3Operation::Heal { token: None, .. } => r#"{"token":"t"}"#,
                    _ => r#"{"state":"finished","healed":0,"failed":0,"first":""}"#,
                };
                TaskOutcome::Done { answer: answer.to_owned() }
            }
            (_, Some((service, from, to))) => {
                if let Some(why) = self.refuse_switch.clone() {
                    return TaskOutcome::Refused { why };
                }
                let members = self.state.members_of(&service);
                let slot = to.or_else(|| members.keys().copied().find(|slot| Some(*slot) != from)).unwrap();
                self.leaders.insert(service, members[&slot].0);
                TaskOutcome::Done { answer: String::new() }
            }
            (other, None) => panic!("unexpected task {other:?}"),
        }
    }

    fn see(&mut self, member: &muster_model::plan::MemberPlan) -> Observed {
        if self.emptied.contains(&member.member) {
            let (detail, flags) = ("an empty directory".to_owned(), Some([MemberFlag::VolumeLost].into()));
            return Observed { detail, flags, ..Observed::default() };
        }
        if self.state.disk_stop(member.member).is_some() {
            let (container_hash, restarts_done) = (member.rendered.container_hash(), member.restarts);
            return Observed { container_hash, restarts_done, ..Observed::default() };
        }
        let is_bad = |image: &str| image.contains(&self.bad_image);
        if self.lacks_bad_image && is_bad(&member.rendered.image) {
            return Observed { detail: "image missing".to_owned(), ..Observed::default() };
        }
        let silent = self.needs_all && is_bad(&member.rendered.image);
        let fails = |row: &crate::state::Member| {
            row.started && row.rendering.as_ref().is_some_and(|it| is_bad(&it.rendered.image))
        };
        let mut members = self.state.members_of(&member.slot.service).into_values();
        let waits = self.needs_all && members.any(|(_, row)| fails(row));
        let hash = member.rendered.container_hash();
        let now = (hash.clone(), member.restarts);
        let changes = self.running.get(&member.member).filter(|ran| **ran != now).cloned();
        if let Some(ran) = changes.filter(|_| member.slot.service.as_str() == "pg-main") {
            if std::mem::take(&mut self.usurper) {
                self.leaders.insert(member.slot.service.clone(), member.member);
            }
            if self.guards_lead && self.leaders.get(&member.slot.service) == Some(&member.member) {
                return self.refuses(member, ran);
            }
            if self.refuses_stop(member) {
                return self.refuses(member, ran);
            }
        }
        if self.running.insert(member.member, now.clone()) != Some(now) {
            self.restarts.push((member.member, self.now));
        }
        let service = member.slot.service.clone();
        let postgres = ["pg-main", "auth-db"].contains(&service.as_str());
        let galera = service.as_str() == "shop";
        let told = postgres || galera || service.as_str() == "files";
        let leader = *self.leaders.entry(service).or_insert(member.member);
        let good = !member.rendered.image.contains(&self.bad_image);
        let role = if leader == member.member { "leader" } else { "sync_standby" };
        let learner = member.slot.service.as_str().ends_with("-etcd") && self.locks.learns(member);
        let good = good && !learner && !waits;
        let (named, role) = if learner { (true, "learner") } else { (postgres || galera, role) };
        let mut facts = BTreeMap::new();
        if postgres && self.asks_for_restart {
            facts.insert("asks-for-restart".to_owned(), "yes".to_owned());
        }
        let (old, new) = &self.versions;
        let version = if member.revision == revision(1) { old } else { new };
        if postgres && !version.is_empty() {
            facts.insert("version".to_owned(), version.clone());
        }
        Observed {
            facts,
            revision: member.revision,
            container_hash: hash,
            running: true,
            role: (named && !silent).then(|| role.to_owned()),
            ready: good,
            caught_up: good,
            writes: Some(good),
            system_id: told.then(|| "7301".to_owned()),
            restarts_done: member.restarts,
            releases: self.released.get(&member.member).copied().unwrap_or_default(),
            started_at: Some(Timestamp(1)),
            ..Observed::default()
        }
    }

    fn refuses_stop(&self, member: &muster_model::plan::MemberPlan) -> bool {
        self.refusing && member.slot.service.as_str() == "pg-main" && member.asked().is_some()
    }

    /// The status of a member whose agent refuses to stop its old container.
    fn refuses(&self, member: &muster_model::plan::MemberPlan, ran: (String, u64)) -> Observed {
        let before = self.state.members[&member.member].observed.clone().unwrap();
        Observed {
            container_hash: ran.0,
            restarts_done: ran.1,
            role: if self.guards_lead { Some("leader".to_owned()) } else { before.role.clone() },
            refused: "another member leads".to_owned(),
            ready: before.ready && !self.hangs,
            ..before
        }
    }

    /// Runs the leader and the agents until `until` holds. Each round advances the clock by 500 ms.
    pub fn run_until(&mut self, what: &str, until: impl Fn(&State) -> bool) {
        for _ in 0..2_000 {
            if until(&self.state) {
                return;
            }
            self.round();
        }
        let ops: Vec<&Operation> = self.state.operations.values().collect();
        panic!("never: {what}; operations {ops:#?}");
    }

    pub fn round(&mut self) {
        self.lead();
        self.agents();
        self.now = self.now.after(Millis(500));
    }

    pub fn run_for(&mut self, span: Millis) {
        let end = self.now.after(span);
        while self.now < end {
            self.round();
            self.now = self.now.after(Millis(span.0 / 100));
        }
    }

    /// Three hosts with a converged PostgreSQL service.
    pub fn with_postgres() -> Self {
        let mut world = Self::new(3);
        world.apply_spec(&spec(postgres()));
        world.run_until("all ready", |state| state.members.len() == 8 && all_ready(state));
        world.run_for(Millis::seconds(5));
        world
    }

    /// A healthy Redis Cluster of three shards, with its primaries in these slots.
    pub fn with_redis(replicas: usize, masters: [u32; 3]) -> Self {
        let mut world = Self::new(3);
        let redis = serde_json::json!({ "kind": "redis", "shards": 3, "replicas": replicas });
        world.apply_spec(&spec(serde_json::json!({ "cache": redis })));
        for _ in 0..8 {
            world.lead();
        }
        let members = world.state.members_of(&name("cache")).into_iter();
        let members: Vec<(u32, MemberId)> = members.map(|(slot, (id, _))| (slot, id)).collect();
        assert_eq!(members.len(), 3 * (1 + replicas));
        for (slot, id) in members {
            let (role, count) = if masters.contains(&slot) { ("master", "5461") } else { ("replica", "0") };
            let at = format!("10.0.0.{slot}");
            let facts = [("at", at), ("slot_count", count.to_owned()), ("knows", String::new())];
            let row = world.state.members.get_mut(id).unwrap();
            row.observed = Some(Observed {
                container_hash: row.rendering.as_ref().unwrap().container_hash.clone(),
                running: true,
                ready: true,
                caught_up: true,
                role: Some(role.to_owned()),
                system_id: Some(slot.to_string()),
                facts: facts.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
                ..Observed::default()
            });
        }
        world
    }

    pub fn operation(&self, id: u64) -> &Operation {
        &self.state.operations[&OperationId(id)]
    }

    pub fn await_end(&mut self, id: u64) -> OperationState {
        self.run_until("the operation ends", |state| state.operations[&OperationId(id)].outcome.is_some());
        self.operation(id).state()
    }
}

pub fn all_ready(state: &State) -> bool {
    state.members.values().all(|m| m.pending.is_none() && m.seen().is_some_and(|seen| seen.ready))
}

pub const fn generation(counter: u64) -> Generation {
    Generation { incarnation: 1, counter }
}

pub const fn revision(number: u64) -> Revision {
    Revision(number)
}
