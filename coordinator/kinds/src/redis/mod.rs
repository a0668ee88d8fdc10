//! The `redis` kind, for Redis and Valkey. Implements the traits by delegating to the modules below.

mod check;
mod cluster;
mod conditions;
mod config;
mod connection;
mod decide;
mod defaults_1;
mod fencing;
mod forced_election;
#[cfg(test)]
mod forced_election_tests;
pub(super) mod front;
mod grow;
mod guard;
mod lease;
mod live;
mod master;
mod metrics;
mod migration_repair;
#[cfg(test)]
mod modes_tests;
mod monitor;
mod need;
mod observe;
mod occupied;
mod reason;
mod release;
pub(super) mod render;
mod repair;
#[cfg(test)]
mod replaced_tests;
mod replicas;
mod replicated;
#[cfg(test)]
mod replicated_tests;
#[cfg(test)]
mod reshard_tests;
mod restriction;
mod rotate;
pub(super) mod settings;
#[cfg(test)]
mod spread_tests;
#[cfg(test)]
mod status_tests;
mod succession;
mod takeover;
mod term;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Class, Guard, Rendered, Task, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::{Value, json};

use self::settings::{Mode, Settings};
use crate::kind::check::SettingsCheck;
use crate::kind::connection::{Connection, Entrance, ServiceAddress};
use crate::kind::engine_version::Versions;
use crate::kind::front::Front;
use crate::kind::metrics::{Source, WHAT};
use crate::kind::monitor::{Monitor, blocked_update};
use crate::kind::overlap::Overlap;
use crate::kind::publish::{self, Publish};
use crate::kind::restriction::Restriction;
use crate::kind::rotate::Rotation;
use crate::kind::settings_schema::describe;
use crate::kind::versions::ReleaseLine;
use crate::kind::{
    Child, Configurable, Correction, DiskError, Drillable, Endpoint, Failover, Fencing, Kind, Layout,
    Lifecycle, Peer, Policy, Problem, ProcedureStep, Procedures, Provider, RenderContext, SecretNeed,
    SecretRotation, ServiceFacts, Survivability, UpdateStep, WriterEngine, growth, parts,
};
use crate::kind::{tls, watchdog};

/// The plaintext client port.
pub const PORT: u16 = 6379;
/// The TLS client port.
pub const TLS_PORT: u16 = 6381;
/// The cluster bus port.
const BUS_PORT: u16 = 16_379;
/// The smallest `maxmemory`, which covers the server's own overhead.
const MAXMEMORY_MIN: u64 = 4 * parts::MIB;
/// A replica may be newer than its primary, but an older one could not read the replicated data.
const LINE: ReleaseLine =
    ReleaseLine { engine: "Redis/Valkey", fixed: 1, back: false, instead: MIGRATE_INSTEAD };
/// The hint for a setting that cannot be changed in place.
const MIGRATE_INSTEAD: &str = "restore the previous value, or create a new service and copy the keys to it";

/// The kind `redis`.
pub struct Redis;

