//! Lists secrets, and determines what a rotation changes. Never handles a value.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::view::SecretView;

use crate::facts::{kind_of, secrets_of};
use crate::kind::rotate::{self, Rotation};
use crate::kind::tls::{self, Tls};
use crate::model::procedure::Procedure;
use crate::state::{OperationKind, SecretRow, Service, State};

/// Secrets of the services, or of one, by name; values that come next or went before are not shown.
#[must_use]
pub fn list(state: &State, only: Option<&Name>) -> Vec<SecretView> {
    let services = state.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    services.flat_map(|(name, service)| of_service(state, name, service)).collect()
}

fn of_service(state: &State, name: &Name, service: &Service) -> Vec<SecretView> {
    let view = |(secret, row): (&String, &SecretRow)| {
        let rotation = rotation(service, secret);
        SecretView {
            name: secret.clone(),
            service: name.clone(),
            version: row.version,
            changed: row.changed,
            stops: rotation.as_ref().is_ok_and(|rotation| rotation.stops),
            refused: rotation.is_err(),
            rotation: rotation.map_or_else(|why| why, |rotation| rotation.clients),
        }
    };
    rows(state, name, service).map(view).collect()
}

/// What other secrets were for, a user who left the file say, nobody takes any more: they are kept in case that it comes back, and
/// neither shown nor changed.
fn rows<'a>(
    state: &'a State,
    name: &Name,
    service: &Service,
) -> impl Iterator<Item = (&'a String, &'a SecretRow)> {
    let used: BTreeSet<String> = secrets_of(name, service).collect();
    state.secrets.iter().filter(move |(name, _)| used.contains(*name))
}

fn rotation(service: &Service, secret: &str) -> Result<Rotation, String> {
    let kind = kind_of(service).ok_or("this version of Muster does not support the service's kind")?;
    if kind.policy(&service.spec).tls != Tls::None && rotate::what(secret) == tls::WHAT {
        return Ok(Rotation::smooth(
            "new connections get the new certificate, and open ones are unaffected; it is also renewed automatically",
        ));
    }
    kind.require_rotation()
        .and_then(|kind| kind.rotation(&service.spec, rotate::what(secret)))
        .map_err(|why| why.to_string())
}

/// The operation that gives a service new passwords: the one of a user, or of the platform, that `which` names; if it is
/// empty, every one that stops nothing.
///
/// # Errors
/// Why there is nothing to change, or why it cannot be changed.
pub fn rotation_of(state: &State, service: &Name, which: &str) -> Result<OperationKind, String> {
    let row = state.services.get(service).ok_or_else(|| format!("service `{service}` does not exist"))?;
    let mut wanted: BTreeMap<String, String> = BTreeMap::new();
    if which.is_empty() {
        let smooth = |name: &str| rotation(row, name).is_ok_and(|rotation| !rotation.stops);
        let found = rows(state, service, row).filter(|(name, _)| smooth(name));
        wanted.extend(found.map(|(name, secret)| (name.clone(), secret.version.to_string())));
        if wanted.is_empty() {
            let why = rows(state, service, row).find_map(|(name, _)| rotation(row, name).err());
            return Err(why.unwrap_or_else(|| format!("`{service}` has no passwords")));
        }
    } else {
        let names = [format!("{service}/user-{which}"), format!("{service}/{which}")];
        let mut found = rows(state, service, row).filter(|(name, _)| names.contains(name));
        let found = found.next().map(|(name, secret)| (secret.version, name.clone()));
        let (version, name) = found.ok_or_else(|| {
            format!("`{service}` has no user or password `{which}`; see `muster secret ls {service}`")
        })?;
        rotation(row, &name)?;
        wanted.insert(name, version.to_string());
    }
    let names: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let why = format!("rotation requested for {}", names.join(", "));
    let procedure = Procedure { name: rotate::NAME.to_owned(), why, can_wait: false, arguments: wanted };
    Ok(OperationKind::Procedure(procedure))
}
