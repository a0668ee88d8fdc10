//! The virtual addresses, names and connection files of the services that a member uses (ADR 30).
//! They are computed for each plan and never stored, so they change no rendering.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::{Name, Revision};
use muster_model::network::{Audience, Protocol};
use muster_model::plan::{
    Election, FileSpec, LINKS_FEATURE, Links, OnChange, PARTIAL_FAILURES_FEATURE, VIRTUAL_ADDRESSES,
    VirtualAddress, mark_of,
};

use super::entry::Gateways;
use super::placeholders;
use crate::facts::growth::addressed_spec;
use crate::facts::restore::refuses_clients;
use crate::facts::{child_peers, kind_of, peers_of, rehearsal};
use crate::kind::connection::{Connection, ServiceAddress};
use crate::kind::{CA_SECRET, parts, tls};
use crate::kinds::{Rehearsal, interim_logins};
use crate::state::format::FORMAT_4;
use crate::state::{Member, Rendering, State};

const HOSTS: &str = "/etc/hosts";
/// Present in a rendering whose [`HOSTS`] is Muster's, and not the application's own.
const NAMES: &str = "/muster/names";

/// The links of all members; those of one service and revision are computed once.
pub struct AllLinks<'a> {
    state: &'a State,
    shared: BTreeMap<(&'a Name, Revision), Links>,
    pub(super) gateways: Gateways<'a>,
}

impl<'a> AllLinks<'a> {
    /// Empty while a coordinator of 0.1 may lead, because it would compute other plans.
    pub fn of(state: &'a State) -> Self {
        let mut shared = BTreeMap::new();
        for member in state.members.values().filter(|member| state.pins_images() && member.is_planned()) {
            let Some(revision) = member.rendering.as_ref().map(|rendering| rendering.revision) else {
                continue;
            };
            let service = &member.slot.service;
            shared.entry((service, revision)).or_insert_with(|| of_service(state, service, revision));
        }

        Self { state, shared, gateways: Gateways::of(state) }
    }

    /// Empty for an agent that does not apply them: its upgrade then publishes a new plan.
    pub fn of_member(&self, member: &Member) -> Links {
        let Some(rendering) = &member.rendering else { return Links::default() };
        let Some(shared) = self.shared.get(&(&member.slot.service, rendering.revision)) else {
            return Links::default();
        };
        if !self.state.hosts.get(&member.host).is_some_and(|host| host.facts.supports(LINKS_FEATURE)) {
            return Links::default();
        }
        let mut links = shared.clone();
        if !self
            .state
            .hosts
            .get(&member.host)
            .is_some_and(|host| host.facts.supports(PARTIAL_FAILURES_FEATURE))
        {
            links.addresses.iter_mut().for_each(|link| link.election = None);
        }
        let rendered = |path: &str| rendering.rendered.files.iter().find(|file| file.path == path);
        links.files.retain(|file| rendered(&file.path).is_none());
        self.use_interim_logins(member, rendering, &mut links.files);
        links.addresses.retain(|link| member.addresses.iter().any(|own| own.network == link.network));
        if let Some(hosts) = rendered(NAMES).and_then(|_| rendered(HOSTS)) {
            let content = renamed(&hosts.content, &links.addresses) + &self.gateways.host_lines(member);
            if !shared.is_empty() || content != hosts.content {
                links.files.push(FileSpec { content, ..hosts.clone() });
            }
        }
        links
    }

    fn use_interim_logins(&self, member: &Member, rendering: &Rendering, files: &mut [FileSpec]) {
        let Some(row) = self.state.services.get(&member.slot.service) else { return };
        let spec = row.spec_at(rendering.revision).unwrap_or(&row.spec);
        for login in interim_logins(spec, &rendering.rendered.options.secret_versions) {
            let directory = format!("/muster/{}/", login.service);
            for file in files.iter_mut() {
                if let Some(part) = file.path.strip_prefix(&directory) {
                    file.content = login.part(part, &file.content);
                }
            }
        }
    }
}