impl Kind for Redis {
    fn name(&self) -> &'static str {
        "redis"
    }

    fn class(&self) -> Class {
        Class::Engine
    }

    fn validate(&self, _name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let (settings, mut problems) = Settings::read(spec, Some(platform));
        problems.extend(parts::validate_resources(spec, 64 * parts::MIB));
        if let Some(size) = settings.maxmemory.filter(|size| size.0 < MAXMEMORY_MIN) {
            let message = format!("{size} is too small to hold any data, and 0 would disable the limit");
            let help = "use a size such as 256MiB; a number without a unit means bytes";
            problems.push(Problem::new("maxmemory", message, help));
        }
        let limit = parts::limits(spec, &render::LIMITS).memory_bytes;
        if problems.is_empty() && render::memory(spec, &settings) > limit / 10 * 9 {
            problems.push(Problem {
                path: "maxmemory".to_owned(),
                message: "leaves too little memory for the server process".to_owned(),
                help: "raise `resources.memory`, or set `maxmemory` to at most 90% of it".to_owned(),
            });
        }
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        let Settings { tls, mode, .. } = *Settings::of(spec);
        // The other nodes of a cluster forget a replaced one.
        Policy {
            release_line: Some(LINE),
            tls,
            reserves_lost_members: mode == Mode::Replicated,
            ..Policy::DEFAULT
        }
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        let settings = Settings::of(spec);
        front::child(spec, settings).into_iter().chain(metrics::children(name, spec, settings)).collect()
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        let cluster = settings.mode == Mode::Cluster;
        Layout {
            slots: settings.members(),
            numbers: if cluster { cluster::numbers(settings) } else { Vec::new() },
            apart: if cluster { cluster::apart(settings) } else { Vec::new() },
            networks: vec![settings.network.clone()],
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: settings.mode == Mode::Replicated,
            never_with: Vec::new(),
            host_ports: publish::host_ports(settings.own_publish()),
            has_data: true,
            // Cluster elections or the recorded term decide which member accepts writes, and a replacement is a new
            // node, so a member can be replaced while it is merely unreachable. A single member holds the only copy.
            exclusive: settings.mode == Mode::Single,
        }
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let settings = Settings::of(spec);
        let own = ["admin", "replica"].into_iter().chain(settings.metrics.as_ref().map(|_| WHAT));
        own.map(str::to_owned)
            .chain(settings.users.iter().map(|user| format!("user-{user}")))
            .map(|what| SecretNeed { name: render::secret(name, &what) })
            .collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        if defaults_1::lacks_aof_repair(Settings::of(spec).defaults) {
            &[render::AOF_REPLAY]
        } else {
            &[render::AOF_REPAIR, render::AOF_REPLAY, lease::CORRECTION]
        }
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_server(PORT, &["redis"]))
    }

    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        observe::interpret(Settings::of(spec), status)
    }

    fn carry_over(&self, last: &Observed, new: Observed) -> Observed {
        occupied::carry_over(last, new)
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        growth::health(service).unwrap_or_else(|| decide::health(service, Settings::of(service.spec)))
    }

    fn write_failures(&self, service: &ServiceFacts<'_>, _disk_error: DiskError<'_>) -> Vec<Reason> {
        conditions::write_failures(service)
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        decide::detail(service, Settings::of(service.spec))
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        decide::survivability(service, Settings::of(service.spec))
    }

    fn monitor(&self) -> Option<&dyn Monitor> {
        Some(self)
    }

    fn restriction(&self) -> Option<&dyn Restriction> {
        Some(self)
    }

    fn configurable(&self) -> Option<&dyn Configurable> {
        Some(self)
    }

    fn failover(&self) -> Option<&dyn Failover> {
        Some(self)
    }

    fn fencing(&self) -> Option<&dyn Fencing> {
        Some(self)
    }

    fn procedures(&self) -> Option<&dyn Procedures> {
        Some(self)
    }

    fn secret_rotation(&self) -> Option<&dyn SecretRotation> {
        Some(self)
    }

    fn drillable(&self) -> Option<&dyn Drillable> {
        Some(self)
    }

    fn provider(&self) -> Option<&dyn Provider> {
        Some(self)
    }
}

/// Whether this is a replicated Redis that does not set `failover`, and could fail over automatically.
#[must_use]
pub fn lacks_automatic_failover(spec: &ServiceSpec) -> bool {
    spec.kind.as_str() == "redis"
        && !spec.settings.contains_key("failover")
        && Settings::of(spec).allows_automatic()
}

impl Lifecycle for Redis {
    fn can_rebuild(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        let is_cluster = Settings::of(service.spec).mode == Mode::Cluster;
        let shard = |it: &crate::kind::MemberFacts| is_cluster.then(|| cluster::shard_of(it.slot));
        let own = service.members.iter().find(|it| it.member == member).and_then(shard);
        service.peers_with_data(member).any(|peer| shard(peer) == own)
    }

