//! Models of the engines inside the containers. They are the ground truth: the core sees them only through probes and tasks,
//! whose results the network may delay, lose or reorder.

pub mod etcd;
mod guards;
mod mariadb;
mod nats;
mod postgres;
mod redis;
mod replicated;
mod s3;
pub mod settings;

use muster_model::ids::{MemberId, Name, TaskId};
use muster_model::observed::{Answer, ProbeResult, TaskOutcome};
use muster_model::plan::{Act, Ask, MemberPlan, S3Ask, S3Operation, Task, TaskKind};

use self::etcd::is_etcd;
pub use self::guards::Replies;
use self::mariadb::Galera;
use self::nats::Nats;
use self::postgres::Database;
pub use self::postgres::{Delays, Point};
use self::redis::Redis;
use self::replicated::Replicated;
use self::s3::Minio;
use crate::host::{Container, FakeHost};
use crate::plant::Plant;
use crate::rng::Rng;

/// The PostgreSQL service. A container's service name selects its model.
pub const POSTGRES: &str = "pg-main";
/// Patroni's etcd.
pub const ETCD: &str = "pg-main-etcd";
/// Galera, or a single server.
pub const MARIADB: &str = "maria";
/// The arbitrator of a two-member Galera cluster.
pub const ARBITRATOR: &str = "maria-arbitrator";
/// A Redis cluster, or a single server.
pub const REDIS: &str = "cache";
/// Redis with `mode: replicated`.
pub const REPLICATED: &str = "session";
/// NATS with JetStream.
pub const NATS: &str = "bus";
/// MinIO.
pub const S3: &str = "store";
/// Traefik.
pub const GATEWAY: &str = "edge";

/// The hosts, time and random generator of one tick.
pub struct Moment<'a> {
    pub hosts: &'a mut [FakeHost],
    /// Simulated milliseconds.
    pub now: u64,
    pub rng: &'a mut Rng,
}

impl Moment<'_> {
    fn reach(&self, one: usize, other: usize) -> bool {
        reach(&self.hosts[one], &self.hosts[other], self.now)
    }

    fn links(&self, one: usize, other: usize, service: &str) -> bool {
        links(&self.hosts[one], &self.hosts[other], service, self.now)
    }
}

/// The body of an engine's response, or its error.
pub type EngineResponse = Result<String, String>;

fn yes(text: impl Into<String>) -> EngineResponse {
    Ok(text.into())
}

fn no(text: impl Into<String>) -> EngineResponse {
    Err(text.into())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EngineKind {
    Postgres,
    Mariadb,
    Redis,
    Replicated,
    Nats,
    S3,
    Plain,
}

fn engine_of(service: &Name) -> EngineKind {
    match service.as_str() {
        POSTGRES => EngineKind::Postgres,
        MARIADB | ARBITRATOR => EngineKind::Mariadb,
        REDIS => EngineKind::Redis,
        REPLICATED => EngineKind::Replicated,
        NATS => EngineKind::Nats,
        S3 => EngineKind::S3,
        name if name.ends_with("-etcd") => EngineKind::Postgres,
        _ => EngineKind::Plain,
    }
}

/// Whether the container runs and has finished starting. With a bad image it never does.
#[must_use]
pub fn serves(container: &Container, now: u64) -> bool {
    container.seen.running()
        && container.serves_at <= now
        && !container.created_from.rendered.image.contains("bad")
}

/// Whether members on these hosts reach each other.
#[must_use]
pub fn reach(a: &FakeHost, b: &FakeHost, now: u64) -> bool {
    let is_open = |from: &FakeHost, to: &FakeHost| {
        from.awake(now) && (from.mesh_at <= now || from.mesh_peer == Some(to.number))
    };
    a.number == b.number || (is_open(a, b) && is_open(b, a))
}

/// Members of this service on these hosts reach each other, and no fence is between them.
#[must_use]
pub fn links(a: &FakeHost, b: &FakeHost, service: &str, now: u64) -> bool {
    let passes = |from: &FakeHost, to| !from.refuses(to, service) && !from.cuts_off(service, now);
    a.number == b.number || (reach(a, b, now) && passes(a, b) && passes(b, a))
}

/// The serving members of a service, each with its host's index.
fn runs(hosts: &[FakeHost], service: &str, now: u64) -> Vec<(MemberId, usize)> {
    let mut found = Vec::new();
    for (at, host) in hosts.iter().enumerate().filter(|(_, host)| host.on(now)) {
        let here =
            host.containers.iter().filter(|(_, c)| c.seen.slot.service.as_str() == service && serves(c, now));
        found.extend(here.map(|(id, _)| (*id, at)));
    }
    found
}

/// A file as the running member sees it. The agent updates files in place unless they need a new container.
pub(crate) fn file<'a>(host: &'a FakeHost, member: MemberId, path: &str) -> &'a str {
    let in_plan = |plan: &'a MemberPlan| plan.rendered.files.iter().find(|file| file.path == path);
    let planned = host.agent.member(member).and_then(in_plan);
    let created_from = || host.containers.get(&member).and_then(|c| in_plan(&c.created_from));
    planned.or_else(created_from).map_or("", |file| file.content.as_str())
}

