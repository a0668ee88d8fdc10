//! The kind `postgres`: PostgreSQL managed by Patroni. Implements the kind's traits by delegating to the submodules.

mod apart;
pub(super) mod backup;
mod check;
mod confirm;
mod connection;
mod cron_jobs;
mod databases;
mod decide;
mod declared;
mod defaults_1;
mod extensions;
mod fencing;
mod front;
mod lock_store;
mod logical;
mod logical_state;
mod lower;
mod memory;
mod metrics;
mod monitor;
mod observe;
mod outage;
#[cfg(test)]
mod owner_tests;
mod package;
mod parameters;
mod pool;
mod reason;
mod reclone;
mod release;
mod render;
mod replication;
#[cfg(test)]
mod replication_tests;
mod restriction;
mod roles;
mod rotate;
mod scripts;
mod settings;
mod slots;
mod stuck_receiver;
mod switchover;
mod takeover;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upkeep_tests;
mod witness;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Class, Election, Guard, Rendered, Task, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use serde_json::{Map, Value, json};

pub(super) use self::render::USER;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::ChildOrder;
use muster_state::state::command::TaskDraft;

pub(crate) use self::pool::reports_search_path;
use self::settings::{Mode, Settings};
use crate::kind::check::SettingsCheck;
use crate::kind::clone;
use crate::kind::connection::{Connection, Entrance, ServiceAddress};
use crate::kind::engine_version::Versions;
use crate::kind::front::Front;
use crate::kind::metrics::{Source, WHAT};
use crate::kind::monitor::Monitor;
use crate::kind::overlap::Overlap;
use crate::kind::publish::{self, Publish};
use crate::kind::restriction::Restriction;
use crate::kind::rotate::Rotation;
use crate::kind::settings_schema::describe;
use crate::kind::versions::ReleaseLine;
use crate::kind::{
    Child, Configurable, DiskError, Drillable, Endpoint, Failover, Fencing, Kind, Layout, Lifecycle,
    MemberFacts, Peer, Policy, Problem, ProcedureStep, Procedures, Provider, RenderContext, SecretNeed,
    SecretRotation, ServiceFacts, Survivability, UpdateStep, WriterEngine, parts,
};
use crate::kind::{Correction, tls, watchdog};

/// PostgreSQL's port, for clients and replication.
pub const PORT: u16 = 5432;
/// Patroni's REST API.
pub const REST_PORT: u16 = 8008;
/// The proxy port that routes to the primary.
const WRITE_PORT: u16 = 5000;
/// The proxy port that routes to streaming replicas.
const READ_PORT: u16 = 5001;
const PROXIES: u32 = 2;
/// The data of one major version cannot be read by another one.
const LINE: ReleaseLine = ReleaseLine {
    engine: "PostgreSQL",
    fixed: 1,
    back: true,
    instead: "restore the previous image, or create a second service with the new version and copy the data",
};

/// The kind `postgres`.
pub struct Postgres;

