//! Adopts a service that is newer than the restored snapshot, from what its hosts stored.
//! See `docs/development/adr/0027-service-adoption.md`.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::Ipv4Net;
use muster_model::ids::{HostId, MemberId, Name};
use muster_model::spec::{NetworkSpec, SecretSpec, declared_name};

use crate::facts::kind_of;
use crate::facts::secrets::users_of;
use crate::model::host_mounts;
use crate::state::command::{Adoption, NewBlock};
use crate::state::key_holders;
use crate::state::secret_is_of;
use crate::state::{Member, Service, State};

type Services = BTreeMap<Name, Service>;
type Members = BTreeMap<MemberId, Member>;

/// Extracts a service and its children from `before`, the state that was rebuilt from the hosts' recovery copies. The
/// secrets have no values yet.
///
/// # Errors
/// Why the service cannot be adopted unchanged, with the next step for the operator.
pub fn of(state: &State, before: &State, name: &Name) -> Result<Adoption, String> {
    let row = before.services.get(name).ok_or_else(|| format!("no host has a recovery copy of `{name}`"))?;
    if let Some(parent) = &row.parent {
        return Err(format!("`{name}` is part of `{0}`; run `muster service adopt {0}`", parent.owner));
    }
    if row.removing.is_some() {
        return Err(format!(
            "`{name}` was being removed; finish that with `muster host retire-orphans HOST`"
        ));
    }
    is_unknown(state, before, name)?;
    let services: Services = before.family(name).map(|(name, row)| (name.clone(), row.clone())).collect();
    has_dependencies(state, before, &services)?;
    has_host_mounts(state, name, row)?;
    let members = members(state, before, &services)?;
    let declared = declared_secrets(before, name);
    let version = |state: &State, secret: &str| state.secrets.get(secret).map_or(0, |row| row.version);
    let is_newer = |secret: &str| {
        declared_name(secret).is_some_and(|name| declared.contains_key(&name))
            && version(before, secret) > version(state, secret)
    };
    let ours =
        |secret: &str| is_newer(secret) || services.keys().any(|service| secret_is_of(secret, service));
    let secrets = before.secrets.iter().filter(|(secret, _)| ours(secret));
    Ok(Adoption {
        service: name.clone(),
        networks: networks(state, before, &members)?,
        blocks: blocks(state, before, &members)?,
        secrets: secrets.map(|(secret, row)| (secret.clone(), row.clone())).collect(),
        declared,
        services,
        members,
    })
}

/// The declarations of the secrets that a service uses.
fn declared_secrets(before: &State, service: &Name) -> BTreeMap<Name, SecretSpec> {
    let Some(spec) = before.spec() else { return BTreeMap::new() };
    let used = users_of(spec).into_iter().filter(|(_, users)| users.contains(service));
    used.filter_map(|(name, _)| Some((name.clone(), spec.secrets.get(&name)?.clone()))).collect()
}

fn is_unknown(state: &State, before: &State, name: &Name) -> Result<(), String> {
    if !state.services.contains_key(name) {
        return Ok(());
    }
    if before.members.of(name).any(|(id, _)| state.members.contains_key(&id)) {
        return Err(format!(
            "`{name}` exists here at an earlier revision; apply the spec that changed it, and no member is \
             restarted"
        ));
    }
    Err(format!(
        "`{name}` already exists with other members; if those are in use, there is nothing to adopt; \
         only if they are not, run `muster service remove {name} --keep-data`, then try again"
    ))
}

/// Requires the services that these ones use. Without them, members would be rendered differently and might restart.
fn has_dependencies(state: &State, before: &State, services: &Services) -> Result<(), String> {
    for (name, row) in services {
        let uses = kind_of(row).map(|kind| kind.reads(&row.spec)).unwrap_or_default();
        let known = |used: &Name| state.services.contains_key(used) || services.contains_key(used);
        if let Some(used) = uses.iter().find(|used| before.services.contains_key(*used) && !known(used)) {
            return Err(format!(
                "`{name}` uses `{used}`, which is not adopted yet; run `muster service adopt {used}` first"
            ));
        }
    }
    Ok(())
}

/// Without the grant, its members would be re-created without the mount.
fn has_host_mounts(state: &State, name: &Name, row: &Service) -> Result<(), String> {
    let Some(platform) = state.spec() else { return Ok(()) };
    match host_mounts::attached(&row.spec).find(|(mount, _)| host_mounts::source(platform, mount).is_none()) {
        Some((mount, _)) => Err(format!(
            "`{name}` has the host mount `{mount}`, which is not granted here; first apply a spec that has it under \
             `host_mounts`, without `{name}`"
        )),
        None => Ok(()),
    }
}