/// All engines of the platform.
#[derive(Debug, Default)]
pub struct Engines {
    postgres: Database,
    mariadb: Galera,
    redis: Redis,
    replicated: Replicated,
    nats: Nats,
    s3: Minio,
    /// What the servers were started with.
    pub settings: settings::Settings,
    /// What backup containers answer to their probes.
    pub reports: std::collections::BTreeMap<MemberId, String>,
}

impl Engines {
    #[must_use]
    pub fn new(plant: Option<Plant>) -> Self {
        Self {
            postgres: Database::new(plant),
            mariadb: Galera::new(plant),
            redis: Redis::new(plant),
            replicated: Replicated::new(plant),
            nats: Nats::new(plant),
            s3: Minio::new(plant),
            settings: settings::Settings::default(),
            reports: Default::default(),
        }
    }

    /// Advances all models by one tick.
    ///
    /// # Errors
    /// An invariant was broken.
    pub fn tick(&mut self, moment: &mut Moment<'_>) -> Result<(), String> {
        self.settings.tick(moment.hosts, self.postgres.primary(), moment.now)?;
        self.postgres.tick(moment.hosts, moment.now)?;
        self.mariadb.tick(moment)?;
        self.redis.tick(moment)?;
        self.replicated.tick(moment)?;
        self.nats.tick(moment)?;
        self.s3.tick(moment)
    }

    /// Shuts a container's server down cleanly.
    pub fn stop(&mut self, container: &Container, now: u64) {
        let member = container.seen.member;
        match engine_of(&container.seen.slot.service) {
            EngineKind::Postgres => self.postgres.stop(member),
            EngineKind::Mariadb => self.mariadb.stop(member),
            EngineKind::Redis => self.redis.stop(member),
            EngineKind::Replicated => self.replicated.stop(member, now),
            EngineKind::Nats => self.nats.stop(member),
            EngineKind::S3 => self.s3.stop(member),
            EngineKind::Plain => {}
        }
    }

    /// Releases the leader key of a stopped PostgreSQL member, and returns whether it did.
    pub fn release(&mut self, member: MemberId, anyway: bool) -> bool {
        self.postgres.release(member, anyway)
    }

    /// Whether a container is really ready, regardless of what the core has observed.
    #[must_use]
    pub fn ready(&self, hosts: &[FakeHost], host: &FakeHost, member: MemberId, now: u64) -> bool {
        let Some(container) = host.containers.get(&member).filter(|c| serves(c, now)) else { return false };
        match engine_of(&container.seen.slot.service) {
            EngineKind::Postgres => self.postgres.ready(hosts, host, member, now),
            EngineKind::Mariadb => self.mariadb.ready(member),
            EngineKind::Redis => self.redis.ready(member),
            EngineKind::Replicated => self.replicated.ready(member, now),
            EngineKind::Nats => self.nats.ready(member, now),
            EngineKind::S3 => self.s3.ready(hosts, member, now),
            EngineKind::Plain => true,
        }
    }

    /// Whether a container has come up far enough for an update to take the next member. A Redis primary that lacks only
    /// replicas has: the update of its replica may be what it needs.
    #[must_use]
    pub fn has_come_up(&self, hosts: &[FakeHost], host: &FakeHost, member: MemberId, now: u64) -> bool {
        let runs = || host.containers.get(&member).is_some_and(|container| serves(container, now));
        self.ready(hosts, host, member, now) || self.replicated.awaits_replicas(member, now) && runs()
    }

