//! The reasons for which a spec cannot be applied, each with its field and a hint.

use muster_model::ids::{HostId, Name};
use muster_model::spec::{FailureDomain, PlatformSpec, ServiceSpec};
use muster_model::time::Timestamp;
use muster_model::view::Diagnostic;
use muster_spec::{Places, nearest};

use crate::apply::SERVICES_MAX;
use crate::describe::engine_review;
use crate::facts::{growth, survivability};
use crate::facts::{kind_of, layout_of, service_facts};
use crate::kind::Problem;
use crate::model::program::kind_name;
use crate::placement::scheduler::{Exclusion, NoHost};
use crate::state::format::FORMAT_4;
use crate::state::{Member, SERVED_IMAGE, Service, State};

/// The hint for a service that fits on no host.
const MORE_HOSTS: &str = "add a host (`muster token host`), or use fewer members";

/// The refusals that do not depend on placement.
pub fn before(state: &State, spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let Some(platform) = &state.platform else {
        let help = "create it with `muster-coordinator init` on the first host";
        return vec![places.diagnostic("platform", "the platform is not initialized", help)];
    };
    let mut found = Vec::new();
    if spec.platform != platform.name {
        let message =
            format!("the spec is for platform `{}`, but this platform is `{}`", spec.platform, platform.name);
        let help =
            format!("write `platform: {}`, or choose the other platform with --context", platform.name);
        found.push(places.diagnostic("platform", message, help));
    }
    for (name, service) in &state.services {
        match spec.services.get(name) {
            None if platform.spec.companions.contains_key(name) => {}
            None => found.extend(absent(spec, places, name, service)),
            Some(written) => present(state, places, (name, service), written, &mut found),
        }
    }
    found.extend(new_services(state, spec).filter_map(|name| reserved_for_drills(name, places)));
    found.extend(too_many(spec, places));
    found.extend(crate::review::upgrade_gate::refusals(state, spec, places));
    subnets(state, platform.spec.as_ref(), spec, places, &mut found);
    found
}

fn new_services<'a>(state: &State, spec: &'a PlatformSpec) -> impl Iterator<Item = &'a Name> {
    spec.services.keys().filter(|name| !state.services.contains_key(*name))
}

/// Refuses names such as `drill-7`. They are reserved for drill writers, which are deleted with their data.
fn reserved_for_drills(name: &Name, places: &Places) -> Option<Diagnostic> {
    let number = name.as_str().strip_prefix("drill-")?;
    (!number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())).then(|| {
        let message = format!("the name `{name}` is reserved for a drill's writer");
        places.diagnostic(&format!("services.{name}"), message, "choose another name")
    })
}

/// Enforces the limit on services. Children count, because an owner would wait forever for one that cannot be created.
fn too_many(spec: &PlatformSpec, places: &Places) -> Option<Diagnostic> {
    let parts = |(name, service): (&Name, &ServiceSpec)| crate::kinds::children(name, service).len();
    let all = spec.services.len() + spec.services.iter().map(parts).sum::<usize>();
    (all > SERVICES_MAX).then(|| {
        let message =
            format!("the spec has {all} services including child services; the limit is {SERVICES_MAX}");
        places.diagnostic("services", message, "remove some, or move them to another platform")
    })
}

/// Refuses a file that omits an existing service.
fn absent(spec: &PlatformSpec, places: &Places, name: &Name, service: &Service) -> Option<Diagnostic> {
    if service.parent.is_some() || service.internal.is_some() || service.removing.is_some() {
        return None;
    }
    if let Some((new, _)) = spec.services.iter().find(|(_, s)| s.renamed_from.as_ref() == Some(name)) {
        let message = format!("service `{name}` cannot be renamed to `{new}`");
        let help = format!(
            "keep the name `{name}`: removing it would quarantine its data, and `{new}` would start empty"
        );
        return Some(places.diagnostic(&format!("services.{new}.renamed_from"), message, help));
    }
    let message = format!(
        "service `{name}` is missing from the spec; removing a service from the spec does not delete it"
    );
    let help = format!(
        "run `muster service remove {name} --keep-data` or `--destroy-data`, or add it back to the spec"
    );
    Some(places.diagnostic("services", message, help))
}

