//! The kind `gateway`: Traefik on the hosts' public ports, serving the `routes` of other services.

pub mod cookie_filter;
mod document;
pub mod entry;
pub mod login;
mod middleware;
mod plugins;
mod render;
pub mod rollout;
mod routers;
pub mod routes;
mod settings;
#[cfg(test)]
mod tests;
pub mod validate;

pub use render::{HTTPS_PORT, has_loaded};
pub use settings::{Acme, Settings};

use muster_model::ids::{MemberId, Name};
use muster_model::network::Protocol;
use muster_model::observed::{ContainerState, MemberStatus};
use muster_model::plan::{Class, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{GATEWAY_KIND, PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;
use serde_json::Value;

use crate::kind::correction::Correction;
use crate::kind::settings_schema::describe;
use crate::kind::{
    Configurable, HostPort, Kind, Layout, Lifecycle, Policy, Problem, RenderContext, ServiceFacts,
    Survivability, UpdateStep, parts, watchdog,
};

/// The fact of a member whose agent has not inspected or probed it yet, as after a restart of the agent.
pub const UNPROBED: &str = "unprobed";

/// The kind `gateway`.
pub struct Gateway;

impl Kind for Gateway {
    fn name(&self) -> &'static str {
        GATEWAY_KIND
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, _name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 128 * parts::MIB));
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        let is_managed = Settings::of(spec).entry.is_managed();
        let keeps_hosts =
            !is_managed && spec.replace_after.is_none() && Settings::of(spec).trusted_proxies.is_empty();
        Policy { independent_members: true, adds_before_removing: is_managed, keeps_hosts, ..Policy::DEFAULT }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        let ports = [settings.http_port, settings.https_port];
        Layout {
            slots: settings.members(spec),
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: settings.networks.clone(),
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: ports.map(|port| HostPort { port, protocol: Protocol::Tcp }).to_vec(),
            has_data: false,
            exclusive: false,
        }
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render_traced(context.spec, context.routing, super::tracing::gateway::render(context))
    }

    fn corrections(&self, _spec: &ServiceSpec) -> &'static [Correction] {
        &[rollout::CORRECTION]
    }

    fn watchdog(&self, rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_proxy(render::INTERNAL_PORT, render::PROBE, rendered))
    }

    /// Ready = a route of the dynamic configuration responds. Traefik's own ping succeeds without any.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        let answer = parts::answer(status, render::PROBE);
        if status.state == ContainerState::Unknown || seen.running && answer.is_none() {
            seen.facts.insert(UNPROBED.to_owned(), String::new());
        }
        if !seen.running {
            return seen;
        }
        match answer.filter(|answer| answer.ok) {
            Some(answer) => {
                (seen.ready, seen.caught_up) = (true, true);
                seen.facts.insert(render::LOADED.to_owned(), answer.body.chars().take(32).collect());
                seen.facts.extend(rollout::facts(status));
            }
            None if answer.is_some_and(|answer| answer.code.is_some()) => {
                "Traefik has not loaded its routes".clone_into(&mut seen.detail);
            }
            None => "waiting for Traefik to respond".clone_into(&mut seen.detail),
        }
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        parts::stateless_survivability(service)
    }

    fn configurable(&self) -> Option<&dyn Configurable> {
        Some(self)
    }
}

impl Lifecycle for Gateway {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }
}

impl Configurable for Gateway {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn scaled(&self, _spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        Ok(("replicas", Value::from(count)))
    }

    fn remarks(&self, name: &Name, spec: &ServiceSpec) -> Vec<String> {
        let settings = Settings::of(spec);
        let port = settings.http_port;
        let moved = settings.acme.as_ref().is_some_and(|acme| !acme.over_dns) && port != 80;
        let line = || {
            format!(
                "{name}: ACME servers validate on port 80; forward it to port {port} of the gateway hosts"
            )
        };
        moved.then(line).into_iter().collect()
    }
}