    fn settings_check(&self) -> Option<&'static dyn SettingsCheck> {
        Some(&check::Check)
    }

    fn account_action(&self) -> Option<&'static str> {
        Some("users")
    }

    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        match Settings::of(service.spec).mode {
            Mode::Single => service.members.iter().any(parts::is_ready),
            Mode::Replicated => replicated::is_formed(service),
            Mode::Cluster => decide::is_formed(service, Settings::of(service.spec)),
        }
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        blocked_update(self, service).unwrap_or_else(|| match growth::founder(service) {
            Some(founder) => grow::next_update(service, founder),
            None => decide::next_update(service, Settings::of(service.spec)),
        })
    }

    fn can_grow(&self) -> bool {
        true
    }

    fn may_place(&self, service: &ServiceFacts<'_>) -> Result<(), Reason> {
        growth::require_complete(service)
    }

    fn variant(&self, rendered: &Rendered) -> String {
        if grow::is_single(rendered) { growth::SINGLE.to_owned() } else { String::new() }
    }

    fn settled(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        decide::settled(service, Settings::of(service.spec), member)
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_stop(service, Settings::of(service.spec), member)
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        guard::stop_guard(context)
    }

    fn may_retire(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_retire(service, Settings::of(service.spec), member)
    }

    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_replace(service, Settings::of(service.spec), member)
    }
}

impl Configurable for Redis {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn versions(&self, spec: &ServiceSpec) -> Option<&'static Versions> {
        Some(Settings::of(spec).flavour.versions())
    }

    fn newer_defaults(&self, spec: &ServiceSpec) -> Option<Vec<&'static str>> {
        Some(defaults_1::missing_fixes(spec))
    }

    fn may_become(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Result<(), Problem> {
        let (present, written) = (Settings::of(present), Settings::of(written));
        match (present.mode, written.mode) {
            (Mode::Single, Mode::Replicated) => {}
            (Mode::Replicated, Mode::Single) => return Err(growth::no_way_back(name, MIGRATE_INSTEAD)),
            (from, to) if from != to => {
                let message = format!(
                    "service `{name}` cannot change to or from `mode: cluster`, which shards its keys"
                );
                let help = format!("{MIGRATE_INSTEAD}; only `mode: single` can grow, to `mode: replicated`");
                return Err(Problem::new("mode", message, help));
            }
            _ => {}
        }
        if present.flavour != written.flavour {
            let message = format!(
                "the flavour of `{name}` cannot be changed: Redis and Valkey may be unable to read each other's files"
            );
            return Err(Problem::new("flavour", message, MIGRATE_INSTEAD));
        }
        if written.databases() < present.databases() {
            let message =
                format!("`{name}` cannot have fewer databases: its servers would not load their data");
            return Err(Problem::new("parameters.databases", message, MIGRATE_INSTEAD));
        }
        LINE.check_images("image", &present.engine.image, &written.engine.image)
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        match Settings::of(spec).mode {
            Mode::Replicated if count >= 2 => Ok(("replicas", json!(count - 1))),
            Mode::Replicated => Err(reason::replica_required()),
            Mode::Single | Mode::Cluster => Err(reason::not_scalable_by_count()),
        }
    }

    fn costs(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Vec<String> {
        let (present, written) = (Settings::of(present), Settings::of(written));
        let grows = (present.mode, written.mode) == (Mode::Single, Mode::Replicated);
        if grows { grow::costs(name, written) } else { Vec::new() }
    }

    fn remarks(&self, name: &Name, spec: &ServiceSpec) -> Vec<String> {
        let settings = Settings::of(spec);
        let plain = format!(
            "{name}: client connections do not use TLS (the mesh encrypts traffic between hosts), because Redis Cluster before 7.2 \
             redirects TLS clients to plaintext ports; a new service with `version: \"8.0\"` or `flavour: valkey` has TLS"
        );
        let replicated = (settings.mode == Mode::Replicated).then(|| replicated::remark(name, settings));
        let published = publish::remark(name, settings.publish.as_ref(), settings.mode == Mode::Replicated);
        replicated.into_iter().chain(settings.lacks_tls().then_some(plain)).chain(published).collect()
    }
}

impl Failover for Redis {
    fn role_moves(&self, spec: &ServiceSpec) -> Result<(), Reason> {
        parts::among_several(Settings::of(spec).mode != Mode::Single)
    }

    fn leader(&self, service: &ServiceFacts<'_>) -> Option<u32> {
        decide::leader(service, Settings::of(service.spec))
    }

    fn leads(&self, service: &ServiceFacts<'_>, slot: u32) -> bool {
        decide::leads(service, Settings::of(service.spec), slot)
    }

    fn switchover_candidate(&self, service: &ServiceFacts<'_>, slot: u32) -> Option<u32> {
        decide::candidate(service, Settings::of(service.spec), slot)
    }

    fn switchover(&self, service: &ServiceFacts<'_>, to: Option<u32>) -> Result<Task, Reason> {
        decide::switchover(service, Settings::of(service.spec), to)
    }

    fn operators_choice(&self, service: &ServiceFacts<'_>, to: u32) -> Option<(String, String)> {
        let cluster = Settings::of(service.spec).mode == Mode::Cluster;
        cluster.then(|| (cluster::choice_key(cluster::shard_of(to)), to.to_string()))
    }
}

impl Procedures for Redis {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        repair::due(service, Settings::of(service.spec))
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        _procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        repair::proceed(service, Settings::of(service.spec), answers)
    }

    fn resumes_automatically(&self, service: &ServiceFacts<'_>, _procedure: &Procedure) -> bool {
        // A growth that was abandoned can leave a paused procedure behind.
        Settings::of(service.spec).mode != Mode::Single || term::recorded(service).is_some()
    }
}