/// Checks the changes to an existing service.
fn present(
    state: &State,
    places: &Places,
    (name, service): (&Name, &Service),
    written: &ServiceSpec,
    found: &mut Vec<Diagnostic>,
) {
    let path = |below: &str| format!("services.{name}.{below}");
    if service.parent.is_some() || service.internal.is_some() {
        let message = format!("the name `{name}` is used by a child service");
        found.push(places.diagnostic(&format!("services.{name}"), message, "choose another name"));
    } else if service.removing.is_some() {
        let message = format!("service `{name}` is still being removed");
        let help =
            "remove it from the spec; to re-create it, wait for the removal to finish (`muster op ls`)";
        found.push(places.diagnostic(&format!("services.{name}"), message, help));
    } else if written.kind != service.spec.kind || kind_name(written) != kind_name(&service.spec) {
        let (old, new) = (kind_name(&service.spec), kind_name(written));
        let message = format!("service `{name}` is of kind `{old}` and cannot be changed to `{new}`");
        let help =
            format!("run `muster service remove {name} --keep-data` first, or choose another name for it");
        found.push(places.diagnostic(&path("kind"), message, help));
    } else {
        if let Some((message, help)) = networks_of(state, name, written) {
            found.push(places.diagnostic(&path(network_field(written)), message, help));
        }
        let problem = change_of(state, name, service, written)
            .map(|problem| engine_review::at_written_setting(problem, written))
            .map(|problem| crate::review::major_upgrade::explain(state, (name, service), written, problem))
            .or_else(|| engine_review::leaves_unknown_version(state, places, (name, service), written));
        if let Some(Problem { path: below, message, help }) = problem {
            found.push(places.diagnostic(&path(&below), message, help));
        }
    }
}

/// The setting that names a service's networks.
fn network_field(spec: &ServiceSpec) -> &'static str {
    if spec.settings.contains_key("networks") { "networks" } else { "network" }
}

/// Why the service cannot change its networks, and the hint.
fn networks_of(state: &State, name: &Name, written: &ServiceSpec) -> Option<(String, &'static str)> {
    let kind = crate::kinds::kind(written.kind.as_str())?;
    let help = match kind.policy(written).changes_networks {
        true if state.format >= FORMAT_4 => return None,
        true => {
            "restore the previous networks until every coordinator runs Muster 0.3.0; see `muster upgrade`"
        }
        false => "restore the previous networks, or remove the service first",
    };
    let wanted = kind.layout(name, written).networks;
    let members = state.members_of(name);
    let (_, member) = members.values().next()?;
    let present: Vec<&Name> = member.addresses.iter().map(|a| &a.network).collect();
    let same = wanted.len() == present.len() && wanted.iter().all(|network| present.contains(&network));
    (!same).then(|| {
        let list = present.iter().map(|n| n.as_str()).collect::<Vec<_>>().join(", ");
        (format!("service `{name}` has members in {list} and cannot join other networks"), help)
    })
}

/// A change that the kind refuses once the service has members.
fn change_of(state: &State, name: &Name, service: &Service, written: &ServiceSpec) -> Option<Problem> {
    let kind = kind_of(service).filter(|_| !state.members_of(name).is_empty())?;
    let present = growth::baseline_spec(state, name, as_served(state, name, service, written), written);
    let Err(problem) = kind.may_become(name, &present, written) else {
        let of_data = || kind.data_refusal(&service_facts(state, name, state.at)?, written);
        return growth::refusal(state, name, written).or_else(of_data);
    };
    // An image that never served, such as a mistyped one, wrote no data that restricts the next version.
    let has_files = |of: &Name| state.members_of(of).values().any(|(_, member)| member.has_data);
    let binds = match problem.path.as_str() {
        "image" => has_files(name),
        // If the database has data, its etcd has served.
        "etcd_image" => state.family(name).any(|(part, _)| has_files(part)),
        _ => true,
    };
    binds.then_some(problem)
}

