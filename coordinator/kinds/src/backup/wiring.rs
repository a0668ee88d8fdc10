//! Adds what `backup:` implies to a spec: the services' own setting, three secrets, a network and `muster-backup`.

use ipnet::Ipv4Net;
use muster_model::ids::Name;
use muster_model::spec::{
    BACKUP_SERVICE, DEFAULT_NETWORKS, Egress, NetworkSpec, PlatformSpec, SecretSpec, ServiceBackup,
};
use muster_model::view::Diagnostic;
use muster_spec::Places;

use super::images::Generation;
use super::{NETWORK, SECRETS, method, platform, validate};
use crate::kind::clone::CloneSettings;
use crate::kind::parts::known_name;

/// The value of `verify` that turns scheduled verification off.
pub const NEVER: &str = "never";
/// The first subnets that the network can get. A /22 has blocks for 64 hosts.
const SUBNETS: [[u8; 4]; 4] = [[172, 31, 60, 0], [172, 29, 60, 0], [10, 211, 60, 0], [192, 168, 60, 0]];

/// Marks every service that has a method, is no clone, and does not say otherwise as backed up, and respells the schedules.
pub fn mark(platform: &mut PlatformSpec) {
    let Some(backup) = &mut platform.backup else { return };
    respell(&mut backup.schedule);
    respell(&mut backup.verify);
    for spec in platform.services.values_mut() {
        if spec.backup.is_none() && method(spec).is_some() && CloneSettings::of(spec).is_none() {
            spec.backup = Some(ServiceBackup::Enabled(true));
        }
        if let Some(ServiceBackup::Custom(own)) = &mut spec.backup {
            respell(&mut own.schedule);
            respell(&mut own.verify);
        }
    }
}

fn respell(schedule: &mut Option<String>) {
    let Some(text) = schedule else { return };
    match text.to_ascii_lowercase().as_str() {
        NEVER | "off" | "no" | "false" => NEVER.clone_into(text),
        word @ ("hourly" | "daily" | "weekly" | "monthly") => *text = format!("@{word}"),
        _ => {}
    }
}

/// Completes a spec whose catalog services are expanded and marked; `present` is the spec that it would replace.
///
/// # Errors
/// The backup settings are invalid, or a name that they need is taken.
pub fn complete(
    spec: &mut PlatformSpec,
    present: Option<&PlatformSpec>,
    upgrade_images: bool,
    places: &Places,
) -> Result<(), Vec<Diagnostic>> {
    if spec.backup.is_none() {
        // A manifest's backup settings apply only if there is a repository.
        let is_written = |name: &Name| places.line_of(&format!("services.{name}.backup")).is_some();
        spec.services.iter_mut().filter(|(name, _)| !is_written(name)).for_each(|(_, it)| it.backup = None);
    }
    let found = validate::all(spec, places);
    if !found.is_empty() {
        return Err(found);
    }
    add_network(spec, present);
    if spec.backup.is_none() {
        return Ok(());
    }
    if !spec.networks.contains_key(&known_name(NETWORK)) {
        let help = format!("set `networks.{NETWORK}.subnet` to a free /22");
        return Err(vec![places.diagnostic(
            "backup",
            "no default subnet is free for the backup network",
            help,
        )]);
    }
    for secret in SECRETS {
        spec.secrets.insert(known_name(secret), SecretSpec { external: true, ..SecretSpec::default() });
    }
    let name = known_name(BACKUP_SERVICE);
    let mut service = platform::spec();
    let generation =
        present.filter(|_| !upgrade_images).and_then(Generation::of).unwrap_or(Generation::Current);
    if generation != Generation::First {
        service.settings.insert("image".to_owned(), generation.image().into());
    }
    spec.services.insert(name.clone(), service);
    // As a companion, it is removed by the apply that removes `backup:`.
    spec.companions.insert(name.clone(), name);
    Ok(())
}

/// The network keeps its subnet, and outlasts `backup:`, because its members are removed only after that apply.
fn add_network(spec: &mut PlatformSpec, present: Option<&PlatformSpec>) {
    let name = known_name(NETWORK);
    let names =
        DEFAULT_NETWORKS.iter().map(|(name, ..)| known_name(name)).chain(spec.networks.keys().cloned());
    let taken: Vec<Ipv4Net> =
        names.filter_map(|name| Some(spec.network(&name)?.subnet)).chain([spec.mesh.subnet]).collect();
    let is_free = |net: &Ipv4Net| taken.iter().all(|it| !it.contains(net) && !net.contains(it));
    let kept = present.and_then(|present| present.networks.get(&name)).map(|network| network.subnet);
    let new =
        SUBNETS.iter().filter(|_| spec.backup.is_some()).map(|at| Ipv4Net::new_assert((*at).into(), 22));
    if let Some(subnet) = kept.into_iter().chain(new).find(is_free) {
        spec.networks.entry(name).or_insert(NetworkSpec { subnet, egress: Egress::Deny });
    }
}
