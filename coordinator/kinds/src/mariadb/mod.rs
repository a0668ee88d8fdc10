//! The `mariadb` kind: MariaDB with Galera. Implements the kind traits by delegating to its submodules.

pub mod arbitrator;
pub mod backup;
mod check;
mod cold_start;
#[cfg(test)]
mod cold_start_tests;
mod collation;
mod conditions;
mod connection;
mod decide;
mod defaults_1;
#[cfg(test)]
mod defaults_tests;
mod front;
mod grow;
mod guard;
mod metrics;
mod monitor;
mod observe;
mod reason;
mod render;
mod restriction;
mod rights;
pub mod router;
mod settings;
mod supervisor;
#[cfg(test)]
mod tests;
mod tuning;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name, TaskId};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Ask, Class, Guard, Predicate, Probe, Rendered, Task, TaskKind, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use self::router::choice::Router;
use self::settings::{Mode, Settings};
use crate::kind::check::SettingsCheck;
use crate::kind::clone;
use crate::kind::connection::{Connection, Entrance, ServiceAddress};
use crate::kind::correction::Correction;
use crate::kind::engine_version::Versions;
use crate::kind::front::Front;
use crate::kind::metrics::{Source, WHAT};
use crate::kind::monitor::Monitor;
use crate::kind::overlap::Overlap;
use crate::kind::publish::{self, Publish};
use crate::kind::restriction::Restriction;
use crate::kind::rotate::{self, Rotation};
use crate::kind::settings_schema::describe;
use crate::kind::versions::ReleaseLine;
use crate::kind::{
    Child, Configurable, DiskError, Drillable, Endpoint, Failover, Kind, Layout, Lifecycle, Peer, Policy,
    Problem, ProcedureStep, Procedures, Provider, RenderContext, SecretNeed, SecretRotation, ServiceFacts,
    Survivability, UpdateStep, WriterEngine, growth, parts,
};
use crate::kind::{tls, watchdog};

/// The client port of a member, and the proxies' port that leads to the writer.
pub const PORT: u16 = 3306;
/// The proxies' port for reads from synced members.
const READ_PORT: u16 = 3307;
/// The user with which ProxySQL and MaxScale monitor the members.
const MONITOR: &str = "muster_monitor";
/// The port on which a member reports its status to the proxies and its agent.
const CHECK_PORT: u16 = 9200;
const PROXIES: u32 = 2;
/// The hint for a setting that cannot be changed.
const NEW_SERVICE: &str = "restore the previous value, or create a new service and copy the data";
/// A release series (10.11) corresponds to a major version: the table upgrade is one-way, and replication
/// between series is unreliable.
const LINE: ReleaseLine = ReleaseLine { engine: "MariaDB", fixed: 2, back: true, instead: NEW_SERVICE };
/// Record: the cluster UUID.
const CLUSTER_UUID: &str = "history";
/// Record: the members that had all data when the cluster was last fully synced.
const HOLDERS: &str = "holders";
const SWITCHOVER_TIMEOUT_MS: u64 = 15_000;

/// The kind `mariadb`.
pub struct Mariadb;