impl Kind for Postgres {
    fn name(&self) -> &'static str {
        "postgres"
    }

    fn class(&self) -> Class {
        Class::Engine
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let (settings, mut problems) = Settings::read(spec, Some(platform));
        problems.extend(backup::problems(spec, &settings));
        problems.extend(parts::validate_resources(spec, 256 * parts::MIB));
        problems.extend(settings::validate_name(name));
        problems.extend(clone::validate(name, spec, platform));
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        Policy {
            release_line: Some(LINE),
            tls: Settings::of(spec).tls,
            marks_newcomers: Settings::of(spec).holds_newcomers(),
            reserves_lost_members: true,
            file_revision: 1,
            ..Policy::DEFAULT
        }
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        let settings = Settings::of(spec);
        let child = |role: &str, kind: &str, order, own: Value| {
            let mut map = Map::new();
            map.insert("network".to_owned(), json!(settings.network));
            map.extend(own.as_object().cloned().unwrap_or_default());
            let spec = ServiceSpec {
                kind: parts::known_name(kind),
                place: spec.place.clone(),
                survive: None,
                resources: Default::default(),
                update: spec.update.clone(),
                replace_after: None,
                auto_repair: None,
                renamed_from: None,
                corrections: Default::default(),
                backup: None,
                settings: map.into(),
                routes: Vec::new(),
            };
            Child { role: parts::known_name(role), spec, order }
        };
        // After a host is lost, its etcd member is replaced at the same time as its database member.
        let replaced = |child: Child| Child {
            spec: ServiceSpec { replace_after: spec.replace_after, ..child.spec },
            ..child
        };
        let etcd_members = if settings.mode == Mode::Single { 1 } else { 3 };
        let mut etcd = Map::new();
        etcd.insert("members".to_owned(), json!(etcd_members));
        etcd.insert("image".to_owned(), json!(settings.etcd_image));
        settings.defaults.pass_to(&mut etcd);
        let mut children = vec![replaced(child("etcd", "etcd", ChildOrder::BeforeOwner, etcd.into()))];
        if settings.mode == Mode::Ha {
            let mut proxy = Map::new();
            proxy.insert("replicas".to_owned(), json!(PROXIES));
            proxy.insert("image".to_owned(), json!(settings.proxy_image));
            front::size(&mut proxy, settings);
            let proxies = child("proxy", "haproxy", ChildOrder::AfterOwner, proxy.into());
            children.push(publish::on_proxies(settings.publish.as_ref(), proxies));
        }
        children.extend(pool::child(name, spec, settings));
        children.extend(metrics::children(name, spec, settings));
        children
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.members,
            numbers: Vec::new(),
            apart: Vec::new(),
            limits: render::limits(spec, settings),
            networks: vec![settings.network.clone()],
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: publish::host_ports(settings.own_publish()),
            has_data: true,
            // Patroni's leader lock selects the writer, and a replacement has a new name, so a replica may be replaced
            // while it is merely unreachable. A single member has the only copy.
            exclusive: settings.mode == Mode::Single,
        }
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let settings = Settings::of(spec);
        let own = ["superuser", "replication", "rewind", "restapi", "probe"];
        let own = own.into_iter().chain(settings.metrics.as_ref().map(|_| WHAT)).map(str::to_owned);
        own.chain(settings.users.iter().map(|user| format!("user-{user}")))
            .map(|what| SecretNeed { name: render::secret(name, &what) })
            .collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        if defaults_1::lacks_replication_monitor(Settings::of(spec).defaults) {
            &[backup::CORRECTION]
        } else {
            &[
                package::LAUNCHER_CORRECTION,
                package::RECOVERY_CORRECTION,
                backup::CORRECTION,
                package::PRIORITY_CORRECTION,
                package::QUORUM_CORRECTION,
            ]
        }
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_server(PORT, &["patroni", "write"]))
    }

    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let seen = declared::observe(observe::interpret(spec, status), status);
        restriction::observe(witness::observe(seen, status), status)
    }

    fn carry_over(&self, last: &Observed, new: Observed) -> Observed {
        witness::carry_over(last, observe::carry_over(last, new))
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        declared::health(service, decide::health(service, Settings::of(service.spec)))
    }

    fn write_failures(&self, service: &ServiceFacts<'_>, disk_error: DiskError<'_>) -> Vec<Reason> {
        Vec::from_iter(decide::write_failure(service, Settings::of(service.spec), disk_error))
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

impl Lifecycle for Postgres {
    fn settings_check(&self) -> Option<&'static dyn SettingsCheck> {
        Some(&check::Check)
    }

    fn account_action(&self) -> Option<&'static str> {
        Some("converge")
    }

    fn has_accounts(&self, service: &ServiceFacts<'_>) -> bool {
        !declared::is_refused(service)
    }

    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        decide::is_formed(service, Settings::of(service.spec))
    }

    fn may_start(&self, service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
        lock_store::may_start(service, slot)?;
        decide::may_start(service, slot)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        decide::next_update(service, Settings::of(service.spec))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_stop(service, Settings::of(service.spec), member)
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        release::stop_guard(context, Settings::of(context.spec))
    }

    fn asks_for_restart(&self, service: &ServiceFacts<'_>) -> Vec<u32> {
        decide::asks_for_restart(service)
    }

    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_replace(service, Settings::of(service.spec), member)
    }
}

