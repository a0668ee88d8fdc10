//! What a platform snapshot contains, and how its spec is fitted to a new platform. Never handles a secret's value.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::backup::{EXPORT_FORMAT, ExportedHost, ExportedSecret, HexSecret, PlatformExport};
use muster_model::ids::Name;
use muster_model::image::query::Pin;
use muster_model::spec::PlatformSpec;
use muster_model::time::Timestamp;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::kinds;
use crate::model::backup::key_owner;
use crate::state::platform_backup::SecretDetails;
use crate::state::{Host, RouteSecret, SecretRow, State};

/// Whether a snapshot can hold a secret of this name. It holds neither the CA's key nor the temporary values of a rotation.
#[must_use]
pub fn is_portable(name: &str) -> bool {
    !name.starts_with('/') && !name.contains('@')
}

/// The secrets of a snapshot. Certificates of the platform's CA are left out: a recovered platform has a new CA.
fn secrets(state: &State) -> impl Iterator<Item = (&String, &SecretRow)> {
    let is_of_ca =
        |name: &String, row: &SecretRow| row.certificate.is_some() && !state.route_secrets.contains_key(name);
    state.secrets.iter().filter(move |(name, row)| is_portable(name) && !is_of_ca(name, row))
}

/// The snapshot of a state, with an empty value for each secret.
#[must_use]
pub fn outline(state: &State, at: Timestamp) -> Option<PlatformExport> {
    let platform = state.platform.as_ref()?;
    let secret = |(name, row): (&String, &SecretRow)| {
        let route = state.route_secrets.get(name).map(|route| RouteSecret { failure: None, ..route.clone() });
        let details = SecretDetails { certificate: row.certificate.clone(), route };
        let details = if details == SecretDetails::default() { Value::Null } else { json(&details) };
        (name.clone(), ExportedSecret { value: HexSecret::default(), details })
    };
    let methods = platform.spec.services.iter().filter_map(|(name, spec)| {
        Some((name.clone(), json(&kinds::backup::method(spec)?).as_str()?.to_owned()))
    });
    let histories = state.backups.iter().filter(|(_, row)| !row.lineages.is_empty());
    Some(PlatformExport {
        format: EXPORT_FORMAT,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        id: platform.id.clone(),
        ancestors: state.platform_backup.recovered.iter().flat_map(|it| it.ancestors.clone()).collect(),
        at,
        spec: (*platform.spec).clone(),
        yaml: platform.yaml.to_string(),
        hosts: state.hosts.values().map(|row| (row.name.clone(), host(row))).collect(),
        pins: pins(state),
        methods: methods.collect(),
        backups: histories.map(|(name, row)| (name.clone(), json(&row.for_recovery(at)))).collect(),
        secrets: secrets(state).map(secret).collect(),
    })
}

/// Changes whenever a snapshot's content would. It covers sealed values, so it reveals nothing about plain ones.
#[must_use]
pub fn digest(state: &State) -> String {
    let mut hasher = Sha256::new();
    hasher.update(json(&outline(state, Timestamp(0))).to_string());
    secrets(state).for_each(|(_, row)| hasher.update(&row.sealed));
    hex::encode(hasher.finalize())
}

/// The services whose backup keys a snapshot of this state holds.
#[must_use]
pub fn keys(state: &State) -> BTreeSet<Name> {
    secrets(state).filter_map(|(name, _)| key_owner(name)).collect()
}

/// Gives a recovered spec the mesh and the subnets that were chosen for the new hosts. Returns a line for each change.
pub fn fit(spec: &mut PlatformSpec, present: &PlatformSpec) -> Vec<String> {
    let mut changes = Vec::new();
    if spec.mesh != present.mesh {
        spec.mesh = present.mesh.clone();
        changes.push(format!("mesh: {}", json(&spec.mesh)));
    }
    for (name, chosen) in &present.networks {
        if spec.network(name).is_some_and(|written| written.subnet != chosen.subnet) {
            spec.networks.entry(name.clone()).or_insert_with(|| chosen.clone()).subnet = chosen.subnet;
            changes.push(format!("networks.{name}.subnet: {}", chosen.subnet));
        }
    }
    changes
}

fn json(value: &impl Serialize) -> Value {
    serde_json::to_value(value).unwrap_or_default()
}

fn host(row: &Host) -> ExportedHost {
    ExportedHost {
        zone: row.zone.clone(),
        labels: row.labels.clone(),
        architecture: row.facts.architecture.clone(),
        memory_gib: (row.facts.memory_bytes + (1 << 29)) >> 30,
    }
}

fn pins(state: &State) -> BTreeMap<Name, Pin> {
    let written = state.services.iter().filter(|(_, row)| row.parent.is_none() && row.internal.is_none());
    let pins = written.filter_map(|(name, row)| {
        let image = row.spec.settings.get("image")?.as_str()?;
        let content = row.pins.get(image, row.revision).filter(|content| content.id().is_some())?;
        Some((name.clone(), Pin { image: image.to_owned(), content: content.clone() }))
    });
    pins.collect()
}
