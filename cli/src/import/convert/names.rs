//! Valid and unique names for services, secrets and volumes, and the host names that stood for each service.

use std::collections::{BTreeMap, BTreeSet};

use crate::import::compose::node::Node;
use crate::import::model::Text;

/// Leaves room for the suffixes of child services.
const LEN_MAX: usize = 44;
/// Suffixes of the names that a database takes for itself.
const CHILD_ROLES: [&str; 6] = ["proxy", "etcd", "read", "arbitrator", "metrics", "relay"];

/// A valid name that resembles `text`; `fallback` if nothing of it is left.
pub fn valid(text: &str, fallback: &str) -> String {
    let lower = text.to_ascii_lowercase();
    let words: Vec<&str> =
        lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let mut name = words.join("-");
    name.truncate(LEN_MAX);
    if name.is_empty() { fallback.to_owned() } else { name.trim_end_matches('-').to_owned() }
}

/// `name`, or the first of `name-2`, `name-3` and so on that is free.
pub fn unique(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (2_u32..).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned()).chain(numbered).find(|name| !is_taken(name)).unwrap_or_default()
}

#[derive(Debug, Default)]
pub struct Names {
    /// By Compose service.
    assigned: BTreeMap<String, String>,
    /// By host name, in lower case.
    hosts: BTreeMap<String, String>,
    taken: BTreeSet<String>,
}

impl Names {
    /// Names the services. Those marked as databases go first, since they also take names for their children.
    pub fn assign(services: &[(&Node, bool)]) -> Self {
        let mut names = Self { taken: BTreeSet::from(["names".to_owned()]), ..Self::default() };
        let mut ordered = services.to_vec();
        let is_renamed = |node: &Node| valid(&node.origin.service, "") != node.origin.service;
        ordered
            .sort_by_key(|(node, is_database)| (!is_database, is_renamed(node), node.origin.service.len()));
        for (node, is_database) in ordered {
            let name = names.reserve(&valid(&node.origin.service, "service"));
            names
                .taken
                .extend(CHILD_ROLES.iter().filter(|_| is_database).map(|role| format!("{name}-{role}")));
            names.hosts.insert(node.origin.service.to_ascii_lowercase(), name.clone());
            names.assigned.insert(node.origin.service.clone(), name);
        }
        for (node, _) in services {
            let aliases =
                node.open_entries("networks").iter().flat_map(|(_, network)| network.take_items("aliases"));
            for alias in aliases.chain(node.peek("container_name")).chain(node.peek("hostname")) {
                // A public name in `hostname` means the site, not the container.
                if !alias.text().contains('.') || alias.origin.key != "hostname" {
                    names.alias(&alias.text(), &node.origin.service);
                }
            }
            for link in node.peek_items("links") {
                if let Some((service, alias)) = link.text().split_once(':') {
                    names.alias(alias, service);
                }
            }
        }
        names
    }

    fn alias(&mut self, alias: &str, service: &str) {
        if let Some(name) = self.assigned.get(service).filter(|_| alias != "localhost") {
            self.hosts.entry(alias.to_ascii_lowercase()).or_insert_with(|| name.clone());
        }
    }

    pub fn reserve(&mut self, wanted: &str) -> String {
        let name = unique(wanted, |name| self.taken.contains(name));
        self.taken.insert(name.clone());
        name
    }

    pub fn is_taken(&self, name: &str) -> bool {
        self.taken.contains(name)
    }

    /// The name of a Compose service, unless it is not in the spec.
    pub fn of(&self, service: &str) -> Option<&str> {
        self.assigned.get(service).map(String::as_str)
    }

    /// The service to which a host name of the project resolved.
    pub fn resolve(&self, host: &str) -> Option<&str> {
        self.hosts.get(&host.to_ascii_lowercase()).map(String::as_str)
    }

    /// The services that a text names as hosts, by their old or new names.
    pub fn services_in(&self, text: &Text) -> Vec<&str> {
        let hosts =
            super::scan::hosts(&text.name, &text.value).into_iter().map(|host| &text.value[host.name]);
        hosts
            .filter_map(|host| self.resolve(host).or_else(|| self.taken.get(host).map(String::as_str)))
            .collect()
    }

    /// Whether this was or is the name of a service.
    pub fn is_internal(&self, host: &str) -> bool {
        self.resolve(host).is_some() || self.is_taken(host)
    }
}
