//! The `s3` kind: MinIO servers that spread objects over the drives of several hosts. Implements the kind traits by
//! delegating to its submodules.

mod capacity;
mod connection;
pub mod copy;
mod decide;
mod declare;
#[cfg(test)]
mod declare_tests;
mod defaults_1;
mod erasure;
mod front;
mod heal;
#[cfg(test)]
mod heal_tests;
mod metrics;
mod observe;
mod reason;
pub(super) mod render;
mod restriction;
mod rights;
#[cfg(test)]
mod rights_tests;
mod routable;
pub(super) mod settings;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tls_tests;
mod trial;
#[cfg(test)]
mod update_tests;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Class, Guard, Rendered, Watchdog, hash_of};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use muster_state::state::command::TaskDraft;
use serde_json::Value;

use self::erasure::Erasure;
pub(crate) use self::front::CONDITION_FILTER;
use self::settings::{Mode, Settings};
use crate::kind::connection::{Connection, Entrance, ServiceAddress};
use crate::kind::front::Front;
use crate::kind::overlap::Overlap;
use crate::kind::restriction::Restriction;
use crate::kind::rotate::Rotation;
use crate::kind::settings_schema::describe;
use crate::kind::{
    CONSOLE, Child, Configurable, DiskError, Drillable, Endpoint, Kind, Layout, Lifecycle, Peer, Policy,
    Problem, ProcedureStep, Procedures, Provider, RenderContext, SecretNeed, SecretRotation, ServiceFacts,
    Survivability, UpdateStep, WriterEngine, parts,
};
use crate::kind::{tls, watchdog};

/// The port of the S3 API on servers and proxies. Servers also use it among themselves.
pub(super) const PORT: u16 = 9000;
/// The proxies' TLS port for the S3 API.
const TLS_PORT: u16 = 9443;
/// The port of the web console on servers and proxies.
const CONSOLE_PORT: u16 = 9001;
/// The proxies' TLS port for the web console.
const CONSOLE_TLS_PORT: u16 = 9444;
/// The port on which a member's entrypoint reports whether it accepts requests.
pub(super) const GATE_PORT: u16 = 9002;
/// A member's host name, including the slot number, must fit in 63 characters.
const SERVICE_NAME_MAX: usize = 40;
/// The service's proxies. A single server has none.
fn proxies(children: &BTreeMap<Name, Vec<Peer>>) -> Option<&[Peer]> {
    children.get(&parts::known_name("proxy")).map(Vec::as_slice)
}

/// Describes the downtime of an image update. The first updated servers cannot serve until enough others have
/// the image.
fn new_image(erasure: &Erasure) -> String {
    let alike = erasure.alike();
    if alike == 2 {
        return "a new image stops writes for a few seconds: an updated server needs a second updated one to become \
                ready, so the first two are updated back to back"
            .to_owned();
    }
    let left = (erasure.hosts - alike) * erasure.drives;
    let what = if left < erasure.read_quorum() { "reads and writes" } else { "writes" };
    let span = match erasure.starts_in_outage() {
        1 => "one server takes".to_owned(),
        count => format!("{count} servers take, one after the other,"),
    };
    format!(
        "a new image stops {what} for as long as {span} to start: an updated server needs {} other updated ones \
         to become ready, so the first {alike} are updated back to back",
        alike - 1
    )
}

/// The kind `s3`.
pub struct S3;

