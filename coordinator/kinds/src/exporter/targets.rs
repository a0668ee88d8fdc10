//! The pages that an exporter or relay service serves, for discovery. They are those that `muster metrics` lists.

use muster_model::ids::{MemberId, Name};
use muster_model::spec::ServiceSpec;

use super::{Exporter, Settings, relay};
use crate::kind::discovery::{DEFAULT_PATH, MetricsPage};
use crate::kind::{Kind as _, Peer};

/// One page about one member of an engine.
pub struct Exported {
    /// The exporter or relay.
    pub server: MemberId,
    /// Where it serves the page.
    pub at: MetricsPage,
    /// The program that the page describes.
    pub engine: Name,
    /// The member that it describes.
    pub subject: MemberId,
}

/// Whether a service consists of exporters or relays.
#[must_use]
pub fn is_exporter(spec: &ServiceSpec) -> bool {
    spec.kind.as_str() == Exporter.name()
}

/// The pages of the `servers` of such a service. `owner` is its owner's name and kind.
pub fn exported(
    spec: &ServiceSpec,
    (owner, kind): (&Name, &Name),
    servers: &[Peer],
    members_of: impl Fn(&Name) -> Vec<Peer>,
) -> Vec<Exported> {
    let settings = Settings::of(spec);
    let page = |server: &Peer, path: String, engine: &Name, subject: &Peer| Exported {
        server: server.member,
        at: MetricsPage { port: settings.port, path },
        engine: engine.clone(),
        subject: subject.member,
    };
    if settings.pages.is_empty() {
        let beside = |subject: &Peer| {
            let server = servers.iter().find(|server| server.slot == subject.slot)?;
            Some(page(server, DEFAULT_PATH.to_owned(), kind, subject))
        };
        return members_of(owner).iter().filter_map(beside).collect();
    }
    let mut all = Vec::new();
    for relayed in &settings.pages {
        for subject in members_of(&relayed.service).iter().take(if relayed.common { 1 } else { usize::MAX }) {
            let server = relay::nearest(servers, subject);
            all.extend(server.map(|server| page(server, relayed.at(subject.slot), &relayed.engine, subject)));
        }
    }
    all
}
