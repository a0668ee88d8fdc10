//! The kind `exporter`: a sidecar for each member of another service that exposes its metrics to Prometheus, or relays
//! those that members expose themselves. Nothing waits for it, and nothing is stopped or moved because of it.

pub mod gateway;
pub mod relay;
mod render;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use muster_model::ids::{MemberId, Name};
use muster_model::observed::MemberStatus;
use muster_model::plan::{Class, Rendered};
use muster_model::reason::Reason;
use muster_model::spec::{FailureDomain, PlaceSpec, PlatformSpec, ServiceSpec};
use muster_model::view::{Health, HealthWord};
use muster_state::model::observed::Observed;
use muster_state::state::ChildOrder;
use serde_json::json;

use self::relay::Page;
use crate::kind::metrics::{self, Metrics};
use crate::kind::settings::Fields;
use crate::kind::{
    Child, Endpoint, Kind, Layout, Lifecycle, Peer, Policy, Problem, Provider, RenderContext, ServiceFacts,
    Survivability, UpdateStep, parts,
};

pub use render::AGAIN;
pub use targets::{Exported, exported, is_exporter};

/// The upper bound on a service's members.
const SLOTS_MAX: usize = 1_000;

/// The kind `exporter`.
pub struct Exporter;

/// The settings, which the owner's kind generates.
struct Settings {
    /// The network of the monitored members.
    network: Name,
    /// The network in which the metrics are served.
    readers: Name,
    image: String,
    port: u16,
    slots: Vec<u32>,
    /// The endpoints that a relay forwards. Empty for other exporters.
    pages: Vec<Page>,
}

impl Settings {
    fn of(spec: &ServiceSpec) -> &Self {
        spec.settings.parsed(|| Self::read(spec, None).0)
    }

    fn read(spec: &ServiceSpec, platform: Option<&PlatformSpec>) -> (Self, Vec<Problem>) {
        let mut fields = Fields::new(&spec.settings);
        let network = parts::network(&mut fields, "dbnet", platform);
        let readers = fields.get("readers", "write the name of a network, for example monnet");
        let readers = readers.unwrap_or_else(|| parts::known_name("monnet"));
        let image = parts::image(&mut fields, "image", metrics::IMAGE);
        let port = fields.number("port", 1, u64::from(u16::MAX)).unwrap_or(9187) as u16;
        let slots: Vec<u32> = fields.get("slots", "write the slots of the owner").unwrap_or_default();
        if slots.len() > SLOTS_MAX {
            fields.problem("slots", "too many slots", "write the slots of the owner");
        }
        let pages = fields.get("pages", "write the metrics pages that members expose").unwrap_or_default();
        (Self { network, readers, image, port, slots, pages }, fields.finish())
    }

    /// The scrapers' network comes first, because probes use the first network.
    fn networks(&self) -> Vec<Name> {
        let mut networks = vec![self.readers.clone()];
        networks.extend((self.network != self.readers).then(|| self.network.clone()));
        networks
    }
}

/// The child service with an exporter for each of these slots, listening on `port`.
pub fn child(owner: &ServiceSpec, metrics: &Metrics, network: &Name, slots: Vec<u32>, port: u16) -> Child {
    let own = json!({
        "network": network,
        "readers": metrics.network,
        "image": metrics.image,
        "port": port,
        "slots": slots,
    });
    let spec = ServiceSpec {
        kind: parts::known_name("exporter"),
        // An exporter follows its member, so it is not spread across zones itself.
        place: PlaceSpec { spread: FailureDomain::default(), ..owner.place.clone() },
        survive: None,
        resources: Default::default(),
        update: owner.update.clone(),
        replace_after: None,
        auto_repair: None,
        renamed_from: None,
        corrections: Default::default(),
        backup: None,
        settings: own.as_object().cloned().unwrap_or_default().into(),
        routes: Vec::new(),
    };
    Child { role: parts::known_name(metrics::WHAT), spec, order: ChildOrder::AfterOwner }
}

impl Kind for Exporter {
    fn name(&self) -> &'static str {
        "exporter"
    }

    fn class(&self) -> Class {
        Class::App
    }

    fn validate(&self, name: &Name, spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<Problem> {
        let mut problems = Settings::read(spec, Some(platform)).1;
        problems.extend(parts::validate_resources(spec, 16 * parts::MIB));
        problems.extend(parts::refuse_standalone(
            name,
            platform,
            "exporter",
            "write `metrics: true` in the service to be monitored",
        ));
        problems
    }

    fn policy(&self, _spec: &ServiceSpec) -> Policy {
        Policy { sidecar: true, ..Policy::DEFAULT }
    }

    fn layout(&self, _name: &Name, spec: &ServiceSpec) -> Layout {
        let settings = Settings::of(spec);
        Layout {
            slots: settings.slots.len() as u32,
            networks: settings.networks(),
            numbers: settings.slots.clone(),
            apart: Vec::new(),
            limits: parts::limits(spec, &render::LIMITS),
            one_per_host: false,
            never_with: Vec::new(),
            host_ports: Vec::new(),
            has_data: false,
            exclusive: false,
        }
    }

    fn uses(&self, spec: &ServiceSpec) -> Vec<Name> {
        Settings::of(spec).pages.clone().into_iter().map(|page| page.service).collect()
    }

    fn render(&self, context: &RenderContext<'_>) -> Rendered {
        render::render(context, Settings::of(context.spec))
    }

    /// An exporter is ready if it responds. Its metrics show whether it can reach its member.
    fn interpret(&self, _spec: &ServiceSpec, status: &MemberStatus) -> Observed {
        let mut seen = parts::observed(status);
        seen.ready = seen.running && parts::answer(status, "alive").is_some_and(|answer| answer.ok);
        seen.caught_up = seen.ready;
        seen
    }

    /// At worst degraded, because the monitored service is not affected.
    fn health(&self, service: &ServiceFacts<'_>) -> Health {
        let health = parts::stateless_health(service);
        let word = match health.word {
            HealthWord::Critical | HealthWord::Down => HealthWord::Degraded,
            other => other,
        };
        parts::health(word, health.reasons)
    }

    fn survivability(&self, _service: &ServiceFacts<'_>) -> Survivability {
        Survivability::default()
    }

    fn provider(&self) -> Option<&dyn Provider> {
        Some(self)
    }
}

impl Lifecycle for Exporter {
    fn next_update(&self, service: &ServiceFacts<'_>) -> UpdateStep {
        parts::one_at_a_time(service, |member| self.may_stop(service, member))
    }

    fn may_stop(&self, _service: &ServiceFacts<'_>, _member: MemberId) -> Result<(), Reason> {
        Ok(())
    }
}

impl Provider for Exporter {
    /// The URLs that Prometheus scrapes.
    fn endpoints(
        &self,
        _name: &Name,
        spec: &ServiceSpec,
        peers: &[Peer],
        served: &BTreeMap<Name, Vec<Peer>>,
        _user: Option<&str>,
    ) -> Vec<Endpoint> {
        let settings = Settings::of(spec);
        let url = |peer: &Peer| {
            format!("http://{}:{}/metrics", parts::address(peer, &settings.readers), settings.port)
        };
        let urls: Vec<String> = match settings.pages.is_empty() {
            true => peers.iter().map(url).collect(),
            false => relay::urls(settings, peers, served),
        };
        urls.into_iter().map(|url| Endpoint { role: metrics::WHAT.to_owned(), url }).collect()
    }
}