impl Kind for S3 {
    fn name(&self) -> &'static str {
        "s3"
    }

    fn class(&self) -> Class {
        Class::Engine
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let (settings, mut problems) = Settings::read(spec, Some(platform));
        if problems.is_empty() {
            problems = copy::validate(name, &settings, platform);
        }
        problems.extend(parts::validate_resources(spec, 512 * parts::MIB));
        problems.extend((name.as_str().len() > SERVICE_NAME_MAX).then(|| Problem {
            path: String::new(),
            message: format!("the name of an s3 service cannot exceed {SERVICE_NAME_MAX} characters"),
            help: "use a shorter name".to_owned(),
        }));
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        Policy {
            tls: Settings::of(spec).tls,
            needs_one_image: true,
            fences_lost_members: Settings::of(spec).mode == Mode::Distributed,
            ..Policy::DEFAULT
        }
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        let settings = Settings::of(spec);
        let proxies = (settings.mode == Mode::Distributed).then(|| front::child(spec, settings));
        let proxies = proxies.or_else(|| routable::console_proxy(spec));
        proxies
            .into_iter()
            .chain(metrics::child(name, spec, settings))
            .chain(copy::child(name, spec, settings))
            .collect()
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.erasure.hosts,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: true,
            // An unreachable member is fenced off before it is replaced. A single member holds the only copy.
            exclusive: settings.mode == Mode::Single,
        }
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let users = Settings::of(spec).users.iter().map(|user| format!("user-{}", user.name));
        let all = std::iter::once("root".to_owned()).chain(users);
        all.map(|what| SecretNeed { name: render::secret(name, &what) }).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_server(PORT, &["live", "gate"]))
    }

    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        observe::interpret(status)
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        decide::health(service, Settings::of(service.spec))
    }

    fn write_failures(&self, service: &ServiceFacts<'_>, disk_error: DiskError<'_>) -> Vec<Reason> {
        decide::write_failures(service, Settings::of(service.spec), disk_error)
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        let line = |why| format!("{why}: until it is healed, the loss of another host may lose objects");
        heal::unfinished(service, None).map(line).into_iter().collect()
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        decide::survivability(service, Settings::of(service.spec))
    }

    fn routable(&self) -> Option<&dyn crate::kind::routing::Routable> {
        Some(self)
    }

    fn restriction(&self) -> Option<&dyn Restriction> {
        Some(self)
    }

    fn configurable(&self) -> Option<&dyn Configurable> {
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

impl Lifecycle for S3 {
    fn can_rebuild(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        service.peers_with_data(member).count() >= parts::majority(service.members.len())
    }

    fn has_accounts(&self, service: &ServiceFacts<'_>) -> bool {
        service.formed && declare::due(service, Settings::of(service.spec)).is_none()
    }

    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        decide::is_formed(service)
    }

    fn may_start(&self, service: &ServiceFacts<'_>, _slot: u32) -> Result<(), Reason> {
        decide::may_start(service)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        decide::next_update(service, Settings::of(service.spec))
    }

    fn settled(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        decide::settled(service, Settings::of(service.spec), member)
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_stop(service, Settings::of(service.spec), member)
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        render::stop_guard(Settings::of(context.spec))
    }

    fn stops_on_purpose(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        decide::stops_writes(service, Settings::of(service.spec), member)
    }

    /// A hash of what the servers compare with each other at startup.
    fn variant(&self, rendered: &Rendered) -> String {
        let compared: BTreeMap<_, _> =
            rendered.env.iter().filter(|(name, _)| name.starts_with("MINIO_")).collect();
        let image = rendered.image.clone() + rendered.content.as_deref().unwrap_or_default();
        hash_of(&(image, &rendered.command, compared))
    }

    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        decide::may_replace(service, Settings::of(service.spec), member)
    }

    fn replaced_on_confirmation(&self, service: &ServiceFacts<'_>, member: MemberId) -> bool {
        decide::replaced_on_confirmation(service, Settings::of(service.spec), member)
    }
}

