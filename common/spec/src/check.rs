//! The rules that need no knowledge of kinds: format, networks, names, numbers.

use ipnet::Ipv4Net;
use muster_model::ids::{Name, is_label};
use muster_model::spec::{DEFAULT_NETWORKS, PlatformSpec, SPEC_FORMAT, ServiceSpec, Span};
use muster_model::view::Diagnostic;
use serde_json::Value;

use crate::limits::{NETWORKS_MAX, SERVICES_MAX};
use crate::places::Places;
use crate::suggest::nearest;

/// Smallest MTU that carries IPv6 and any engine's packets.
const MTU_MIN: u16 = 1_280;
/// Largest MTU that a WireGuard device can carry.
const MTU_MAX: u16 = 8_920;
/// Milliseconds of a day.
const DAY: u64 = 86_400_000;
/// The maximum number of hosts, and of labels, in a service's `place`.
const PLACE_MAX: usize = 100;

pub(crate) fn check(spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let mut found = too_many(spec, places);
    if !found.is_empty() {
        return found;
    }
    if spec.muster != SPEC_FORMAT {
        let message = format!("spec format {} is not supported by this version", spec.muster);
        found.push(places.diagnostic("muster", message, format!("use `muster: {SPEC_FORMAT}`")));
    }
    if !spec.companions.is_empty() {
        found.push(places.diagnostic("companions", "unknown field `companions`", "remove it"));
    }
    check_mesh(spec, places, &mut found);
    check_networks(spec, places, &mut found);
    found.extend(crate::images::check(&spec.images, places));
    found.extend(crate::host_mounts::check(&spec.host_mounts, places));
    found.extend(crate::secrets::check(&spec.secrets, places));
    found.extend(crate::notify::check(spec, places));
    found.extend(spec.backup.iter().flat_map(|backup| crate::backup::check(backup, places)));
    for (name, service) in &spec.services {
        check_service(name, service, places, &mut found);
    }
    found
}

/// Checks the number of networks and services. If it fails, the other checks are skipped: they would be slow and bury this
/// error.
fn too_many(spec: &PlatformSpec, places: &Places) -> Vec<Diagnostic> {
    let counts =
        [("networks", spec.networks.len(), NETWORKS_MAX), ("services", spec.services.len(), SERVICES_MAX)];
    let diagnostic = |(what, count, most): (&str, usize, usize)| {
        places.diagnostic(
            what,
            format!("too many {what} ({count}); the limit is {most}"),
            "split the platform",
        )
    };
    counts.into_iter().filter(|(_, count, most)| count > most).map(diagnostic).collect()
}

/// Reports fields that must be mappings but are not. Serde would accept a list, and assign its items to fields by position.
pub(crate) fn not_mappings(value: &Value, places: &Places) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    let mut require_mapping = |path: String, value: &Value| {
        if !value.is_object() {
            let help = "add indented `field: value` lines below it, or remove it";
            found.push(places.diagnostic(&path, "expected a mapping", help));
        }
    };
    for key in ["backup", "host_mounts", "images", "sized_for"] {
        value.get(key).into_iter().for_each(|section| require_mapping(key.to_owned(), section));
    }
    for key in ["drills", "mesh", "networks", "notify", "secrets", "services"] {
        let Some(section) = value.get(key) else { continue };
        require_mapping(key.to_owned(), section);
        for (name, entry) in section.as_object().into_iter().flatten().filter(|_| key != "mesh") {
            require_mapping(format!("{key}.{name}"), entry);
            for below in ["place", "resources", "update"].iter().filter(|_| key == "services") {
                entry
                    .get(below)
                    .into_iter()
                    .for_each(|v| require_mapping(format!("{key}.{name}.{below}"), v));
            }
        }
    }
    found
}

fn check_mesh(spec: &PlatformSpec, places: &Places, found: &mut Vec<Diagnostic>) {
    if spec.mesh.port == 0 {
        found.push(places.diagnostic(
            "mesh.port",
            "0 is not a valid port",
            "use 1 to 65535, for example 51820",
        ));
    }
    if !(MTU_MIN..=MTU_MAX).contains(&spec.mesh.mtu) {
        let message = format!("an MTU of {} is out of range", spec.mesh.mtu);
        found.push(places.diagnostic(
            "mesh.mtu",
            message,
            format!("use {MTU_MIN} to {MTU_MAX}; 1370 fits most hosts"),
        ));
    }
    if spec.mesh.subnet.prefix_len() > 26 {
        let message = format!("mesh subnet {} is too small", spec.mesh.subnet);
        found.push(places.diagnostic(
            "mesh.subnet",
            message,
            "use a subnet of /26 or larger, for example 10.210.0.0/16",
        ));
    }
    if spec.mesh.subnet.trunc() != spec.mesh.subnet {
        found.push(host_bits("mesh.subnet", spec.mesh.subnet, places));
    }
}