impl Configurable for Postgres {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn versions(&self, _spec: &ServiceSpec) -> Option<&'static Versions> {
        Some(&settings::VERSIONS)
    }

    fn upgrade_warnings(&self, spec: &ServiceSpec) -> Vec<String> {
        let warning = "Logical replication slots are dropped, so each consumer needs a new snapshot.";
        Settings::of(spec).logical.enabled.then(|| warning.to_owned()).into_iter().collect()
    }

    fn newer_defaults(&self, _spec: &ServiceSpec) -> Option<Vec<&'static str>> {
        Some(defaults_1::missing_fixes())
    }

    fn may_become(&self, name: &Name, old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Problem> {
        clone::may_become(name, old, new)?;
        if (Settings::of(old).mode, Settings::of(new).mode) == (Mode::Ha, Mode::Single) {
            let message =
                format!("service `{name}` cannot change to `mode: single`: its etcd cannot be scaled down");
            return Err(Problem::new("mode", message, "use `mode: ha` with `members: 2` instead"));
        }
        let (old, new) = (Settings::of(old), Settings::of(new));
        logical::may_become(old, new)?;
        databases::may_become(old, new)?;
        super::etcd::LINE.check_images("etcd_image", &old.etcd_image, &new.etcd_image)?;
        LINE.check_images("image", &old.engine.image, &new.engine.image)
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        match Settings::of(spec).mode {
            Mode::Ha => Ok(("members", json!(count))),
            Mode::Single => Err(reason::single_not_scalable()),
        }
    }

    fn warnings(&self, spec: &ServiceSpec) -> Vec<String> {
        memory::warnings(spec, Settings::of(spec))
    }

    fn remarks(&self, name: &Name, spec: &ServiceSpec) -> Vec<String> {
        let settings = Settings::of(spec);
        let strict = settings.strict.then(|| {
            let two = if settings.members == 2 { ", including during every update" } else { "" };
            format!(
                "{name}: writes stop while no synchronous standby is available{two} (`synchronous_strict`)"
            )
        });
        let published = publish::remark(name, settings.publish.as_ref(), settings.mode == Mode::Ha);
        strict
            .into_iter()
            .chain(published)
            .chain(clone::remark(name, spec))
            .chain(logical::remark(name, settings))
            .chain(pool::remark(name, settings))
            .collect()
    }

    fn costs(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Vec<String> {
        let (present, written) = (Settings::of(present), Settings::of(written));
        let lowered = lower::lowered(present, written);
        let stops = written.mode == Mode::Ha && !lowered.is_empty();
        let line = || {
            let what = lowered.join("`, `");
            format!("{name}: lowering `{what}` restarts the primary in place: writes stop for some seconds")
        };
        stops.then(line).into_iter().chain(logical::costs(name, present, written)).collect()
    }
}

impl Failover for Postgres {
    fn lag_bytes(&self, status: &MemberStatus) -> Option<u64> {
        observe::lag_bytes(status)
    }

    fn role_moves(&self, spec: &ServiceSpec) -> Result<(), Reason> {
        parts::among_several(Settings::of(spec).mode != Mode::Single)
    }

    fn leader(&self, service: &ServiceFacts<'_>) -> Option<u32> {
        decide::leader(service).map(|member| member.slot)
    }

    fn manual_failover(
        &self,
        service: &ServiceFacts<'_>,
        last_primary: &MemberFacts,
    ) -> Option<(Reason, Reason)> {
        outage::manual_failover(service, last_primary)
    }

    fn switchover(&self, service: &ServiceFacts<'_>, to: Option<u32>) -> Result<Task, Reason> {
        let settings = Settings::of(service.spec);
        let from = decide::leader(service).ok_or_else(reason::no_primary)?;
        if to == Some(from.slot) {
            return Err(reason::already_primary(service.name, from.slot));
        }
        let to = decide::candidate(service, settings, to)?;
        let pair = |member: &MemberFacts| (member.slot, member.member);
        let is_standby = parts::has_role(to, observe::SYNC_STANDBY);
        let task = release::switchover(service.name, is_standby, pair(from), pair(to));
        Ok(switchover::scripted(service, settings, to, task))
    }
}

impl Procedures for Postgres {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        let settings = Settings::of(service.spec);
        let orphaned = (settings.mode == Mode::Ha).then(|| takeover::due(service)).flatten();
        let stuck = lock_store::due(service).or(orphaned).or_else(|| reclone::due(service, settings));
        stuck
            .or_else(|| stuck_receiver::due(service))
            .or_else(|| lower::due(service))
            .or_else(|| declared::due(service))
            .or_else(|| apart::due(service))
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        match procedure.name.as_str() {
            reclone::RECLONE => reclone::proceed(service, procedure, answers),
            stuck_receiver::NAME => stuck_receiver::proceed(service, procedure, answers),
            takeover::TAKEOVER => takeover::proceed(service, answers),
            lock_store::NAME => lock_store::proceed(service, answers),
            declared::DECLARE => declared::proceed(service, procedure, answers),
            lower::LOWER => lower::proceed(service, procedure, answers),
            _ => apart::proceed(service, answers),
        }
    }

    /// These resume when a member with every acknowledged write returns, or when the spec is corrected.
    fn resumes_automatically(&self, _service: &ServiceFacts<'_>, procedure: &Procedure) -> bool {
        [takeover::TAKEOVER, lock_store::NAME, declared::DECLARE].contains(&procedure.name.as_str())
    }
}