    /// Runs a container's probes.
    #[must_use]
    pub fn probes(&self, hosts: &[FakeHost], at: usize, member: MemberId, now: u64) -> Vec<ProbeResult> {
        let host = &hosts[at];
        let Some(container) = host.containers.get(&member).filter(|c| serves(c, now)) else {
            return self.settings.probes(member, host.stamp(now), Vec::new());
        };
        if engine_of(&container.seen.slot.service) == EngineKind::Postgres {
            return self.settings.probes(
                member,
                host.stamp(now),
                self.postgres.probes(hosts, host, member, now),
            );
        }
        let planned = host.agent.member(member).unwrap_or(&container.created_from);
        let probes = planned.rendered.probes.iter().map(|probe| ProbeResult {
            name: probe.name.clone(),
            at: host.stamp(now),
            took_ms: 1,
            answer: answer(self.ask(hosts, at, member, &probe.probe.ask, now)),
        });
        probes.collect()
    }

    /// The database's system identifier, if the member's plan has a probe for it.
    #[must_use]
    pub fn system_id(&self, hosts: &[FakeHost], at: usize, member: MemberId, now: u64) -> Option<String> {
        let container = hosts[at].containers.get(&member).filter(|c| serves(c, now))?;
        let probe = container.created_from.rendered.system_id.as_ref()?;
        self.ask(hosts, at, member, &probe.ask, now).ok().filter(|id| !id.is_empty())
    }

    fn ask(&self, hosts: &[FakeHost], at: usize, member: MemberId, ask: &Ask, now: u64) -> EngineResponse {
        match ask {
            Ask::HttpEach { ask, at: others } => return self.ask_each(hosts, at, ask, others, now),
            Ask::EtcdRange { .. } => return self.postgres.range(hosts, &hosts[at], now),
            _ => {}
        }
        let container = hosts[at].containers.get(&member).filter(|c| serves(c, now));
        match container.map(|c| engine_of(&c.seen.slot.service)) {
            None => no("no answer"),
            Some(EngineKind::Postgres)
                if container.is_some_and(is_etcd) && matches!(ask, Ask::Exec { .. }) =>
            {
                self.postgres.etcd_cluster.status(hosts, at, now)
            }
            Some(EngineKind::Postgres) if self.postgres.ready(hosts, &hosts[at], member, now) => yes(""),
            Some(EngineKind::Postgres) => no("503"),
            Some(EngineKind::Mariadb) => self.mariadb.ask(member, ask, now),
            Some(EngineKind::Nats) => self.nats.ask(hosts, member, ask, now),
            Some(EngineKind::S3) => self.s3.ask(hosts, member, ask, now),
            Some(EngineKind::Redis) => match ask {
                Ask::Resp(ask) => self.redis.ask(hosts, at, member, ask, now),
                _ => no("no answer"),
            },
            Some(EngineKind::Replicated) => match ask {
                Ask::Resp(ask) => self.replicated.ask(hosts, at, member, ask, now),
                _ => no("no answer"),
            },
            // A gateway loads its files at once, and reports which ones.
            Some(EngineKind::Plain) if container.is_some_and(|c| c.seen.slot.service.as_str() == GATEWAY) => {
                yes(file(&hosts[at], member, "/muster/configuration-id"))
            }
            Some(EngineKind::Plain) => yes(self.reports.get(&member).map_or("{}", String::as_str)),
        }
    }

    /// Starts a task. Without an outcome, it ends later in [`Self::continue_tasks`].
    pub fn start_task(&mut self, moment: &mut Moment<'_>, at: usize, task: &Task) -> Option<TaskOutcome> {
        let TaskKind::EtcdRelease(request) = &task.what else { return Some(self.task(moment, at, task)) };
        self.postgres.start_release((at, moment.hosts[at].boots), task, request, moment.now);
        None
    }

    /// Continues the tasks of one host, and returns those that have ended.
    pub fn continue_tasks(&mut self, hosts: &[FakeHost], at: usize, now: u64) -> Vec<(TaskId, TaskOutcome)> {
        self.postgres.continue_releases(hosts, at, now)
    }

