//! The kind `app`: runs any container image, stateless or with simple volumes.

#[cfg(test)]
mod container_tests;
mod interim;
mod jobs;
mod literal_secrets;
mod mounts;
mod oidc;
mod probe;
mod reason;
#[cfg(test)]
mod reference_tests;
pub(super) mod references;
mod relaxations;
pub(super) mod render;
mod routable;
pub(super) mod settings;
#[cfg(test)]
mod tests;
mod unresolved;

use std::collections::BTreeSet;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, PortSpec, Rendered, Watchdog};
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;

pub use self::interim::{UserSource, interim_logins, user_source};
pub use self::jobs::one_off_job;
pub use self::mounts::{mounted_paths, volumes};
pub use self::settings::AppVolume;
use self::settings::{AppProbe, Settings};
pub use self::unresolved::empty_references;
use muster_model::reason::Reason;
use muster_state::model::observed::Observed;
use serde_json::Value;

use crate::kind::prerequisites::Prerequisites;
use crate::kind::settings_schema::describe;
use crate::kind::{
    Child, Configurable, Correction, HostPort, Kind, Layout, Lifecycle, Policy, Problem, RenderContext,
    ServiceFacts, Survivability, UpdateStep, crash_hint, parts, watchdog,
};

/// The kind `app`.
pub struct App;

/// The command of an app or a job; empty for that of its image.
#[must_use]
pub fn command(spec: &ServiceSpec) -> Vec<String> {
    Settings::of(spec).command.clone()
}

impl Kind for App {
    fn name(&self) -> &'static str {
        "app"
    }

    fn class(&self) -> Class {
        Class::App
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let (settings, mut problems) = Settings::read(spec, Some(platform));
        // Its paths are by index, which an unreadable entry would shift.
        if problems.iter().all(|problem| !problem.path.starts_with("volumes")) {
            problems.extend(settings::check_shared(name, &settings, platform));
            problems.extend(settings::check_standby(&settings, platform));
        }
        problems.extend(super::tracing::app::port_conflict(spec, &settings));
        problems.extend(settings::check_host(spec, &settings, platform));
        problems.extend(parts::validate_resources(spec, 0));
        problems.extend(jobs::validate(name, spec, platform));
        problems.extend(settings::check_strategy(spec, &settings));
        problems.extend(oidc::validate(name, spec));
        problems
    }

    fn policy(&self, spec: &ServiceSpec) -> Policy {
        let settings = Settings::of(spec);
        Policy {
            independent_members: true,
            changes_networks: true,
            probe_headers: matches!(&settings.probe, Some((AppProbe::Http { origin, .. }, ..)) if origin.is_set()),
            per_host: settings.host.per_host,
            standby: settings.standby,
            ..Policy::DEFAULT
        }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        Settings::of(spec).layout(spec)
    }

    fn children(&self, name: &Name, spec: &ServiceSpec) -> Vec<Child> {
        jobs::children(name, spec)
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        Settings::of(spec).used_services()
    }

    fn startup_secrets(&self, spec: &ServiceSpec, platform: &PlatformSpec) -> BTreeSet<String> {
        Settings::of(spec).startup_secrets(platform)
    }

    fn volume_owners(&self, spec: &ServiceSpec) -> Vec<Name> {
        Settings::of(spec).volume_owners()
    }

    fn logins(&self, spec: &ServiceSpec) -> Vec<(Name, Option<String>)> {
        Settings::of(spec).uses.iter().map(|used| (used.service.clone(), used.user.clone())).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        watchdog::with_app_restarts(render::render(context))
    }

    fn corrections(&self, spec: &ServiceSpec) -> &'static [Correction] {
        let settings = Settings::of(spec);
        match (settings.probe.is_some(), settings.stop.signal.is_empty()) {
            (true, true) => &[watchdog::APP_RESTARTS, render::IMAGE_STOP_SIGNAL],
            (true, false) => &[watchdog::APP_RESTARTS],
            (false, true) => &[render::IMAGE_STOP_SIGNAL],
            (false, false) => &[],
        }
    }

    fn watchdog(&self, rendered: &Rendered) -> Option<Watchdog> {
        watchdog::of_app(rendered)
    }

    /// A member is ready if its probe succeeds or, without a probe, if it is running.
    fn interpret(&self, spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        if !seen.running {
            return crash_hint::explained(seen, status);
        }
        match &Settings::of(spec).probe {
            Some((check, ..)) => probe::observe(&mut seen, check, status),
            None => seen.ready = true,
        }
        seen.caught_up = seen.ready;
        crash_hint::explained(seen, status)
    }

    fn carry_over(&self, last: &Observed, seen: Observed) -> Observed {
        probe::carry_over(last, seen)
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        parts::stateless_survivability(service)
    }

    fn routable(&self) -> Option<&dyn crate::kind::routing::Routable> {
        Some(self)
    }

    fn configurable(&self) -> Option<&dyn Configurable> {
        Some(self)
    }
}

