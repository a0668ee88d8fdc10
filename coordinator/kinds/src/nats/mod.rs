//! The `nats` kind: NATS with JetStream. Servers replicate streams with Raft, and are changed one at a time.

mod connection;
mod forget;
mod metrics;
mod monitor;
mod reason;
mod render;
mod restriction;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::{MemberStatus, TaskOutcome};
use muster_model::plan::{Class, Guard, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use muster_state::model::procedure::Procedure;
use serde_json::Value;

use self::settings::Settings;
use crate::kind::connection::{Connection, Entrance, ServiceAddress};
use crate::kind::metrics::Source;
use crate::kind::monitor::{Monitor, blocked_update};
use crate::kind::restriction::Restriction;
use crate::kind::settings_schema::describe;
use crate::kind::{
    Child, Configurable, Endpoint, Kind, Layout, Lifecycle, MemberFacts, Peer, Policy, Problem,
    ProcedureStep, Procedures, Provider, RenderContext, SecretNeed, ServiceFacts, Survivability, UpdateStep,
    parts, quorum, watchdog,
};

/// The length limit of a server's error message in its status, in characters.
const WHY_MAX: usize = 120;
/// Fact key: the server has disabled its streams, as it does on a full disk. Only a restart enables them again.
const OFF: &str = "streams-off";
/// Fact key: the server responds but is not healthy, and may only be waiting for its peers.
const WAITS: &str = "waits";

/// The kind `nats`.
pub struct Nats;

impl Kind for Nats {
    fn name(&self) -> &'static str {
        "nats"
    }

    fn class(&self) -> Class {
        Class::Engine
    }

    fn validate(&self, _name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 64 * parts::MIB));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy { elects_leader: true, ..Policy::DEFAULT }
    }

    fn children(&self, _name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        metrics::child(spec, Settings::of(spec)).into_iter().collect()
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.members,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: vec![settings.network.clone()],
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: true,
            // A server has a vote in each of its streams until it is removed as a peer.
            exclusive: true,
        }
    }

    fn secrets(&self, name: &Name, spec: &ServiceSpec) -> Vec<SecretNeed> {
        let users = &Settings::of(spec).users;
        let own = ["route", "system"].map(str::to_owned);
        own.into_iter()
            .chain(users.iter().map(|user| format!("user-{user}")))
            .map(|what| SecretNeed { name: render::secret(name, &what) })
            .collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    fn watchdog(&self, _rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_server(render::CLIENT_PORT, &["health"]))
    }

    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        if !seen.running {
            return seen;
        }
        let streams = parts::answer_json(status, "streams").unwrap_or_default();
        let me = parts::member_name(&status.slot.service, status.slot.index, status.member);
        let leader = streams.pointer("/meta_cluster/leader").and_then(|leader| leader.as_str());
        seen.role = leader.map(|leader| if leader == me { "leader" } else { "follower" }.to_owned());
        seen.facts.extend(forget::counted(&streams).map(|counted| (forget::COUNTED.to_owned(), counted)));
        let health = parts::answer(status, "health");
        seen.ready = health.is_some_and(|answer| answer.ok);
        seen.caught_up = seen.ready;
        let off = !seen.ready && streams["disabled"] == true;
        seen.facts.extend(off.then(|| (OFF.to_owned(), "yes".to_owned())));
        let waits = !seen.ready && !off && health.is_some();
        seen.facts.extend(waits.then(|| (WAITS.to_owned(), "yes".to_owned())));
        seen.detail = match health {
            Some(answer) if answer.ok => String::new(),
            _ if off => format!(
                "JetStream is disabled, usually because the disk was full; free disk space, then run `muster service restart {}`",
                status.slot
            ),
            Some(answer) => match health_error(&answer.body) {
                Some(why) => format!("JetStream is not ready: {why}"),
                None => "JetStream is not ready".to_owned(),
            },
            None => "not responding".to_owned(),
        };
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        quorum::health(service)
    }

    fn detail(&self, service: &ServiceFacts<'_>) -> Vec<String> {
        forget::left(service).into_iter().collect()
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        let may_lose = "messages that are not stored in a stream, and single-replica streams if their server's disk fails";
        Survivability { may_lose: may_lose.to_owned(), ..quorum::survivability(service) }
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

    fn procedures(&self) -> Option<&dyn Procedures> {
        Some(self)
    }

    fn provider(&self) -> Option<&dyn Provider> {
        Some(self)
    }
}

