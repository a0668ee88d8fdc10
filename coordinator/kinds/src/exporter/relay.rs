//! Relays forward the members' own metrics endpoints, so that a scraper can reach nothing else on those ports.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use muster_model::ids::Name;
use muster_model::plan::OnChange;
use muster_model::spec::{ServiceSpec, Size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::render::AGAIN;
use super::{Settings, child as exporters};
use crate::haproxy;
use crate::kind::metrics::{Metrics, Source};
use crate::kind::{Child, Peer, Used, parts};

const PORT: u16 = 9290;
/// Enough for a single-threaded proxy. Other exporters need more.
const MEMORY: Size = Size(32 * parts::MIB);
/// The relay's configuration file.
const FILE: &str = "/muster/relay.cfg";
const TEMPLATE: &str = include_str!("relay.cfg");

/// A metrics endpoint that each member of a service has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Page {
    /// A service in the relays' service group.
    pub service: Name,
    /// The component that serves it, such as `etcd` or `patroni`.
    pub engine: Name,
    pub port: u16,
    pub path: String,
    /// All members serve the same metrics, so only one is scraped.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub common: bool,
}

impl Page {
    /// `/metrics` of a service's members.
    pub fn new(service: Name, engine: &str, port: u16) -> Self {
        let (engine, path) = (parts::known_name(engine), "/metrics".to_owned());
        Self { service, engine, port, path, common: false }
    }

    /// `/metrics` of a child service's members. `None` if the child's name would be invalid.
    pub fn of_child(owner: &Name, role: &str, engine: &str, port: u16) -> Option<Self> {
        let service = Name::new(format!("{owner}-{role}")).ok()?;
        Some(Self::new(service, engine, port))
    }

    /// The relay's path for the member in this slot.
    pub(super) fn at(&self, slot: u32) -> String {
        format!("/{}/{}/{slot}", self.engine, self.service)
    }
}

/// The child service with a relay next to each of these slots. Every relay forwards all endpoints.
pub fn child(
    owner: &ServiceSpec,
    metrics: &Metrics,
    network: &Name,
    image: &str,
    slots: Vec<u32>,
    pages: Vec<Page>,
) -> Child {
    let metrics = Metrics { image: image.to_owned(), ..metrics.clone() };
    let mut child = exporters(owner, &metrics, network, slots, PORT);
    child.spec.resources.memory = Some(MEMORY);
    child.spec.settings.insert("pages".to_owned(), json!(pages));
    Child { role: parts::known_name("relay"), ..child }
}

/// The relays of a service in which only the proxies have metrics endpoints.
pub fn of_proxies(name: &Name, owner: &ServiceSpec, metrics: &Metrics, network: &Name, image: &str) -> Child {
    child(owner, metrics, network, image, vec![1, 2], haproxy::page(name).into_iter().collect())
}

pub(super) fn source(settings: &Settings, served: &BTreeMap<Name, Used<'_>>) -> Source {
    let (mut ways, mut members) = (String::new(), String::new());
    for page in &settings.pages {
        for peer in served.get(&page.service).into_iter().flat_map(|service| &service.peers) {
            let (at, address) = (page.at(peer.slot), parts::address(peer, &settings.network));
            let name = at.trim_start_matches('/').replace('/', ":");
            let _ = writeln!(ways, "    use_backend {name} if {{ path {at} }}");
            let _ = write!(
                members,
                "\nbackend {name}\n    http-request set-path {}\n    server member {address}:{}\n",
                page.path, page.port
            );
        }
    }
    let config = TEMPLATE
        .replace("@PORT@", &PORT.to_string())
        .replace("@WAYS@\n", &ways)
        .replace("@MEMBERS@\n", &members);
    Source {
        command: ["/usr/sbin/haproxy", "-db", "-f", FILE].map(str::to_owned).to_vec(),
        env: BTreeMap::new(),
        files: vec![parts::file(FILE, config, 0o444, OnChange::Reload(AGAIN.to_owned()))],
        alive: Some("/alive"),
    }
}

/// The scrape URLs. Each prefers the relay on its member's host, so that it does not depend on another host.
pub(super) fn urls(settings: &Settings, relays: &[Peer], served: &BTreeMap<Name, Vec<Peer>>) -> Vec<String> {
    let mut urls = Vec::new();
    for page in &settings.pages {
        let members = served.get(&page.service).into_iter().flatten();
        for member in members.take(if page.common { 1 } else { usize::MAX }) {
            let Some(relay) = nearest(relays, member) else { continue };
            let address = parts::address(relay, &settings.readers);
            urls.push(format!("http://{address}:{}{}", settings.port, page.at(member.slot)));
        }
    }
    urls
}

/// The relay through which a member's pages are read.
pub(super) fn nearest<'a>(relays: &'a [Peer], member: &Peer) -> Option<&'a Peer> {
    let here = relays.iter().find(|relay| relay.host == member.host);
    here.or_else(|| relays.get(member.slot as usize % relays.len().max(1)))
}
