//! Chooses a host, addresses and blocks for one slot. Deterministic: the same state gives the same choice.

mod exclusion;
mod filter;

pub use exclusion::Exclusion;
pub use filter::{MEMORY_RESERVED, not_allowed, not_encrypted};

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use muster_model::ids::{HostId, Name};
use muster_model::plan::Attachment;

use crate::facts::{jobs, per_host, policy_of};
use crate::kind::{Affinity, Layout};
use crate::model::addresses;
use crate::placement::shared_volumes::companions;
use crate::placement::single;
use crate::state::command::NewBlock;
use crate::state::{Host, Member, Phase, Service, State};

/// The placement of a new member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    pub host: HostId,
    pub addresses: Vec<Attachment>,
    /// The address blocks to allocate to the host for those addresses.
    pub blocks: Vec<NewBlock>,
}

/// Why no host fits: the hosts that were excluded, by reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NoHost {
    /// The hosts that were excluded, by reason.
    pub refused: BTreeMap<Exclusion, Vec<Name>>,
    /// The number of hosts that each setting of the service excludes.
    fields: BTreeMap<&'static str, usize>,
}

impl NoHost {
    fn add(&mut self, host: &Name, why: Exclusion) {
        if let Some(field) = why.field() {
            *self.fields.entry(field).or_default() += 1;
        }
        self.refused.entry(why).or_default().push(host.clone());
    }

    /// The service's setting that excludes the most hosts. `None` if there are simply too few hosts.
    #[must_use]
    pub fn field(&self) -> Option<&'static str> {
        self.fields.iter().max_by_key(|(_, hosts)| **hosts).map(|(field, _)| *field)
    }
}

impl std::fmt::Display for NoHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.refused.is_empty() {
            return f.write_str("no host has joined");
        }
        f.write_str("no host fits: ")?;
        for (at, (why, hosts)) in self.refused.iter().enumerate() {
            let names: Vec<&str> = hosts.iter().map(Name::as_str).collect();
            write!(f, "{}{} {why}", if at == 0 { "" } else { "; " }, names.join(", "))?;
        }
        Ok(())
    }
}

/// A host's rank. Fields are compared in order, and smaller is better. The last two break all ties.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Score {
    /// The member is a sidecar, and the member that it serves is on another host.
    away_from_owner: bool,
    /// It is a job, and would have to wait for the mesh of this host.
    without_mesh: bool,
    /// Members on this host that, like this one, should have a host of their own.
    crowded: usize,
    /// Members of the same service on this host.
    same_service: usize,
    /// Other empty slots of the service that could use this host. Hosts that few of them can use are taken first.
    wanted_by_others: usize,
    /// Earlier members of this slot on this host that are leaving or being replaced.
    leaving: usize,
    /// Members of the same service in its zone.
    same_zone: usize,
    /// The slot's member was lost with its host, and this host was just down too. Having lost its own members, it would
    /// otherwise attract every replacement.
    just_returned: bool,
    /// Members of any service.
    members: usize,
    name: Name,
    host: HostId,
}

/// One slot to fill, with everything that filters and the score read.
pub(crate) struct Request<'a> {
    pub state: &'a State,
    pub service: &'a Name,
    pub row: &'a Service,
    pub layout: &'a Layout,
    pub slot: u32,
    /// Members of the service in its other slots.
    pub siblings: Vec<&'a Member>,
    /// The services that share volumes with it.
    pub companions: Vec<(&'a Name, &'a Service)>,
}

/// Chooses a host for a slot. The slot's current member is ignored, because it is being replaced.
pub fn choose(state: &State, service: &Name, layout: &Layout, slot: u32) -> Result<Choice, NoHost> {
    let Some(row) = state.services.get(service) else { return Err(NoHost::default()) };
    let followers = single::followers_memory(service, row);
    if followers > 0 {
        let mut together = layout.clone();
        together.limits.memory_bytes += followers;
        if let Ok(choice) = best_host(state, service, row, &together, slot) {
            return Ok(choice);
        }
    }
    best_host(state, service, row, layout, slot)
}