    /// Checks a task's guard, and runs the task.
    fn task(&mut self, moment: &mut Moment<'_>, at: usize, task: &Task) -> TaskOutcome {
        let now = moment.now;
        if let Some(why) =
            task.guard.as_ref().and_then(|guard| self.refused(moment.hosts, at, task.member, guard, now))
        {
            return TaskOutcome::Refused { why };
        }
        let container = moment.hosts[at].containers.get(&task.member);
        let service = container.map(|c| &c.seen.slot.service);
        let planned = || moment.hosts[at].agent.member(task.member).map(|plan| &plan.slot.service);
        let Some(engine) = service.or_else(planned).map(engine_of) else {
            return TaskOutcome::Failed { why: "no such member".to_owned() };
        };
        let running = container.is_some_and(|c| c.seen.running());
        let serving = container.is_some_and(|c| serves(c, now));
        let is_bad = moment.hosts[at]
            .agent
            .member(task.member)
            .is_some_and(|plan| plan.rendered.image.contains("bad"));
        let response = match (engine, &task.what) {
            (EngineKind::Postgres, TaskKind::Act { act: Act::Http(ask) }) => {
                return self.postgres.task(moment.hosts, at, task.member, ask, now);
            }
            (EngineKind::Postgres, TaskKind::Act { act: Act::EtcdRevoke { lease, .. } }) => {
                self.postgres.revoke(moment.hosts, &moment.hosts[at], lease, now)
            }
            (EngineKind::Postgres, TaskKind::Exec { argv }) => {
                self.postgres.exec(moment.hosts, at, task.member, argv, now)
            }
            (EngineKind::S3, TaskKind::OneShot { image: Some(image), apart: true, .. }) => {
                match image.contains("bad") {
                    true => no("the throw-away server takes no object"),
                    false => yes("passed"),
                }
            }
            (_, TaskKind::OneShot { command, apart: true, .. }) => settings::check(command),
            (EngineKind::Redis | EngineKind::Replicated, TaskKind::Action { .. }) if serving => yes(""),
            (_, TaskKind::OneShot { .. }) if running => {
                return TaskOutcome::Refused { why: "the member runs".to_owned() };
            }
            (EngineKind::Postgres, TaskKind::OneShot { command, .. })
                if command.get(1).is_some_and(|verb| verb == "begin-anew") =>
            {
                self.postgres.force_new_cluster(moment.hosts, at, task.member)
            }
            (EngineKind::Mariadb, TaskKind::OneShot { command, .. })
                if is_bad && command.iter().any(|word| word == "convert") =>
            {
                no("the server did not start")
            }
            (EngineKind::Mariadb, TaskKind::OneShot { command, .. }) => {
                self.mariadb.one_shot(task.member, command, now)
            }
            (EngineKind::Mariadb, TaskKind::Exec { argv }) if serving => self.mariadb.exec(task.member, argv),
            (EngineKind::Redis, TaskKind::Act { act: Act::Resp(ask) }) if serving => {
                self.redis.act(moment, at, task.member, ask)
            }
            (EngineKind::Replicated, TaskKind::Act { act: Act::Resp(ask) }) if serving => {
                self.replicated.act(moment, at, task.member, ask)
            }
            (EngineKind::Redis, TaskKind::Exec { argv }) if serving => {
                self.redis.tool(moment, task.member, argv)
            }
            (
                EngineKind::S3,
                TaskKind::Act { act: Act::S3(S3Ask { what: S3Operation::Heal { token: Some(_), .. }, .. }) },
            ) if serving => self.s3.heal_all(moment.hosts, task.member, now),
            (EngineKind::S3, TaskKind::Act { act: Act::S3(ask) }) if serving => {
                self.s3.ask(moment.hosts, task.member, &Ask::S3(ask.clone()), now)
            }
            (EngineKind::Postgres, TaskKind::Action { name }) if serving && name == "converge" => yes(""),
            (_, TaskKind::FreeSpace) => yes("1"),
            _ => no("not simulated, or it does not run"),
        };
        match response {
            Ok(answer) => TaskOutcome::Done { answer },
            Err(why) => TaskOutcome::Failed { why },
        }
    }

    /// Whether other members have this member's data, so that it can be destroyed without loss.
    #[must_use]
    pub fn is_redundant(&self, service: &Name, member: MemberId) -> bool {
        match engine_of(service) {
            EngineKind::Postgres => self.postgres.is_redundant(member),
            EngineKind::Mariadb => self.mariadb.is_redundant(member),
            EngineKind::Redis => self.redis.is_redundant(member),
            EngineKind::Replicated => self.replicated.is_redundant(member),
            // Replacing a NATS server is not modelled.
            EngineKind::Nats => false,
            EngineKind::S3 => self.s3.is_redundant(member),
            EngineKind::Plain => self.postgres.is_redundant(member),
        }
    }