impl Lifecycle for App {
    fn prerequisites<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a Prerequisites> {
        jobs::Rollout::of(spec).prerequisites()
    }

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

    fn canonicalize(&self, spec: &mut ServiceSpec) {
        crate::kind::settings::canonicalize(&mut spec.settings, |fields| {
            drop(Settings::from_fields(fields, None));
        });
        let jobs = spec.settings.get_mut("jobs").and_then(Value::as_object_mut);
        for job in jobs.into_iter().flat_map(|jobs| jobs.values_mut()).filter_map(Value::as_object_mut) {
            crate::kind::settings::canonicalize(job, |fields| {
                settings::command::read_argv(fields, "command");
                settings::command::read_argv(fields, "entrypoint");
            });
        }
    }

    fn complete(&self, spec: &mut ServiceSpec, present: Option<&ServiceSpec>) {
        probe::complete(spec, present);
    }

    fn may_become(&self, name: &Name, old: &ServiceSpec, new: &ServiceSpec) -> Result<(), Problem> {
        let (old, new) = (Settings::of(old), Settings::of(new));
        if old.user == new.user || old.own_volumes().next().is_none() {
            return Ok(());
        }
        let message = format!("the volumes of `{name}` are owned by user {}", old.user);
        Err(Problem::new(
            "user",
            message,
            format!(
                "restore the previous value, or create another service and copy the data; if there is no data yet, \
                 run `muster service remove {name} --keep-data` first"
            ),
        ))
    }

    fn scaled(&self, spec: &ServiceSpec, count: u32) -> Result<(&'static str, Value), Reason> {
        let settings = Settings::of(spec);
        if settings.host.per_host {
            return Err(reason::scale_per_host());
        }
        if count < settings.replicas && !settings.volumes.is_empty() {
            return Err(reason::scale_down_drops_data());
        }
        Ok(("replicas", Value::from(count)))
    }

    fn relaxations(&self, spec: &ServiceSpec) -> Vec<String> {
        relaxations::of(Settings::of(spec))
    }

    fn published_ports(&self, spec: &ServiceSpec) -> Vec<String> {
        let line = |port: &PortSpec| {
            let address = port.publish.filter(|address| !address.ip().is_loopback())?;
            let inside = HostPort { port: port.port, protocol: port.protocol };
            Some(format!("{address} of its hosts -> port {inside}"))
        };
        Settings::of(spec).ports.iter().filter_map(line).collect()
    }

    fn literal_secrets(&self, spec: &ServiceSpec) -> Vec<(String, String)> {
        literal_secrets::of(spec)
    }

    fn requires(&self, spec: &ServiceSpec) -> Vec<Name> {
        let settings = Settings::of(spec);
        let jobs = spec.settings.get("jobs").map(Value::to_string).unwrap_or_default();
        let texts = settings.templates().chain([jobs.as_str()]);
        let used = settings.used_services();
        let referenced = texts.flat_map(references::referenced_services).filter(|name| used.contains(name));
        let provider = settings.oidc.as_ref().and_then(|oidc| oidc.provider.clone());
        referenced.chain(provider).chain(settings.volume_owners()).collect()
    }

    fn warnings(&self, spec: &ServiceSpec) -> Vec<String> {
        unresolved::warnings(spec)
    }
}