fn host_bits(path: &str, subnet: Ipv4Net, places: &Places) -> Diagnostic {
    places.diagnostic(
        path,
        format!("{subnet} is an address, not a subnet"),
        format!("use {}", subnet.trunc()),
    )
}

/// Validates the subnets, and checks them for overlaps with each other, the mesh and the default networks.
fn check_networks(spec: &PlatformSpec, places: &Places, found: &mut Vec<Diagnostic>) {
    // The mesh has no name.
    let mut seen: Vec<(Option<&Name>, Ipv4Net)> = vec![(None, spec.mesh.subnet)];
    for (name, network) in &spec.networks {
        let path = format!("networks.{name}.subnet");
        if network.subnet.prefix_len() > 26 || network.subnet.prefix_len() < 12 {
            let message = format!("the size of subnet {} is out of range", network.subnet);
            found.push(places.diagnostic(
                &path,
                message,
                "use a subnet of /12 to /26; hosts are assigned /28 blocks",
            ));
        }
        if network.subnet.trunc() != network.subnet {
            found.push(host_bits(&path, network.subnet, places));
        }
        let first = network.subnet.network().octets()[0];
        if matches!(first, 0 | 127 | 224..) || network.subnet.network().octets()[..2] == [169, 254] {
            let message = format!("{} is in a reserved address range", network.subnet);
            found.push(places.diagnostic(
                &path,
                message,
                "use a subnet of 10.0.0.0/8, 172.16.0.0/12 or 192.168.0.0/16",
            ));
        }
        if let Some((other, subnet)) = seen.iter().find(|(_, subnet)| overlap(*subnet, network.subnet)) {
            let other = other.map_or_else(|| "the mesh".to_owned(), |name| format!("network {name}"));
            let message = format!("{} overlaps {other} ({subnet})", network.subnet);
            found.push(places.diagnostic(&path, message, "use subnets that do not overlap"));
        }
        seen.push((Some(name), network.subnet));
    }
    for (name, ..) in DEFAULT_NETWORKS {
        let Some(name) = Name::new(name).ok().filter(|name| !spec.networks.contains_key(name)) else {
            continue;
        };
        let Some(network) = spec.network(&name) else { continue };
        if let Some((other, subnet)) = seen.iter().find(|(_, subnet)| overlap(*subnet, network.subnet)) {
            let path = other.map_or_else(|| "mesh.subnet".to_owned(), |n| format!("networks.{n}.subnet"));
            let message = format!("{subnet} overlaps the default network {name} ({})", network.subnet);
            found.push(places.diagnostic(
                &path,
                message,
                format!("choose another subnet, or set `networks.{name}.subnet` too"),
            ));
        }
    }
}

fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b.network()) || b.contains(&a.network())
}

pub(crate) fn check_service(
    name: &Name,
    service: &ServiceSpec,
    places: &Places,
    found: &mut Vec<Diagnostic>,
) {
    let path = |field: &str| format!("services.{name}.{field}");
    if let Some(cpus) = service.resources.cpus
        && !(cpus.is_finite() && (0.01..=1024.0).contains(&cpus))
    {
        let message = format!("a CPU limit of {cpus} is out of range");
        found.push(places.diagnostic(
            &path("resources.cpus"),
            message,
            "use 0.01 to 1024, for example 0.5 or 500m",
        ));
    }
    if let Some(memory) = service.resources.memory
        && memory.0 < 8 << 20
    {
        let message = format!("a memory limit of {memory} is too low for a container");
        let help = "use at least 8MiB; a number without a unit is in bytes";
        found.push(places.diagnostic(&path("resources.memory"), message, help));
    }
    if let Some(pids) = service.resources.pids
        && !(8..=100_000).contains(&pids)
    {
        let message = format!("a process limit of {pids} is out of range");
        found.push(places.diagnostic(&path("resources.pids"), message, "use 8 to 100000"));
    }
    let mut span = |field: &str, span: Option<Span>, range: std::ops::RangeInclusive<u64>, help: &str| {
        if let Some(span) = span.filter(|span| !range.contains(&span.0.0)) {
            found.push(places.diagnostic(&path(field), format!("{span} is out of range"), help));
        }
    };
    span("update.deadline", Some(service.update.deadline), 5_000..=DAY, "use 5s to 1d; 5m is typical");
    span("update.soak", Some(service.update.soak), 0..=DAY / 24, "use 0s to 1h; 2s is typical");
    span("replace_after", service.replace_after, 0..=30 * DAY, "use 0s to 30d; 15m is typical");
    if service.update.strategy.is_some() && (service.kind.as_str() != "app" || service.routes.is_empty()) {
        let message = "only an app with routes has an update strategy";
        found.push(places.diagnostic(&path("update.strategy"), message, "remove it"));
    }
    if service.renamed_from.as_ref() == Some(name) {
        found.push(places.diagnostic(
            &path("renamed_from"),
            "a service cannot be renamed to its own name",
            "use its previous name",
        ));
    }
    if !service.corrections.is_empty() {
        let help = "remove it, and run `muster update`";
        found.push(places.diagnostic(&path("corrections"), "unknown field `corrections`", help));
    }
    let retention = service.backup_overrides().and_then(|own| own.retention);
    found.extend(crate::backup::check_retention(retention, places, &path("backup.retention")));
    check_place(name, service, places, found);
    check_labels(name, service, places, found);
}