fn best_host(
    state: &State,
    service: &Name,
    row: &Service,
    layout: &Layout,
    slot: u32,
) -> Result<Choice, NoHost> {
    let planned = state.members.of(service).map(|(_, m)| m).filter(|m| m.is_planned());
    let siblings = planned.filter(|m| m.slot.index != slot).collect();
    let request =
        Request { state, service, row, layout, slot, siblings, companions: companions(state, service) };
    // Filters cost much more than scores, so sort first and stop at the first host that fits.
    let mut hosts: Vec<(&HostId, &Host)> = candidates(state, service, slot).collect();
    hosts.sort_by_cached_key(|(id, host)| score(&request, id, host));
    let mut unfit = BTreeMap::new();
    for (id, host) in hosts {
        match fit(&request, id, host) {
            Ok(choice) => return Ok(choice),
            Err(why) => unfit.insert(id, (&host.name, why)),
        };
    }
    let mut refused = NoHost::default();
    for (host, why) in unfit.into_values() {
        refused.add(host, why);
    }
    Err(refused)
}

/// Each host's score for a slot, or the reason why it is excluded.
#[must_use]
pub fn verdicts(state: &State, service: &Name, layout: &Layout, slot: u32) -> Vec<(Name, String)> {
    let Some(row) = state.services.get(service) else { return Vec::new() };
    let planned = state.members.of(service).map(|(_, m)| m).filter(|m| m.is_planned());
    let siblings = planned.filter(|m| m.slot.index != slot).collect();
    let request =
        Request { state, service, row, layout, slot, siblings, companions: companions(state, service) };
    let verdict = |id: &HostId, host: &Host| match fit(&request, id, host) {
        Err(why) => why.to_string(),
        Ok(_) => {
            let score = score(&request, id, host);
            format!(
                "fits: {} other members of the service, {} in its zone, {} members in total",
                score.same_service, score.same_zone, score.members
            )
        }
    };
    candidates(state, service, slot).map(|(id, host)| (host.name.clone(), verdict(id, host))).collect()
}

/// Every host, unless the slot belongs to one.
fn candidates<'a>(
    state: &'a State,
    service: &Name,
    slot: u32,
) -> impl Iterator<Item = (&'a HostId, &'a Host)> + use<'a> {
    let only = per_host::host_of(state, service, slot);
    state.hosts.iter().filter(move |(id, _)| only.is_none_or(|only| only == *id))
}

/// Why a member no longer fits on its host. Only requirements that have grown are checked.
#[must_use]
pub fn outgrown(state: &State, member: &Member, before: &Layout, now: &Layout) -> Option<Exclusion> {
    let (service, slot) = (&member.slot.service, member.slot.index);
    let (row, host) = (state.services.get(service)?, state.hosts.get(&member.host)?);
    let request =
        Request { state, service, row, layout: now, slot, siblings: Vec::new(), companions: Vec::new() };
    if policy_of(row).changes_networks
        && let Err(why) = missing_addresses(state, member, &now.networks)
    {
        return Some(why);
    }
    filter::of_more(before, now).into_iter().find_map(|filter| filter(&request, &member.host, host).err())
}

fn fit(request: &Request<'_>, id: &HostId, host: &Host) -> Result<Choice, Exclusion> {
    for filter in filter::ALL {
        filter(request, id, host)?;
    }
    let (addresses, blocks) = find_addresses(request.state, &request.layout.networks, id)?;
    Ok(Choice { host: id.clone(), addresses, blocks })
}

fn score(request: &Request<'_>, id: &HostId, host: &Host) -> Score {
    let leaving = |m: &&Member| m.is_of(request.service) && m.slot.index == request.slot;
    let on_host = || request.state.members.on(id).map(|(_, m)| m);
    let zone_of = |m: &Member| request.state.hosts.get(&m.host).map(|h| h.zone.as_str());
    let here = request.siblings.iter().filter(|m| m.host == *id).map(|m| m.slot.index);
    let filled = |slot: &u32| *slot == request.slot || request.siblings.iter().any(|m| m.slot.index == *slot);
    let empty = request.layout.indexes().into_iter().filter(|slot| !filled(slot));
    let fits = |slot: &u32| here.clone().all(|other| request.layout.may_share(*slot, other, false));
    Score {
        away_from_owner: match policy_of(request.row).affinity {
            Affinity::Coordinator => request.state.coordinators.values().all(|name| *name != host.name),
            _ => beside(request.state, request.row, request.slot)
                .or_else(|| single::server_host(request.state, request.row))
                .is_some_and(|best| best != id),
        },
        without_mesh: host.conditions.iter().any(|it| it.code == "mesh-device")
            && jobs::policy(request.row).is_some(),
        crowded: here.clone().filter(|other| !request.layout.may_share(request.slot, *other, false)).count(),
        same_service: here.clone().count(),
        wanted_by_others: empty.filter(fits).count(),
        leaving: on_host().filter(leaving).count(),
        same_zone: request.siblings.iter().filter(|m| zone_of(m) == Some(host.zone.as_str())).count(),
        just_returned: host.just_returned(request.state.at) && replaces_lost(request),
        members: on_host().count(),
        name: host.name.clone(),
        host: id.clone(),
    }
}