impl SecretRotation for Postgres {
    fn rotation(&self, _spec: &ServiceSpec, what: &str) -> Result<Rotation, Reason> {
        rotate::rotation(what)
    }

    fn enforce(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        rotate::enforce(service, secrets)
    }

    fn confirm(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        rotate::confirm(service, secrets)
    }

    fn overlap(&self) -> Option<Overlap> {
        Some(Overlap::InterimLogin)
    }

    fn accept_retained(&self, rendered: &mut Rendered, service: &Name, user: &str) {
        rotate::accept_retained(rendered, service, user);
    }

    fn set_interim(&self, service: &ServiceFacts<'_>, user: &str, exists: bool) -> Option<TaskDraft> {
        rotate::set_interim(service, user, exists)
    }
}

impl Drillable for Postgres {
    fn writer(&self) -> WriterEngine {
        WriterEngine::Postgres
    }

    fn may_lose_writes(&self, spec: &ServiceSpec) -> bool {
        let settings = Settings::of(spec);
        settings.members > 1 && !settings.synchronous
    }

    /// The writer creates a table, which only the database's owner is certain to be allowed.
    fn writes_as(&self, spec: &ServiceSpec) -> Result<Option<String>, Reason> {
        Ok(Settings::of(spec).databases.first().map(|database| database.owner.clone()))
    }

    /// After a freeze, a former primary can accept writes until Patroni next checks the leader lock.
    fn may_freeze(&self, _service: &ServiceFacts<'_>) -> Result<(), Reason> {
        Err(reason::freeze_unsafe())
    }
}

impl Provider for Postgres {
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint> {
        let settings = Settings::of(spec);
        let Some(user) = user.or_else(|| settings.users.first().map(String::as_str)) else {
            return Vec::new();
        };
        if !settings.users.iter().any(|known| known == user) {
            return Vec::new();
        }
        let owned = settings.databases.iter().find(|database| database.owner == user);
        let Some(database) = owned.or_else(|| settings.databases.first()) else { return Vec::new() };
        let password = format!("${{secret:{}}}", render::secret(name, &format!("user-{user}")));
        let secured = match tls::offered(settings.tls, peers) {
            true => format!("&sslmode=verify-full&sslrootcert={}", tls::CA),
            false => String::new(),
        };
        let url = |servers: &[Peer], port: u16, session: &str| {
            let servers: Vec<String> = servers
                .iter()
                .map(|peer| format!("{}:{port}", parts::address(peer, &settings.network)))
                .collect();
            // The timeouts detect an unreachable host in seconds; the system defaults take minutes.
            format!(
                "postgresql://{user}:{password}@{}/{}?target_session_attrs={session}&connect_timeout=3\
                 &tcp_user_timeout=5000&keepalives_idle=5{secured}",
                servers.join(","),
                database.name
            )
        };
        let endpoint = |role: &str, url: String| Endpoint { role: role.to_owned(), url };
        match children.get(&parts::known_name("proxy")) {
            Some(proxies) => vec![
                endpoint("write", url(proxies, WRITE_PORT, "read-write")),
                endpoint("read", url(proxies, READ_PORT, "any")),
            ],
            None => vec![
                endpoint("write", url(peers, PORT, "read-write")),
                endpoint("read", url(peers, PORT, "any")),
            ],
        }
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

    fn election(&self, spec: &ServiceSpec, peers: &[Peer]) -> Option<Election> {
        connection::election(Settings::of(spec), peers)
    }

    fn pool_address(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        children: &BTreeMap<Name, Vec<Peer>>,
    ) -> Option<ServiceAddress> {
        pool::address(name, Settings::of(spec), children)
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
        front::front(name, spec, Settings::of(spec), members)
    }

    fn metrics(&self, name: &Name, spec: &ServiceSpec, member: &Peer) -> Option<Source> {
        Some(metrics::source(name, Settings::of(spec), member))
    }
}