/// The current spec, in which each image that the file changes is replaced by the last one that served. That image wrote the
/// data, unlike one that was tried later and failed.
fn as_served(state: &State, name: &Name, service: &Service, written: &ServiceSpec) -> ServiceSpec {
    let mut present = (*service.spec).clone();
    for (part, row) in state.family(name) {
        let setting = if part == name { "image" } else { "etcd_image" };
        let changes = written.settings.get(setting) != service.spec.settings.get(setting);
        if let Some(image) = row.records.get(SERVED_IMAGE).filter(|_| changes) {
            present.settings.insert(setting.to_owned(), image.as_str().into());
        }
    }
    present
}

fn subnets(
    state: &State,
    old: &PlatformSpec,
    new: &PlatformSpec,
    places: &Places,
    found: &mut Vec<Diagnostic>,
) {
    let subnet = |spec: &PlatformSpec, name: &Name| spec.network(name).map(|network| network.subnet);
    let has_members = |name: &Name| state.hosts.keys().any(|host| state.is_in_network(name, host));
    for name in state.blocks.keys().filter(|name| subnet(new, name) != subnet(old, name) && has_members(name))
    {
        let message = format!("network `{name}` has members, so its subnet cannot be changed");
        let help = match subnet(old, name) {
            Some(subnet) if new.network(name).is_none() => {
                format!("keep it, with `subnet: {subnet}`, until its members have left it")
            }
            Some(subnet) => format!("restore `subnet: {subnet}`"),
            None => "restore the previous value".to_owned(),
        };
        found.push(places.diagnostic(&format!("networks.{name}.subnet"), message, help));
    }
    if state.hosts.is_empty() {
        return;
    }
    let mesh = [
        ("subnet", old.mesh.subnet.to_string(), new.mesh.subnet.to_string()),
        ("port", old.mesh.port.to_string(), new.mesh.port.to_string()),
        ("mtu", old.mesh.mtu.to_string(), new.mesh.mtu.to_string()),
    ];
    for (key, old, _) in mesh.into_iter().filter(|(_, old, new)| old != new) {
        let message = match key {
            _ if !state.members.is_empty() => format!("the mesh has members, so its {key} cannot be changed"),
            "subnet" => "hosts have addresses in the mesh, so its subnet cannot be changed".to_owned(),
            _ => continue,
        };
        found.push(places.diagnostic(&format!("mesh.{key}"), message, format!("restore `{key}: {old}`")));
    }
}

/// Refuses a service that cannot be fully placed. Points at the setting that excludes the most hosts, or at the member
/// count.
pub fn no_host(
    after: &State,
    spec: &PlatformSpec,
    places: &Places,
    service: &Name,
    message: String,
    why: &NoHost,
) -> Vec<Diagnostic> {
    // Child services are placed by their owner's settings.
    let owner = after.services.get(service).and_then(|row| row.parent.as_ref()).map_or(service, |p| &p.owner);
    let Some(written) = spec.services.get(owner) else { return Vec::new() };
    let field = match why.field() {
        Some("network") => network_field(written),
        Some(field) => field,
        None => count_field(written),
    };
    let joined_just_now = after.hosts.values().any(|host| host.is_up() && host.facts.memory_bytes == 0);
    let help = match field {
        _ if joined_just_now => "a host has not reported its capacity yet; try again in a few seconds".to_owned(),
        "place.hosts" | "place.labels" | "place.spread" => {
            format!("{MORE_HOSTS}, or allow other hosts here")
        }
        "place.encrypted" => "encrypt more hosts (docs/guides/encryption-at-rest.md), or remove this field".to_owned(),
        "volumes" => "services that share volumes need one host that has room for all, and that their `place` allows".to_owned(),
        "resources.memory" | "resources.cpus" => {
            "lower this value, free up capacity, or add a host (`muster token host`)".to_owned()
        }
        "network" | "networks" if has_neighbours(after, service, why) => {
            "use fewer members: the network is in use, so its subnet cannot grow; new services can have their own network \
             under `networks:`"
                .to_owned()
        }
        "network" | "networks" => {
            "give that network a larger subnet under `networks:`, or use fewer members".to_owned()
        }
        _ => MORE_HOSTS.to_owned(),
    };
    let mut found = unknown_hosts(after, owner, written, places);
    found.push(places.diagnostic(&format!("services.{owner}.{field}"), message, help));
    found
}