fn check_place(name: &Name, service: &ServiceSpec, places: &Places, found: &mut Vec<Diagnostic>) {
    let hosts = &service.place.hosts;
    if hosts.len() > PLACE_MAX {
        let message = format!("too many hosts ({}); the limit is {PLACE_MAX}", hosts.len());
        let help = "label the hosts and select them with `place.labels`";
        found.push(places.diagnostic(&format!("services.{name}.place.hosts"), message, help));
        return;
    }
    for (index, host) in hosts.iter().enumerate().filter(|(index, host)| hosts[..*index].contains(host)) {
        let path = format!("services.{name}.place.hosts.{index}");
        found.push(places.diagnostic(&path, format!("`{host}` is listed twice"), "remove one of them"));
    }
    if service.place.labels.len() > PLACE_MAX {
        let message = format!("too many labels ({}); the limit is {PLACE_MAX}", service.place.labels.len());
        found.push(places.diagnostic(&format!("services.{name}.place.labels"), message, "use fewer labels"));
    }
}

fn check_labels(name: &Name, service: &ServiceSpec, places: &Places, found: &mut Vec<Diagnostic>) {
    for (key, value) in &service.place.labels {
        if !is_label(key) || !is_label(value) {
            let path = format!("services.{name}.place.labels.{key}");
            found.push(places.diagnostic(
                &path,
                "invalid label",
                "use 1 to 63 printable ASCII characters, for example `disk: ssd`",
            ));
        }
    }
    // Catch misspellings of the common fields here. The kinds validate all other fields.
    let common = [
        "kind",
        "place",
        "survive",
        "resources",
        "update",
        "replace_after",
        "auto_repair",
        "renamed_from",
        "backup",
    ];
    for key in service.settings.keys() {
        if let Some(known) = nearest(key, common).filter(|known| strsim::damerau_levenshtein(known, key) <= 1)
        {
            let path = format!("services.{name}.{key}");
            found.push(places.diagnostic(
                &path,
                format!("unknown field `{key}`"),
                format!("did you mean `{known}`?"),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::parse::parse;

    fn errors(body: &str) -> Vec<String> {
        let text = format!("muster: 1\nplatform: p\n{body}");
        parse(&text).map(|_| Vec::new()).unwrap_or_else(|found| {
            found.iter().map(|d| format!("{}:{} {} -- {}", d.line, d.path, d.message, d.help)).collect()
        })
    }

    #[test]
    fn overlapping_subnets_are_refused_where_they_are_written() {
        let found = errors("networks:\n  a: {subnet: 10.1.0.0/24}\n  b: {subnet: 10.1.0.128/26}\n");
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("5:networks.b.subnet"), "{found:?}");
        let found = errors("networks:\n  a: {subnet: 172.31.10.0/24}\n");
        assert!(found[0].contains("default network dbnet"), "{found:?}");
        let found = errors("networks:\n  a: {subnet: 10.210.5.0/24}\n");
        assert!(found[0].contains("the mesh"), "{found:?}");
    }

    #[test]
    fn numbers_out_of_range_are_refused() {
        for body in [
            "mesh: {mtu: 100}\n",
            "mesh: {port: 0}\n",
            "mesh: {subnet: 10.210.0.1/16}\n",
            "networks:\n  a: {subnet: 10.0.0.0/30}\n",
            "networks:\n  a: {subnet: 127.0.0.0/24}\n",
            "services:\n  a: {kind: app, resources: {cpus: -1}}\n",
            "services:\n  a: {kind: app, resources: {memory: 1KiB}}\n",
            "services:\n  a: {kind: app, update: {deadline: 1ms}}\n",
            "services:\n  a: {kind: app, renamed_from: a}\n",
            "services:\n  a: {kind: app, resource: {}}\n",
        ] {
            assert_eq!(errors(body).len(), 1, "{body}: {:?}", errors(body));
        }
    }
}