fn members(state: &State, before: &State, services: &Services) -> Result<Members, String> {
    let mut taken = Members::new();
    for (id, row) in services.keys().flat_map(|name| before.members.of(name)) {
        let (title, name) = (row.title(id), before.host_name(&row.host));
        match state.hosts.get(&row.host) {
            // This host already receives complete plans, so it has removed the members that the state does not know.
            Some(host) if host.inventory.is_none() => {}
            // A new rendering could differ from the running container and restart it.
            Some(_) if row.is_planned() && row.rendering.is_none() => {
                return Err(format!(
                    "{title} is on {name}, which has not reported what it runs; try again when it is ready, or if it is \
                     permanently lost, run `muster host remove {name}` first"
                ));
            }
            Some(_) => drop(taken.insert(id, row.clone())),
            None if row.is_planned() && key_holders::of_host(state, &row.host).is_none() => {
                return Err(format!(
                    "{title} is on {name}, which joined after the recovered state was saved; run `muster-agent join --adopt` there, then try again"
                ));
            }
            // The host was removed, so this member is lost and its slot is filled again.
            None => {}
        }
    }
    if taken.values().any(Member::is_planned) {
        Ok(taken)
    } else {
        Err("the service has no running members".to_owned())
    }
}

fn networks(state: &State, before: &State, members: &Members) -> Result<BTreeMap<Name, NetworkSpec>, String> {
    let joined: BTreeSet<&Name> =
        members.values().flat_map(|row| &row.addresses).map(|place| &place.network).collect();
    let mut missing = BTreeMap::new();
    for name in joined {
        let now = state.spec().and_then(|spec| spec.network(name));
        let Some(was) = before.spec().and_then(|spec| spec.network(name)) else { continue };
        match now {
            None => {
                if let Some(other) = overlapping(state, was.subnet) {
                    return Err(format!(
                        "its network {name} had subnet {}, which now overlaps {other}; apply a spec that gives {other} another subnet",
                        was.subnet
                    ));
                }
                missing.insert(name.clone(), was);
            }
            Some(now) if now.subnet == was.subnet => {}
            Some(now) => {
                return Err(format!(
                    "its network {name} has subnet {} here but had {}; first apply the spec that changed it",
                    now.subnet, was.subnet
                ));
            }
        }
    }
    Ok(missing)
}

/// Names the existing network, or the mesh, that overlaps `subnet`.
fn overlapping(state: &State, subnet: Ipv4Net) -> Option<String> {
    let spec = state.spec()?;
    let used = spec.networks.keys().chain(state.blocks.keys());
    let used = used.filter_map(|name| Some((format!("network {name}"), spec.network(name)?.subnet)));
    let mut known = used.chain([("the mesh".to_owned(), spec.mesh.subnet)]);
    let found = known.find(|(_, other)| other.contains(&subnet) || subnet.contains(other));
    found.map(|(other, _)| other)
}

fn blocks(state: &State, before: &State, members: &Members) -> Result<Vec<(HostId, NewBlock)>, String> {
    let mut places: BTreeSet<(&HostId, &Name)> = BTreeSet::new();
    for row in members.values() {
        places.extend(row.addresses.iter().map(move |place| (&row.host, &place.network)));
    }
    let mut missing = Vec::new();
    for (host, network) in places {
        let known = state.blocks_of(network, host);
        for net in before.blocks_of(network, host).iter().filter(|net| !known.contains(net)) {
            if let Some(other) = owner(state, network, *net) {
                return Err(format!(
                    "its addresses in {network} ({net}) now belong to {other}, so it cannot be adopted; copy its \
                     data out, then run `muster host retire-orphans {}`; see docs/troubleshooting/control-plane-recovery.md",
                    before.host_name(host)
                ));
            }
            missing.push((host.clone(), NewBlock { network: network.clone(), net: *net }));
        }
    }
    Ok(missing)
}

/// The name of a host whose address block overlaps `net`.
fn owner(state: &State, network: &Name, net: Ipv4Net) -> Option<String> {
    let mut blocks = state.blocks.get(network)?.iter();
    let found = blocks.find(|(other, _)| other.contains(&net) || net.contains(*other));
    found.map(|(_, block)| state.host_name(&block.host))
}