impl Kind for Mariadb {
    fn name(&self) -> &'static str {
        "mariadb"
    }

    fn class(&self) -> Class {
        Class::Engine
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let (settings, mut problems) = Settings::read(spec, Some(platform));
        problems.extend(backup::validate(spec, &settings));
        problems.extend(parts::validate_resources(spec, 256 * parts::MIB));
        problems.extend(settings::validate_name(name));
        problems.extend(clone::validate(name, spec, platform));
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        Policy {
            release_line: Some(LINE),
            tls: Settings::of(spec).tls,
            reserves_lost_members: true,
            adds_before_removing: Settings::of(spec).mode == Mode::Ha,
            ..Policy::DEFAULT
        }
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        let settings = Settings::of(spec);
        let proxies = || {
            let mut proxy =
                crate::kind::front::child(spec, &settings.network, PROXIES, &settings.proxy_image);
            if settings.router == Router::Haproxy {
                front::size(&mut proxy.spec.settings, settings);
            }
            proxy.spec.kind = parts::known_name(settings.router.name());
            publish::on_proxies(settings.publish.as_ref(), proxy)
        };
        let proxies = (settings.mode == Mode::Ha).then(proxies);
        let arbitrator = arbitrator::child(name, spec, settings);
        proxies.into_iter().chain(arbitrator).chain(metrics::children(name, spec, settings)).collect()
    }

    fn layout(&self, name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        let arbitrated = settings.arbitrators() > 0;
        let limits = render::limits(spec, settings);
        Layout {
            slots: settings.members,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits,
            one_per_host: true,
            never_with: arbitrated.then(|| arbitrator::name_of(name)).into_iter().collect(),
            host_ports: publish::host_ports(settings.own_publish()),
            has_data: true,
            // Quorum decides which members can write, so an unreachable one can be replaced without a
            // confirmed stop. A single member holds the only copy.
            exclusive: settings.mode == Mode::Single,
        }
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let settings = Settings::of(spec);
        let users = backup::users(spec).map(|user| format!("user-{user}"));
        let monitor = (settings.router != Router::Haproxy).then(|| "monitor".to_owned());
        let metrics = settings.metrics.as_ref().map(|_| WHAT.to_owned());
        let all = users.chain(monitor).chain(metrics);
        all.map(|what| SecretNeed { name: render::secret(name, &what) }).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        if defaults_1::runs_image_supervisor(Settings::of(spec).defaults) {
            &[render::DONOR]
        } else {
            &[
                supervisor::PACKAGE,
                render::DONOR,
                supervisor::SYNCED_INSTALL,
                supervisor::PACED_TRANSFERS,
                supervisor::TWO_PASSWORDS,
                supervisor::EVICTION,
            ]
        }
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        // The supervisor responds in any case, and omits `synced` if the server does not.
        let synced = [true, false]
            .map(|value| Predicate::Equals { pointer: "/synced".to_owned(), value: value.into() });
        let probes = vec![("status".to_owned(), Predicate::Any(synced.to_vec()))];
        Some(Watchdog { probes, ..watchdog::of_server(PORT, &[]) })
    }

    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        observe::interpret(spec, status)
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        growth::health(service).unwrap_or_else(|| decide::health(service))
    }

    fn write_failures(&self, service: &ServiceFacts<'_>, disk_error: DiskError<'_>) -> Vec<Reason> {
        Vec::from_iter(decide::leader(service).and_then(|it| parts::write_failure(service, it, disk_error)))
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        [decide::detail(service), conditions::notes(service)].concat()
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        decide::survivability(service)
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

impl Lifecycle for Mariadb {
    fn settings_check(&self) -> Option<&'static dyn SettingsCheck> {
        Some(&check::Check)
    }

    fn account_action(&self) -> Option<&'static str> {
        Some("converge")
    }

    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        decide::is_formed(service)
    }

    fn may_start(&self, service: &ServiceFacts<'_>, slot: u32) -> Result<(), Reason> {
        decide::may_start(service, slot)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        // Only the procedure may re-create the founder: it would wait for a cluster that nobody bootstraps.
        growth::require_complete(service).map_or_else(UpdateStep::Wait, |()| decide::next_update(service))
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

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        if growth::founder(service).is_some() { Ok(()) } else { decide::may_stop(service, member) }
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        guard::of_member(context)
    }

    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_replace(service, member)
    }
}

impl Configurable for Mariadb {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn versions(&self, _spec: &ServiceSpec) -> Option<&'static Versions> {
        Some(&settings::VERSIONS)
    }

    fn newer_defaults(&self, spec: &ServiceSpec) -> Option<Vec<&'static str>> {
        Some(defaults_1::upgrade_effects(spec))
    }

    fn may_become(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Result<(), Problem> {
        clone::may_become(name, present, written)?;
        if (Settings::of(present).mode, Settings::of(written).mode) == (Mode::Ha, Mode::Single) {
            return Err(growth::no_way_back(name, NEW_SERVICE));
        }
        if Settings::of(present).router != Settings::of(written).router {
            return Err(Problem::new(
                "router",
                format!("the router of `{name}` cannot be changed"),
                NEW_SERVICE,
            ));
        }
        LINE.check_images("image", &Settings::of(present).engine.image, &Settings::of(written).engine.image)
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        match Settings::of(spec).mode {
            Mode::Ha => Ok(("members", Value::from(count))),
            Mode::Single => Err(reason::single_not_scalable()),
        }
    }

    fn costs(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Vec<String> {
        let (present, written) = (Settings::of(present), Settings::of(written));
        let grows = (present.mode, written.mode) == (Mode::Single, Mode::Ha);
        if grows { grow::costs(name, written) } else { Vec::new() }
    }

    fn untested_program(&self, spec: &ServiceSpec) -> Option<String> {
        let router = Settings::of(spec).router;
        (router != Router::Haproxy).then(|| router.name().to_owned())
    }

    fn remarks(&self, name: &Name, spec: &ServiceSpec) -> Vec<String> {
        let settings = Settings::of(spec);
        let votes = (settings.arbitrators() > 0).then(|| {
            "two members hold the data and an arbitrator on a third host only votes: writes survive the loss of one \
             host, but the writer is also the donor of any full state transfer (SST)"
                .to_owned()
        });
        let split = settings.read_write_split.then(|| router::SPLIT_REMARK.to_owned());
        let remarks = settings.router.remark().into_iter().chain(split).chain(votes);
        let published = publish::remark(name, settings.publish.as_ref(), settings.mode == Mode::Ha);
        remarks
            .map(|remark| format!("{name}: {remark}"))
            .chain(published)
            .chain(clone::remark(name, spec))
            .collect()
    }
}

impl Failover for Mariadb {
    fn role_moves(&self, spec: &ServiceSpec) -> Result<(), Reason> {
        parts::among_several(Settings::of(spec).mode != Mode::Single)
    }

    fn leader(&self, service: &ServiceFacts<'_>) -> Option<u32> {
        decide::leader(service).map(|member| member.slot)
    }

    fn switchover(&self, service: &ServiceFacts<'_>, to: Option<u32>) -> Result<Task, Reason> {
        let router = Settings::of(service.spec).router;
        if router != Router::Haproxy {
            return Err(reason::router_selects_writer(router.name()));
        }
        let from = decide::leader(service).ok_or_else(reason::no_writer)?;
        if to == Some(from.slot) {
            return Err(reason::already_writer(&parts::title(service, from)));
        }
        let to = decide::candidate(service, to)?;
        let guard = Guard {
            name: "the member is in step, with no writes waiting".to_owned(),
            probe: Probe { timeout_ms: 2_000, ask: Ask::Http(parts::http("GET", CHECK_PORT, "/status")) },
            accept: Predicate::All(vec![
                Predicate::Equals { pointer: "/synced".to_owned(), value: true.into() },
                Predicate::Equals { pointer: "/leaving".to_owned(), value: false.into() },
                Predicate::AtMost { pointer: "/queue".to_owned(), value: 20.0 },
            ]),
        };
        Ok(Task {
            id: TaskId(0),
            member: to.member,
            guard: Some(guard),
            what: TaskKind::Exec { argv: supervisor::task(&["take"]) },
            timeout_ms: SWITCHOVER_TIMEOUT_MS,
        })
    }
}

impl Procedures for Mariadb {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        if let Some(founder) = growth::founder(service) {
            return grow::due(service, founder);
        }
        (Settings::of(service.spec).mode == Mode::Ha).then(|| cold_start::due(service))?
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        match procedure.name.as_str() {
            growth::PROCEDURE => grow::proceed(service, answers),
            _ => cold_start::proceed(service, procedure, answers),
        }
    }

    fn resumes_automatically(&self, _service: &ServiceFacts<'_>, _procedure: &Procedure) -> bool {
        true
    }
}