fn of_service(state: &State, service: &Name, revision: Revision) -> Links {
    let mut links = Links::default();
    let Some(row) = state.services.get(service) else { return links };
    // Only a member that has waited through many revisions has one whose spec is no longer kept.
    let spec = row.spec_at(revision).unwrap_or(&row.spec);
    let logins = kind_of(row).map(|kind| kind.logins(spec)).unwrap_or_default();
    let mut addresses = Vec::new();
    for (name, user) in &logins {
        let Some(used) = state.services.get(name) else { continue };
        let Some(provider) = kind_of(used).and_then(|kind| kind.provider()) else { continue };
        let (peers, children) = (peers_of(state, name), child_peers(state, name));
        // A used service keeps its name, even if that is another one's name for reads.
        let taken =
            |host: &str| host != name.as_str() && logins.iter().any(|(other, _)| other.as_str() == host);
        let offered =
            provider.addresses(name, addressed_spec(state, name).unwrap_or(&used.spec), &peers, &children);
        let first = addresses.len();
        let offered = offered.into_iter().filter(|address| !taken(&address.name));
        for address in offered {
            let mut link = with_targets(state, name, address);
            // A pooled switchover resumes the poolers when the proxies have followed, so poolers use the proxies.
            if link.name == name.as_str() && !link.targets.is_empty() && state.root(service) != name {
                link.election = election(state, name);
            }
            addresses.push(link);
        }
        // A pooler's own ports would lead back to itself.
        let pool = provider.pool_address(name, &used.spec, &children).filter(|_| state.root(service) != name);
        addresses.extend(pool.map(|address| with_targets(state, name, address)));
        if Rehearsal::of(spec).is_some() {
            let offered = addresses.split_off(first);
            addresses.extend(offered.into_iter().filter_map(|link| to_clone(state, name, link)));
        }
        if let Some(mut connection) =
            provider.connection(name, &used.spec, &peers, &children, user.as_deref())
        {
            if connection.part("read-host").is_some_and(taken) {
                connection.parts.retain(|(part, _)| !part.starts_with("read-"));
            }
            links.files.extend(files(state, name, &connection));
        }
    }
    links.files.extend(tls::ca_file(&links.files, OnChange::None));
    links.addresses = numbered(addresses);
    links
}

/// For the job of a rehearsal, every name and port of a database leads to its clone.
fn to_clone(state: &State, database: &Name, link: VirtualAddress) -> Option<VirtualAddress> {
    let place = rehearsal::member(state, database)?.1.addresses.first()?;
    let ports = link.ports.iter().map(|(port, _)| (*port, Rehearsal::PORT)).collect();
    Some(VirtualAddress {
        network: place.network.clone(),
        ports,
        targets: vec![place.address],
        unready: Vec::new(),
        election: None,
        ..link
    })
}

/// How agents find the primary of a service whose clients may bypass its proxies.
pub fn election(state: &State, name: &Name) -> Option<Election> {
    let service = state.services.get(name).filter(|_| state.format >= FORMAT_4)?;
    let spec = addressed_spec(state, name).unwrap_or(&service.spec);
    kind_of(service)?.provider()?.election(spec, &peers_of(state, name))
}

/// One file for each part. A part whose secret does not exist is left out, because it would hold up the host's whole plan.
fn files(state: &State, service: &Name, connection: &Connection) -> Vec<FileSpec> {
    let exists = |secret: &String| secret == CA_SECRET || state.secrets.contains_key(secret);
    let complete = connection.parts.iter().filter(|(_, value)| placeholders(value).iter().all(exists));
    let file = |(part, value): &(&str, String)| {
        let mode = if placeholders(value).is_empty() { 0o444 } else { 0o400 };
        parts::file(
            &format!("/muster/{service}/{part}"),
            value.replace(tls::CA, tls::CA_FILE),
            mode,
            OnChange::None,
        )
    };
    complete.map(file).collect()
}