/// Refuses a change after which a member no longer fits on its host. Points at the responsible setting.
pub fn outgrown(after: &State, places: &Places, member: &Member, unfit: &Exclusion) -> Option<Diagnostic> {
    // Do not refuse the file because a host has not reported its capacity yet.
    let field = unfit.field()?;
    let (slot, host) = (&member.slot, after.host_name(&member.host));
    let message = format!("{slot} stays on its host and would no longer fit there: {host} {unfit}");
    let help = match field {
        "ports" => "publish on another port, or free this one on that host",
        "network" | "networks" => "use a network that has free addresses",
        _ => "lower this value, or free up capacity on that host",
    };
    let path = format!("services.{}.{field}", after.root(&slot.service));
    Some(places.diagnostic(&path, message, help))
}

/// Whether any started member uses a network that excluded hosts.
fn has_neighbours(after: &State, service: &Name, why: &NoHost) -> bool {
    let layout = after.services.get(service).and_then(|row| layout_of(service, row));
    let full = |network: &Name| why.refused.keys().any(|why| why.network() == Some(network));
    let networks = layout.into_iter().flat_map(|layout| layout.networks);
    let networks: Vec<Name> = networks.filter(full).collect();
    let mut running = after.members.values().filter(|member| member.started);
    running.any(|member| member.addresses.iter().any(|address| networks.contains(&address.network)))
}

/// The setting that says how many members there are.
fn count_field(spec: &ServiceSpec) -> &'static str {
    let kind = crate::kinds::kind(spec.kind.as_str());
    let scaled = kind.and_then(|kind| kind.scaled(spec, 3).ok());
    match scaled {
        Some((field, _)) => field,
        None if spec.settings.contains_key("hosts") => "hosts",
        None if spec.settings.contains_key("shards") => "shards",
        None => "kind",
    }
}

/// Reports unknown hosts in `place.hosts`.
pub fn unknown_hosts(state: &State, name: &Name, spec: &ServiceSpec, places: &Places) -> Vec<Diagnostic> {
    let known: Vec<&str> = state.hosts.values().map(|host| host.name.as_str()).collect();
    let unknown = spec.place.hosts.iter().enumerate().filter(|(_, host)| !known.contains(&host.as_str()));
    let tell = |(index, host): (usize, &Name)| {
        let help = match nearest(host.as_str(), known.iter().copied()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => "see `muster host ls`, or add the host with `muster token host`".to_owned(),
        };
        let path = format!("services.{name}.place.hosts.{index}");
        places.diagnostic(&path, format!("host `{host}` does not exist"), help)
    };
    unknown.map(tell).collect()
}

/// Enforces `survive`, with one diagnostic for each host or zone whose loss would stop the service.
pub fn check_survive(
    after: &State,
    name: &Name,
    spec: &ServiceSpec,
    places: &Places,
    now: Timestamp,
) -> Vec<Diagnostic> {
    let Some(domain) = spec.survive else { return Vec::new() };
    let Some(result) = survivability::with_standbys(after, name, now, domain) else { return Vec::new() };
    let tell = |(host, why): (&HostId, &String)| {
        let (lost, more) = match domain {
            FailureDomain::Host => (format!("host {}", after.host_name(host)), "hosts"),
            FailureDomain::Zone => {
                let zone = after.hosts.get(host).map(|h| h.zone.clone()).unwrap_or_default();
                (format!("zone {zone}"), "zones")
            }
        };
        let message =
            format!("service `{name}` does not meet `survive`: losing {lost} stops its writes: {why}");
        let help = format!("add members on more {more}, or remove `survive`");
        places.diagnostic(&format!("services.{name}.survive"), message, help)
    };
    result.stops_writes.iter().map(tell).collect()
}