    /// Whether the member is a Redis cluster replica whose master has lost its data.
    #[must_use]
    pub fn is_last_copy(&self, service: &Name, member: MemberId) -> bool {
        engine_of(service) == EngineKind::Redis && self.redis.is_last_copy(member)
    }

    /// Destroys a stopped member's data but keeps its identity. Returns false if its model does not support that.
    pub fn empty(&mut self, service: &Name, member: MemberId) -> bool {
        match engine_of(service) {
            EngineKind::Redis => self.redis.empty(member),
            EngineKind::Replicated => return self.replicated.empty(member),
            _ => return false,
        }
        true
    }

    /// The hosts that take part in an unfinished hash slot migration.
    #[must_use]
    pub fn migrating_hosts(&self) -> Vec<usize> {
        self.redis.moving()
    }

    /// Records an operator's confirmation that a host is off, or that its Redis data may be lost.
    pub fn confirm_off(&mut self, host: usize, now: u64) {
        self.replicated.confirm_off(host, now);
    }

    /// Records an operator's confirmation that PostgreSQL may lose the rows that only removed hosts have.
    pub fn accept_postgres_loss(&mut self, hosts: &[FakeHost]) {
        self.postgres.accept_loss(hosts);
    }

    /// PostgreSQL's primary and a synchronous standby, without which it cannot fail over.
    #[must_use]
    pub fn protected(&self) -> Vec<MemberId> {
        self.postgres.protected()
    }

    /// The holder of PostgreSQL's leader key, and the standbys that `/sync` names.
    #[must_use]
    pub fn postgres_roles(&self) -> (Option<MemberId>, Vec<MemberId>) {
        self.postgres.roles()
    }

    /// The faults injected into a running Patroni.
    pub fn delays(&mut self, member: MemberId) -> Option<&mut Delays> {
        self.postgres.delays(member)
    }

    /// Whether a fence has released this member's leader key since that time.
    #[must_use]
    pub fn was_released(&self, member: MemberId, since: u64) -> bool {
        self.postgres.released.is_some_and(|(released, at)| released == member && at >= since)
    }

    /// Makes the etcd member on this host the leader. The next election takes `election` milliseconds.
    pub fn lead_etcd_from(&mut self, host: &FakeHost, election: u64) {
        self.postgres.etcd_cluster.lead_from(host, election);
    }

    /// Whether this member on the host is a voter of etcd.
    #[must_use]
    pub fn is_etcd_voter(&self, host: &FakeHost, member: MemberId) -> bool {
        host.containers.get(&member).is_some_and(|container| self.postgres.etcd_cluster.votes(container))
    }

    /// Nothing fills etcd's files in this run.
    pub const fn skip_etcd_spills(&mut self) {
        self.postgres.etcd_cluster.skip_spills();
    }

    /// Flushes what synced MariaDB members have received, so that a following host loss may not lose it.
    pub fn flush_received(&mut self) {
        self.mariadb.flush_received();
    }

    /// Records an operator's confirmation that MariaDB may lose the rows that only lost volumes had.
    pub fn accept_mariadb_loss(&mut self) {
        self.mariadb.accept_mariadb_loss();
    }

    /// Why some engine has not converged, if one has not.
    #[must_use]
    pub fn missing(&self, hosts: &[FakeHost]) -> Option<String> {
        let postgres = || (!self.postgres.has_standby()).then(|| "no synchronous standby streams".to_owned());
        postgres()
            .or_else(|| self.mariadb.missing())
            .or_else(|| self.redis.missing())
            .or_else(|| self.replicated.missing())
            .or_else(|| self.nats.missing(hosts))
            .or_else(|| self.s3.missing())
    }
}

/// Converts a response to a probe's answer. An error starts with its HTTP status, if the server responded.
fn answer(response: EngineResponse) -> Answer {
    let code = response
        .as_ref()
        .map_or_else(|why| why.split(' ').next().and_then(|code| code.parse().ok()), |_| Some(200));
    Answer { ok: response.is_ok(), code, body: response.unwrap_or_else(|why| why) }
}