impl SecretRotation for Redis {
    fn rotation(&self, _spec: &ServiceSpec, what: &str) -> Result<Rotation, Reason> {
        rotate::rotation(what)
    }

    fn introduce(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        rotate::introduce(service, secrets)
    }

    fn enforce(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        rotate::enforce(service, secrets)
    }

    fn confirm(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        rotate::confirm(service, secrets)
    }

    fn overlap(&self) -> Option<Overlap> {
        Some(Overlap::TwoPasswords)
    }

    fn accept_retained(&self, rendered: &mut Rendered, service: &Name, user: &str) {
        rotate::accept_retained(rendered, service, user);
    }
}

impl Drillable for Redis {
    fn writer(&self) -> WriterEngine {
        WriterEngine::Redis
    }

    fn may_lose_writes(&self, _spec: &ServiceSpec) -> bool {
        true
    }
}

impl Provider for Redis {
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint> {
        let settings = Settings::of(spec);
        let user = user.or_else(|| settings.users.first().map(String::as_str));
        let Some(user) = user.filter(|user| settings.users.iter().any(|known| known == user)) else {
            return Vec::new();
        };
        let password = format!("${{secret:{}}}", render::secret(name, &format!("user-{user}")));
        let secured = tls::offered(settings.tls, peers);
        let scheme = if secured { "rediss" } else { "redis" };
        // A cluster-aware client discovers all members from any one of them.
        let cluster = (settings.mode == Mode::Cluster).then(|| "cluster=true".to_owned());
        let options: Vec<String> =
            cluster.into_iter().chain(secured.then(|| format!("ssl_ca_certs={}", tls::CA))).collect();
        let options = if options.is_empty() { String::new() } else { format!("?{}", options.join("&")) };
        let url = |servers: &[Peer], port: u16| {
            let address = |peer: &Peer| format!("{}:{port}", parts::address(peer, &settings.network));
            let servers: Vec<String> = servers.iter().map(address).collect();
            format!("{scheme}://{user}:{password}@{}/0{options}", servers.join(","))
        };
        let (servers, write_port, read_port) = match (children.get(&parts::known_name("proxy")), secured) {
            (Some(proxies), false) => (proxies.as_slice(), PORT, front::READ_PORT),
            (Some(proxies), true) => (proxies.as_slice(), TLS_PORT, front::READ_TLS_PORT),
            (None, false) => (peers, PORT, PORT),
            (None, true) => (peers, TLS_PORT, TLS_PORT),
        };
        [("write", write_port), ("read", read_port)]
            .map(|(role, port)| Endpoint { role: role.to_owned(), url: url(servers, port) })
            .to_vec()
    }

    fn addresses(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
    ) -> Vec<ServiceAddress> {
        connection::addresses(name, Settings::of(spec), peers, children)
    }

    fn connection_at(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        user: Option<&str>,
        entrance: Option<Entrance<'_>>,
    ) -> Option<Connection> {
        connection::connection(name, Settings::of(spec), user, entrance)
    }

    fn published<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a Publish> {
        Settings::of(spec).publish.as_ref()
    }

    fn front(&self, name: &Name, spec: &ServiceSpec, members: &[Peer]) -> Front {
        front::front(name, Settings::of(spec), members)
    }

    fn metrics(&self, name: &Name, spec: &ServiceSpec, member: &Peer) -> Option<Source> {
        Some(metrics::source(name, Settings::of(spec), member))
    }
}