/// Whether a member of the slot is on a host that is down.
fn replaces_lost(request: &Request<'_>) -> bool {
    let is_down = |id: &HostId| request.state.hosts.get(id).is_some_and(|host| !host.is_up());
    request.state.members.of(request.service).any(|(_, m)| m.slot.index == request.slot && is_down(&m.host))
}

/// The preferred host of a sidecar: that of the member that it serves.
pub(crate) fn beside<'a>(state: &'a State, row: &Service, slot: u32) -> Option<&'a HostId> {
    let parent = row.parent.as_ref().filter(|_| policy_of(row).sidecar)?;
    let slot = match policy_of(row).affinity {
        Affinity::Near | Affinity::Bound | Affinity::PlacedNear => slot,
        Affinity::PlacedAt(slot) => slot,
        Affinity::Coordinator | Affinity::Anywhere => return None,
    };
    let looked_after =
        |m: &&Member| m.is_of(&parent.owner) && m.slot.index == slot && m.phase == Phase::Active;
    state.members.values().find(looked_after).map(|member| &member.host)
}

/// Free addresses on a member's host, in those of `networks` in which it holds none.
pub(crate) fn missing_addresses(
    state: &State,
    member: &Member,
    networks: &[Name],
) -> Result<(Vec<Attachment>, Vec<NewBlock>), Exclusion> {
    let missing: BTreeSet<&Name> =
        networks.iter().filter(|network| !member.holds_address_in(network)).collect();
    find_addresses(state, missing, &member.host)
}

fn find_addresses<'a>(
    state: &State,
    networks: impl IntoIterator<Item = &'a Name>,
    id: &HostId,
) -> Result<(Vec<Attachment>, Vec<NewBlock>), Exclusion> {
    let mut addresses = Vec::new();
    let mut blocks = Vec::new();
    for network in networks {
        let (address, block) = find_address(state, network, id)?;
        addresses.push(Attachment { network: network.clone(), address });
        blocks.extend(block.map(|net| NewBlock { network: network.clone(), net }));
    }
    Ok((addresses, blocks))
}

/// Lowest free address in the host's blocks of a network, or the first of the lowest free block.
fn find_address(
    state: &State,
    network: &Name,
    id: &HostId,
) -> Result<(Ipv4Addr, Option<ipnet::Ipv4Net>), Exclusion> {
    let spec = state.spec().and_then(|spec| spec.network(network));
    let Some(subnet) = spec.map(|spec| spec.subnet) else {
        return Err(Exclusion::NetworkUndefined(network.clone()));
    };
    // A block belongs to one host, so only that host's members can hold its addresses.
    let here =
        state.members_on(id).flat_map(|(_, member)| member.held_addresses()).chain(state.kept_addresses(id));
    let taken: BTreeSet<Ipv4Addr> = here.filter(|a| a.network == *network).map(|a| a.address).collect();
    let own = state.blocks_of(network, id);
    if own.iter().any(|block| !subnet.contains(block)) {
        return Err(Exclusion::SubnetChanged(network.clone()));
    }
    for (at, block) in own.iter().enumerate() {
        if let Some(free) = addresses::for_members(*block, at == 0, subnet).find(|a| !taken.contains(a)) {
            return Ok((free, None));
        }
    }
    let rows = state.blocks.get(network);
    let is_free = |block: &ipnet::Ipv4Net| rows.is_none_or(|rows| !rows.contains_key(block));
    let usable = |block: &ipnet::Ipv4Net| addresses::for_members(*block, own.is_empty(), subnet).next();
    let found =
        addresses::blocks(subnet).filter(is_free).find_map(|block| Some((usable(&block)?, Some(block))));
    found.ok_or_else(|| Exclusion::NetworkFull(network.clone(), subnet))
}