impl Configurable for S3 {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn newest_image(&self) -> Option<&'static str> {
        Some(settings::IMAGE)
    }

    fn newer_defaults(&self, spec: &ServiceSpec) -> Option<Vec<&'static str>> {
        Some(defaults_1::missing_fixes(spec))
    }

    fn may_become(&self, name: &Name, old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Problem> {
        let (old, new) = (Settings::of(old), Settings::of(new));
        if old.mode == new.mode && old.console_network != new.console_network {
            let message =
                format!("the proxies of `{name}` have permanent addresses and cannot join other networks");
            return Err(Problem::new("console_network", message, "restore the previous value"));
        }
        let changed = [
            ("mode", old.mode != new.mode),
            ("hosts", old.erasure.hosts != new.erasure.hosts),
            ("drives", old.erasure.drives != new.erasure.drives),
        ];
        let Some((path, _)) = changed.into_iter().find(|(_, changed)| *changed) else { return Ok(()) };
        let message = format!(
            "service `{name}` was formatted for {} hosts with {} drives each, and cannot be resized",
            old.erasure.hosts, old.erasure.drives
        );
        let help = format!(
            "restore `mode`, `hosts` and `drives`; add an s3 service NEW with the new layout and `copy_from: {name}`, then \
             run `muster service copy {name} NEW`"
        );
        Err(Problem::new(path, message, help))
    }

    /// The number of drives is fixed when they are formatted.
    fn scaled(&self, _spec: &ServiceSpec, _count: u32) -> Result<(&'static str, Value), Reason> {
        Err(reason::not_scalable())
    }

    fn requires(&self, spec: &ServiceSpec) -> Vec<Name> {
        Settings::of(spec).copy_from.iter().cloned().collect()
    }

    fn remarks(&self, name: &Name, spec: &ServiceSpec) -> Vec<String> {
        let settings = Settings::of(spec);
        let erasure = settings.erasure;
        let mut remarks = Vec::new();
        if settings.mode == Mode::Distributed {
            remarks.push(format!(
                "{name}: {} hosts x {} drives, parity {}: {}% of the capacity is usable; reads need {} drives and \
                 writes {}; both survive the loss of one host",
                erasure.hosts,
                erasure.drives,
                erasure.parity,
                erasure.usable_percent(),
                erasure.read_quorum(),
                erasure.write_quorum()
            ));
            remarks.push(format!("{name}: {}", new_image(&erasure)));
        } else {
            remarks.push(format!("{name}: one drive on one host, no redundancy, no TLS for clients"));
        }
        if erasure.drives > 1 {
            remarks.push(format!(
                "{name}: the {} drives of a host are directories on one disk unless separate disks are mounted \
                 there; losing that disk is equivalent to losing the host",
                erasure.drives
            ));
        }
        remarks.push(format!(
            "{name}: rotating user passwords causes no downtime; rotating the root password restarts all servers \
             together, with about 10 s of downtime"
        ));
        let names_nothing =
            |(_, document): &(&String, &Value)| document.to_string().contains(r#""arn:aws:s3:::""#);
        remarks.extend(settings.policies.iter().filter(names_nothing).map(|(policy, _)| {
            format!(
                "{name}: `arn:aws:s3:::` in policy `{policy}` matches nothing, so a `Deny` with it has no effect; \
                 write `arn:aws:s3:::*` for all buckets"
            )
        }));
        remarks.extend(settings.buckets.iter().filter(|bucket| bucket.public).map(|bucket| {
            let is_routed = spec.routes.iter().any(|route| route.port.is_none_or(|port| port == PORT));
            let route = if is_routed { ", and through the service's routes," } else { "" };
            format!(
                "{name}: bucket {} is public: anybody in network {}{route} can read its objects without a key, but \
                 cannot list or change them",
                bucket.name, settings.network
            )
        }));
        remarks.extend(settings.copy_from.iter().map(|source| {
            format!("{name}: `copy_from` starts no copy; run `muster service copy {source} {name}`")
        }));
        if [settings::IMAGE, settings::SECOND_IMAGE, settings::FIRST_IMAGE].contains(&settings.image.as_str())
        {
            remarks.push(format!(
                "{name}: the upstream project of {} is archived and gets no fixes; set `image:` to use another",
                settings.image
            ));
        }
        remarks
    }
}

impl Procedures for S3 {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        let settings = Settings::of(service.spec);
        let (trial, heal) = (trial::due(service, settings), heal::due(service, settings));
        // Only one procedure is returned, so urgent ones take precedence.
        let urgent = |procedure: &Procedure| !procedure.can_wait;
        let first = trial.clone().filter(urgent).or_else(|| heal.clone().filter(urgent));
        first.or(trial).or_else(|| declare::due(service, settings)).or(heal)
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        let settings = Settings::of(service.spec);
        match procedure.name.as_str() {
            trial::NAME => trial::proceed(service, settings, answers),
            heal::NAME => heal::proceed(service, answers),
            _ => declare::proceed(service, settings, procedure, answers),
        }
    }

    /// `declare` and `try-image` resume with one ready member: the others may be down for days, and a
    /// corrected spec may have fixed the cause.
    fn resumes_automatically(&self, service: &ServiceFacts<'_>, procedure: &Procedure) -> bool {
        match procedure.name.as_str() {
            declare::NAME | trial::NAME => service.members.iter().any(parts::is_ready),
            _ => heal::can_resume(service),
        }
    }
}