impl SecretRotation for Mariadb {
    fn rotation(&self, spec: &ServiceSpec, _what: &str) -> Result<Rotation, Reason> {
        let router = Settings::of(spec).router;
        if router != Router::Haproxy {
            return Err(reason::router_cannot_rotate(router.name()));
        }
        Ok(Rotation::smooth(
            "open sessions stay connected; other clients need the new password once the rotation has ended",
        ))
    }

    fn overlap(&self) -> Option<Overlap> {
        Some(Overlap::TwoPasswords)
    }

    fn can_overlap(&self, _spec: &ServiceSpec, _user: &str, member: &Rendered) -> bool {
        (supervisor::TWO_PASSWORDS.is_in)(member)
    }

    fn accept_retained(&self, rendered: &mut Rendered, service: &Name, user: &str) {
        supervisor::accept_retained(rendered, service, user);
    }

    /// Every member gets the task, but only the writer changes the passwords. Galera replicates the change.
    fn enforce(&self, service: &ServiceFacts<'_>, _secrets: &[String]) -> Vec<(String, TaskDraft)> {
        let give = |member: &crate::kind::MemberFacts| {
            let label = format!("{}/{} is given the new passwords", service.name, member.slot);
            (label, rotate::action(member.member, "converge", render::CONVERGE_MS))
        };
        service.members.iter().map(give).collect()
    }
}

impl Drillable for Mariadb {
    fn writer(&self) -> WriterEngine {
        WriterEngine::Mariadb
    }

    /// A drill creates a table, which only a database's owner is certain to be allowed to do.
    fn writes_as(&self, spec: &ServiceSpec) -> Result<Option<String>, Reason> {
        Ok(Settings::of(spec).databases.first().map(|database| database.owner.clone()))
    }
}

impl Provider for Mariadb {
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
        let Some(database) = settings.database_of(user) else { return Vec::new() };
        let password = format!("${{secret:{}}}", render::secret(name, &format!("user-{user}")));
        // MySQL's URI options: the certificate must be issued by this CA and match the server's address.
        let secured = match tls::offered(settings.tls, peers) {
            true => format!("?ssl-mode=VERIFY_IDENTITY&ssl-ca={}", tls::CA),
            false => String::new(),
        };
        let url = |servers: &[Peer], port: u16| {
            let servers: Vec<String> = servers
                .iter()
                .map(|peer| format!("{}:{port}", parts::address(peer, &settings.network)))
                .collect();
            format!("mysql://{user}:{password}@{}/{database}{secured}", servers.join(","))
        };
        let endpoint = |role: &str, url: String| Endpoint { role: role.to_owned(), url };
        match children.get(&parts::known_name("proxy")) {
            Some(proxies) => {
                vec![endpoint("write", url(proxies, PORT)), endpoint("read", url(proxies, READ_PORT))]
            }
            None => vec![endpoint("write", url(peers, PORT)), endpoint("read", url(peers, PORT))],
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