/// Adds what the state knows of the targets. The address itself is set by [`numbered`].
fn with_targets(state: &State, service: &Name, offered: ServiceAddress) -> VirtualAddress {
    let ServiceAddress { name, network, mut ports, mut targets } = offered;
    // A connection to a virtual address is not subject to the port rules of the client's own host.
    if refuses_clients(state, service) {
        targets.clear();
    }
    let family = state.family(service).flat_map(|(name, _)| state.members.of(name)).map(|(_, member)| member);
    let members: Vec<(Ipv4Addr, &Member)> = family
        .filter_map(|member| {
            Some((member.addresses.iter().find(|own| targets.contains(&own.address))?.address, member))
        })
        .collect();
    // A proxy that cannot reach the primary is ready, but of no use while another one can.
    let writes = |member: &Member| member.seen().filter(|seen| seen.ready).and_then(|seen| seen.writes);
    let any_writes =
        state.format >= FORMAT_4 && members.iter().any(|(_, member)| writes(member) == Some(true));
    let is_ready = |member: &Member| {
        state.hosts.get(&member.host).is_some_and(|host| host.works())
            && member.seen().is_some_and(|seen| seen.ready)
            && !(any_writes && writes(member) == Some(false))
    };
    let mut unready: Vec<_> = members.iter().filter(|(_, row)| !is_ready(row)).map(|(at, _)| *at).collect();
    if unready.len() == targets.len() {
        unready.clear();
    }
    if name == service.as_str() {
        // The name reaches every port that the targets open to the network, as it does where it resolves to them.
        let open = members.iter().filter_map(|(_, member)| open_ports(member, &network));
        let mut others = open.reduce(|all, more| &all & &more).unwrap_or_default();
        others.retain(|other| ports.iter().all(|(port, _)| port != other));
        ports.extend(others.into_iter().map(|port| (port, port)));
    }
    VirtualAddress { name, address: Ipv4Addr::UNSPECIFIED, network, ports, targets, unready, election: None }
}

fn open_ports(member: &Member, network: &Name) -> Option<BTreeSet<u16>> {
    let ports = member.rendering.as_ref()?.rendered.ports.iter();
    let open = ports.filter(|port| port.protocol == Protocol::Tcp && port.audience != Audience::Members);
    Some(
        open.filter(|port| port.only.as_ref().is_none_or(|only| only == network))
            .map(|port| port.port)
            .collect(),
    )
}

/// Derives each address from its name, so that an edit of `uses` moves no address that a driver has cached. Never change
/// the derivation, for the same reason. Of two names that collide, the later one takes the next free address.
fn numbered(mut links: Vec<VirtualAddress>) -> Vec<VirtualAddress> {
    links.sort_by(|one, other| one.name.cmp(&other.name));
    let (first, mask) = (VIRTUAL_ADDRESSES.network().to_bits(), VIRTUAL_ADDRESSES.hostmask().to_bits());
    let mut taken = BTreeSet::new();
    let mut previous: Option<(String, Ipv4Addr)> = None;
    for link in &mut links {
        // The ports of one name can lead to different targets.
        if let Some((_, address)) = previous.as_ref().filter(|(name, _)| *name == link.name) {
            link.address = *address;
            continue;
        }
        let start = u32::try_from(mark_of(&link.name) & u64::from(mask)).unwrap_or_default();
        let mut candidates = (0..=mask).map(|step| Ipv4Addr::from_bits(first | ((start + step) & mask)));
        let free =
            candidates.find(|address| !matches!(address.octets()[3], 0 | 255) && taken.insert(*address));
        link.address = free.unwrap_or(link.address);
        previous = Some((link.name.clone(), link.address));
    }
    links
}

/// The rendered hosts file, with each linked name at its virtual address only.
fn renamed(hosts: &str, links: &[VirtualAddress]) -> String {
    let linked =
        |line: &str| line.split(' ').nth(1).is_some_and(|name| links.iter().any(|link| link.name == name));
    let kept = hosts.lines().filter(|line| !linked(line)).map(str::to_owned);
    let mut own: Vec<String> = links.iter().map(|link| format!("{} {}", link.address, link.name)).collect();
    own.dedup();
    let lines: Vec<String> = kept.chain(own).collect();
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(names: impl Iterator<Item = String>) -> Vec<Ipv4Addr> {
        let link = |name| VirtualAddress {
            name,
            address: Ipv4Addr::UNSPECIFIED,
            network: parts::known_name("dbnet"),
            ports: Vec::new(),
            targets: Vec::new(),
            unready: Vec::new(),
            election: None,
        };
        numbered(names.map(link).collect()).iter().map(|link| link.address).collect()
    }

    #[test]
    fn a_name_always_has_the_same_address() {
        assert_eq!(addresses(["orders".to_owned()].into_iter()), [Ipv4Addr::new(169, 254, 119, 2)]);
    }

    #[test]
    fn names_that_collide_get_different_addresses() {
        let found: BTreeSet<_> =
            addresses((0..2_000).map(|number| format!("db{number}"))).into_iter().collect();
        assert_eq!(found.len(), 2_000);
        assert!(found.iter().all(|address| VIRTUAL_ADDRESSES.contains(address)));
    }
}