impl Lifecycle for Nats {
    fn account_action(&self) -> Option<&'static str> {
        Some("reload")
    }

    fn is_formed(&self, service: &ServiceFacts<'_>) -> bool {
        quorum::has_majority(service)
    }

    /// The initial members start once all are placed.
    fn may_start(&self, service: &ServiceFacts<'_>, _slot: u32) -> Result<(), Reason> {
        quorum::all_placed(service)
    }

    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        blocked_update(self, service)
            .unwrap_or_else(|| parts::one_at_a_time(service, |member| self.may_stop(service, member)))
    }

    /// A server with disabled streams may always be stopped, so that two of them do not wait for each other.
    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        let is_off = |m: &MemberFacts| m.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(OFF));
        if service.members.iter().any(|m| m.member == member && is_off(m)) {
            return Ok(());
        }
        parts::others_ready(service, member)
    }

    fn stop_guard(&self, context: &RenderContext<'_>) -> Option<Guard> {
        let network = &Settings::of(context.spec).network;
        quorum::stop_guard(context, network, render::MONITOR_PORT, render::HEALTH)
    }

    /// Without a quorum, all other servers with data must be running first, or the empty ones could agree that no streams
    /// exist. With a quorum they cannot, so two lost servers of five do not block each other.
    fn may_replace(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        if quorum::has_majority(service) {
            return Ok(());
        }
        let runs = |other: &MemberFacts| other.seen.as_ref().is_some_and(|seen| seen.running);
        let away = service.members.iter().find(|m| m.member != member && !m.lost && !runs(m));
        away.map_or(Ok(()), |away| Err(parts::why_not_ready(service, away)))
    }
}

impl Configurable for Nats {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    /// A standalone server cannot join a cluster, and scaling down would lose streams that have no other replica.
    fn may_become(&self, name: &Name, old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Problem> {
        let (old, new) = (Settings::of(old).members, Settings::of(new).members);
        if old == new || (old > 1 && new > old) {
            return Ok(());
        }
        let message = format!("`{name}` cannot be scaled from {old} to {new} members: streams would be lost");
        Err(Problem::new("members", message, "create a new service and copy the streams to it"))
    }

    fn scaled(&self, _spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        Ok(("members", Value::from(count)))
    }
}

impl Procedures for Nats {
    fn due(&self, service: &ServiceFacts<'_>) -> Option<Procedure> {
        forget::due(service)
    }

    fn proceed(
        &self,
        service: &ServiceFacts<'_>,
        procedure: &Procedure,
        answers: &[(String, TaskOutcome)],
    ) -> ProcedureStep {
        forget::proceed(service, procedure, answers)
    }
}

impl Provider for Nats {
    fn endpoints(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        _children: &BTreeMap<Name, Vec<Peer>>,
        user: Option<&str>,
    ) -> Vec<Endpoint> {
        let settings = Settings::of(spec);
        let known = |user: &&str| settings.users.iter().any(|known| known == user);
        let Some(user) = user.or_else(|| settings.users.first().map(String::as_str)).filter(known) else {
            return Vec::new();
        };
        let password = format!("${{secret:{}}}", render::secret(name, &format!("user-{user}")));
        let server = |peer: &Peer| {
            let address = parts::address(peer, &settings.network);
            format!("nats://{user}:{password}@{address}:{}", render::CLIENT_PORT)
        };
        let servers: Vec<String> = peers.iter().map(server).collect();
        vec![Endpoint { role: "write".to_owned(), url: servers.join(",") }]
    }

    fn addresses(
        &self,
        name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        _children: &BTreeMap<Name, Vec<Peer>>,
    ) -> Vec<ServiceAddress> {
        connection::addresses(name, Settings::of(spec), peers)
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

    fn metrics(&self, name: &Name, spec: &ServiceSpec, member: &Peer) -> Option<Source> {
        Some(metrics::source(name, Settings::of(spec), member))
    }
}

/// The error message in a response of `/healthz`.
fn health_error(body: &str) -> Option<String> {
    let answer: Value = serde_json::from_str(body).ok()?;
    Some(answer["error"].as_str()?.chars().take(WHY_MAX).collect())
}
