//! Lists secrets, and determines what a rotation changes. Never handles a value.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::plan::retained_secret;
use muster_model::spec::{declared_name, declared_secret};
use muster_model::view::{Declaration, SecretSource, SecretView};

use super::secret_clients::Clients;
use crate::facts::secrets::users_of;
use crate::facts::{kind_of, secrets_of};
use crate::kind::rotate::{self, Rotation};
use crate::kind::tls::{self, Tls};
use crate::model::procedure::Procedure;
use crate::state::{OperationKind, Rendering, SecretRow, Service, State};

/// Lists the secrets of all services, or of one. The next and previous values of a rotation are omitted.
#[must_use]
pub fn list(state: &State, only: Option<&Name>) -> Vec<SecretView> {
    let services = state.services.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
    services.flat_map(|(name, service)| of_service(state, name, service)).collect()
}

/// The secrets of applications and routes, including those without a value or a declaration; with `only`, those that
/// this service uses.
#[must_use]
pub fn list_declared(state: &State, only: Option<&Name>) -> Vec<SecretView> {
    let Some(spec) = state.spec() else { return Vec::new() };
    let stored = state.secrets.keys().filter_map(|name| declared_name(name));
    let names: BTreeSet<Name> = spec.secrets.keys().cloned().chain(stored).collect();
    let mut users = users_of(spec);
    let view = |name: Name| {
        let used_by = Vec::from_iter(users.remove(&name).unwrap_or_default());
        if only.is_some_and(|only| !used_by.contains(only)) {
            return None;
        }
        let (source, rotation) = match spec.secrets.get(&name) {
            None => (
                SecretSource::Undeclared,
                format!("not in the spec; delete it with `muster secret rm {name}`"),
            ),
            Some(secret) if secret.external => {
                (SecretSource::External, format!("supply a value with `muster secret set {name}`"))
            }
            Some(_) => (SecretSource::Generated, "the services that use it get a rolling update".to_owned()),
        };
        let row = state.secrets.get(&declared_secret(&name));
        Some(SecretView {
            name: name.to_string(),
            service: None,
            declared: Some(Declaration { source, used_by }),
            version: row.map_or(0, |row| row.version),
            changed: row.map(|row| row.changed).unwrap_or_default(),
            stops: false,
            refused: source != SecretSource::Generated,
            rotation,
        })
    };
    names.into_iter().filter_map(view).collect()
}

/// Why the value of a declared secret cannot be deleted; `None` if it can.
#[must_use]
pub fn removal_refusal(state: &State, name: &Name) -> Option<String> {
    if state.spec().is_some_and(|spec| spec.secrets.contains_key(name)) {
        return Some(format!(
            "secret `{name}` is declared in the spec; remove it from `secrets:` and apply first"
        ));
    }
    let stored = declared_secret(name);
    let needs_for_replacements = |service: &Service| {
        let spec = service.spec_at(service.served()?.revision)?;
        Some(kind_of(service)?.startup_secrets(spec, state.spec()?).contains(&stored))
    };
    let needs = |it: &Rendering| super::of_member(&it.rendered, it.guard.as_deref()).contains(&stored);
    let mut planned = state.members.values().filter(|member| member.is_planned());
    let user = planned.find(|member| {
        member.rendering.iter().chain(&member.pending).any(needs)
            || state.services.get(&member.slot.service).and_then(needs_for_replacements) == Some(true)
    })?;
    Some(format!(
        "secret `{name}` is still used by {}; try again after its update or, for a job, its next run",
        user.slot
    ))
}

fn of_service(state: &State, name: &Name, service: &Service) -> Vec<SecretView> {
    let view = |(secret, row): (&String, &SecretRow)| {
        let rotation = rotation(service, secret);
        SecretView {
            name: secret.clone(),
            service: Some(name.clone()),
            declared: None,
            version: row.version,
            changed: row.changed,
            stops: rotation.as_ref().is_ok_and(|rotation| rotation.stops),
            refused: rotation.is_err(),
            rotation: rotation.map_or_else(
                |why| why,
                |rotation| {
                    rotation.clients + &Clients::of(state, secret).remark() + unfinished(state, secret)
                },
            ),
        }
    };
    rows(state, name, service).map(view).collect()
}

fn unfinished(state: &State, secret: &str) -> &'static str {
    match state.secrets.contains_key(&retained_secret(secret)) {
        true => "; the password from before the last rotation stays valid until these updates are complete",
        false => "",
    }
}

/// The secrets that a service uses now. Others, such as a removed user's password, are kept in case they are needed again,
/// but are neither listed nor rotated.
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

/// The operation that rotates the secret that `which` names or, if it is empty, all of the service's secrets that can be
/// rotated without downtime.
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
    if let Some(app) = wanted.keys().find_map(|secret| Clients::of(state, secret).not_updatable()) {
        return Err(format!(
            "the members of `{app}` would keep the old password, because its update is paused or on hold; \
             see `muster status {app}`, and complete the update or roll it back first"
        ));
    }
    let names: Vec<&str> = wanted.keys().map(String::as_str).collect();
    let why = format!("rotation requested for {}", names.join(", "));
    let procedure = Procedure { name: rotate::NAME.to_owned(), why, can_wait: false, arguments: wanted };
    Ok(OperationKind::Procedure(procedure))
}
