//! The kind `app`: runs any container image, stateless or with simple volumes.

mod reason;
pub(super) mod render;
pub(super) mod settings;
#[cfg(test)]
mod tests;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::Rendered;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;

use self::settings::Settings;
use serde_json::Value;

use crate::kind::settings_schema::describe;
use crate::kind::{
    Configurable, HostPort, Kind, Layout, Lifecycle, Policy, Problem, RenderContext, ServiceFacts,
    Survivability, UpdateStep, parts,
};
use crate::model::observed::Observed;
use muster_model::reason::Reason;

/// The kind `app`.
pub struct App;

impl Kind for App {
    fn name(&self) -> &'static str {
        "app"
    }

    fn validate(&self, _name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::judge_resources(spec, 0));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy { independent_members: true, ..Policy::DEFAULT }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        let published = settings.ports.iter().filter_map(|port| {
            port.publish.map(|address| HostPort { port: address.port(), protocol: port.protocol })
        });
        let host_ports: Vec<HostPort> = published.collect();
        let has_data = !settings.volumes.is_empty();
        Layout {
            slots: settings.replicas,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: settings.networks.clone(),
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: !host_ports.is_empty(),
            never_with: Vec::new(),
            host_ports,
            has_data,
            exclusive: has_data,
        }
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        Settings::of(spec).uses.clone().into_iter().map(|used| used.service).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context)
    }

    /// Ready = its probe succeeds, or, without one, it runs.
    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        if !seen.running {
            return seen;
        }
        let answer = parts::answer(status, "ready").map(|answer| answer.ok);
        seen.ready = match Settings::of(spec).probe {
            Some(_) => answer == Some(true),
            None => true,
        };
        if !seen.ready {
            seen.detail =
                if answer.is_some() { "health check fails" } else { "waiting for the first health check" }
                    .to_owned();
        }
        seen.caught_up = seen.ready;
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

impl Lifecycle for App {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }
}

impl Configurable for App {
    fn schema(&self) -> Value {
        describe(|fields| drop(Settings::from_fields(fields, None)))
    }

    fn may_become(&self, name: &Name, old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Problem> {
        let (old, new) = (Settings::of(old), Settings::of(new));
        if old.user == new.user || old.volumes.is_empty() {
            return Ok(());
        }
        let message = format!("the volumes of `{name}` are owned by user {}", old.user);
        Err(Problem::new(
            "user",
            message,
            "restore the previous value, or create another service and copy the data",
        ))
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        let settings = Settings::of(spec);
        if count < settings.replicas && !settings.volumes.is_empty() {
            return Err(reason::scale_down_drops_data());
        }
        Ok(("replicas", Value::from(count)))
    }

    fn costs(&self, name: &Name, present: &ServiceSpec, written: &ServiceSpec) -> Vec<String> {
        let (present, written) = (Settings::of(present), Settings::of(written));
        let leave = present.replicas.saturating_sub(written.replicas);
        let line =
            || format!("{name}: {leave} members will be removed, and their data quarantined on their hosts");
        let aside = (leave > 0 && !present.volumes.is_empty()).then(line);
        // A volume is known by its name: under another one it begins empty.
        let left =
            present.volumes.iter().filter(|old| written.volumes.iter().all(|new| new.name != old.name));
        let unused = left.map(|old| {
            format!(
                "{name}: volume `{}` will no longer be mounted; its data stays on the host, unused",
                old.name
            )
        });
        aside.into_iter().chain(unused).collect()
    }
}
