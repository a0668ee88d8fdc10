//! The kind `haproxy`: stable addresses that route to another service's healthy members. The owner defines the listeners.

mod defaults_1;
mod render;
mod sessions;
#[cfg(test)]
mod tests;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered, Watchdog};
use muster_model::reason::Reason;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Health;
use muster_state::model::observed::Observed;

use super::exporter::relay::Page;
use crate::kind::correction::Correction;
use crate::kind::defaults::Defaults;
use crate::kind::front::{CONNECTIONS, CONNECTIONS_MAX, CONNECTIONS_MIN};
use crate::kind::publish::{self, Publish};
use crate::kind::settings::Fields;
use crate::kind::{
    Kind, Layout, Lifecycle, Policy, Problem, RenderContext, ServiceFacts, Survivability, UpdateStep, parts,
    watchdog,
};

pub use self::render::HEALTH_PORT;

/// The image if the spec names none.
pub const IMAGE: &str = "muster/haproxy:2.6";

/// The image of a service's proxies if its spec names none.
pub(crate) fn image(defaults: Defaults) -> &'static str {
    defaults_1::image(defaults).unwrap_or("muster/haproxy:3.0")
}

/// The length limit of the write check's response in a member's status.
const DETAIL_MAX: usize = 40;

/// The metrics endpoint of a service's proxies. `None` if the child service's name would be invalid.
pub fn page(owner: &Name) -> Option<Page> {
    Page::of_child(owner, "proxy", "haproxy", HEALTH_PORT)
}

/// The kind `haproxy`.
pub struct Haproxy;

struct Settings {
    replicas: u32,
    network: Name,
    /// A second network that they join, for the listeners that are open there.
    entrance: Option<Name>,
    image: String,
    /// The port that they publish for their owner.
    publish: Option<Publish>,
    defaults: Defaults,
    /// The number of connections that each listener accepts.
    connections: u64,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let replicas = fields.number("replicas", 1, 9).unwrap_or(2) as u32;
        let network = parts::network(&mut fields, "dbnet", platform);
        let entrance = fields.get("entrance", "write the name of a network");
        let image = parts::image(&mut fields, "image", IMAGE);
        let publish = fields.get(publish::KEY, "set `publish` in the parent service");
        let defaults = Defaults::read(&mut fields);
        let connections =
            fields.number(CONNECTIONS, CONNECTIONS_MIN, CONNECTIONS_MAX).unwrap_or(CONNECTIONS_MIN);
        (Self { replicas, network, entrance, image, publish, defaults, connections }, fields.finish())
    }
}

impl Kind for Haproxy {
    fn name(&self) -> &'static str {
        "haproxy"
    }

    fn class(&self) -> Class {
        Class::Control
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 32 * parts::MIB));
        problems.extend(parts::refuse_standalone(
            name,
            platform,
            "haproxy",
            "remove it: a service that needs a proxy creates its own",
        ));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy {
            // An outgoing member may receive writes until it is retired.
            follows_outgoing: true,
            // 1: the request filter of S3, `/primary`, and no shutdown of sessions that are still connecting.
            // 2: replicas are rarely checked for the primary role while the primary passes its checks.
            file_revision: 2,
            ..Policy::DEFAULT
        }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.replicas,
            numbers: Vec::new(),
            apart: Vec::new(),
            networks: std::iter::once(settings.network.clone()).chain(settings.entrance.clone()).collect(),
            limits: render::limits(spec, settings),
            one_per_host: true,
            never_with: Vec::new(),
            host_ports: publish::host_ports(settings.publish.as_ref()),
            has_data: false,
            exclusive: false,
        }
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, Settings::of(context.spec))
    }

    /// The spec of a proxy does not name its owner's kind. A correction that changes nothing for that kind is never pending.
    fn corrections(&self, _spec: &ServiceSpec) -> &'static [Correction] {
        &[super::s3::CONDITION_FILTER, super::redis::front::READ_REPLICAS]
    }

    fn watchdog(&self, rendered: &Rendered) -> Option<Watchdog> {
        Some(watchdog::of_proxy(HEALTH_PORT, "alive", rendered))
    }

    /// A proxy is ready if it responds. Missing backends count against its owner's health, and do not block its update.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        if !seen.running {
            return seen;
        }
        let ok = |probe| parts::answer(status, probe).map(|answer| answer.ok);
        seen.ready = ok("alive") == Some(true);
        seen.caught_up = seen.ready;
        seen.writes = ok("write");
        if let Some(answer) = parts::answer(status, "write").filter(|answer| seen.ready && !answer.ok) {
            let words: String =
                answer.body.chars().filter(|c| c.is_ascii_alphanumeric() || *c == ' ').collect();
            seen.detail = format!("reports {}", words.get(..DETAIL_MAX).unwrap_or(&words));
        }
        seen
    }

    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        parts::stateless_health(service)
    }

    fn survivability(&self, service: &ServiceFacts<'_>) -> Survivability {
        parts::stateless_survivability(service)
    }
}

impl Lifecycle for Haproxy {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, service: &ServiceFacts<'_>, member: MemberId) -> Result<(), Reason> {
        parts::others_ready(service, member)
    }
}