impl SecretRotation for S3 {
    fn rotation(&self, _spec: &ServiceSpec, what: &str) -> Result<Rotation, Reason> {
        Ok(declare::rotation(what))
    }

    fn introduce(&self, service: &ServiceFacts<'_>, secrets: &[String]) -> Vec<(String, TaskDraft)> {
        declare::introduce(service, Settings::of(service.spec), secrets)
    }

    fn overlap(&self) -> Option<Overlap> {
        Some(Overlap::InterimLogin)
    }

    /// A policy that refers to the user's name would give an interim user other rights.
    fn can_overlap(&self, spec: &ServiceSpec, user: &str, _member: &Rendered) -> bool {
        let settings = Settings::of(spec);
        let policy =
            settings.users.iter().find(|it| it.name == user).and_then(|it| settings.policies.get(&it.policy));
        policy.is_some_and(|policy| !policy.to_string().contains("aws:user"))
    }

    fn set_interim(&self, service: &ServiceFacts<'_>, user: &str, exists: bool) -> Option<TaskDraft> {
        declare::set_interim(service, Settings::of(service.spec), user, exists)
    }

    fn is_interim_set(&self, outcome: &TaskOutcome) -> bool {
        declare::failure(outcome).is_none()
    }
}

impl Drillable for S3 {
    fn writer(&self) -> WriterEngine {
        WriterEngine::S3
    }

    fn is_repaired_afterwards(&self, cause: &Reason) -> bool {
        cause.code() == reason::awaits_heal("").code()
    }

    fn writes_as(&self, spec: &ServiceSpec) -> Result<Option<String>, Reason> {
        let settings = Settings::of(spec);
        let user = settings.writer().ok_or_else(reason::no_drill_user)?;
        Ok(Some(user.name.clone()))
    }
}

impl Provider for S3 {
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint> {
        let settings = Settings::of(spec);
        let known = settings.users.iter().find(|known| user.is_none_or(|user| user == known.name));
        let Some(user) = known else { return Vec::new() };
        let servers = proxies(children).unwrap_or(peers);
        let (scheme, port, console, options) = match tls::offered(settings.tls, servers) {
            true => ("https", TLS_PORT, CONSOLE_TLS_PORT, format!("?ca_bundle={}", tls::CA)),
            false => ("http", PORT, CONSOLE_PORT, String::new()),
        };
        // One URL per address, because browsers do not accept a list.
        let consoles = servers.iter().map(|peer| {
            let entrance = peer.addresses.get(&settings.console_network).copied();
            let address = entrance.unwrap_or_else(|| parts::address(peer, &settings.network));
            Endpoint { role: CONSOLE.to_owned(), url: format!("{scheme}://{address}:{console}") }
        });
        let addresses: Vec<String> = servers
            .iter()
            .map(|peer| format!("{}:{port}", parts::address(peer, &settings.network)))
            .collect();
        let secret = render::secret(name, &format!("user-{}", user.name));
        let url = format!(
            "{scheme}://{}:${{secret:{secret}}}@{}/{}{options}",
            user.name,
            addresses.join(","),
            user.bucket.as_deref().unwrap_or_default()
        );
        let programs = ["write", "read"].map(|role| Endpoint { role: role.to_owned(), url: url.clone() });
        programs.into_iter().chain(consoles).collect()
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

    fn front(&self, name: &Name, spec: &ServiceSpec, members: &[Peer]) -> Front {
        front::front(name, spec, members)
    }

    fn shown_by<'a>(&self, peers: &'a [Peer], children: &'a BTreeMap<Name, Vec<Peer>>) -> &'a [Peer] {
        proxies(children).unwrap_or(peers)
    }
}
