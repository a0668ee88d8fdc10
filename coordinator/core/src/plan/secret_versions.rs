//! Finds the secrets that a service reads only at start, so that a new value rolls it.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::observed::TaskOutcome;
use muster_model::plan::{RETAINED_SUFFIX, previous_secret, retained_secret};
use muster_model::spec::ServiceSpec;

use super::secret_clients::{holding, takes_interim};
use crate::kind::rotate;
use crate::kinds::kind;
use crate::model::procedure::Procedure;
use crate::state::{Operation, OperationKind, Service, State};

/// The prefix of an app's record of a password in its connection files. The value is the version that the last rotation gave it.
pub const ROTATED: &str = "rotated ";

/// The label of the task that creates an interim login, followed by the secret's name.
pub const INTERIM_CREATED: &str = "overlap: interim login for ";

/// The entries that rotations add to a client's versions. A password that was never rotated has none, so an upgrade re-creates no
/// member.
pub fn rotated(state: &State, app: &Service, spec: &ServiceSpec) -> BTreeMap<String, u64> {
    let recorded = app.records.iter();
    let mut versions: BTreeMap<String, u64> = recorded
        .filter_map(|(key, value)| Some((key.strip_prefix(ROTATED)?.to_owned(), value.parse().ok()?)))
        .collect();
    let used = kind(spec.kind.as_str()).map(|kind| kind.logins(spec)).unwrap_or_default();
    for (secret, old) in used.iter().flat_map(|(service, _)| retained_of(state, service)) {
        let Some(current) = state.secrets.get(secret).filter(|_| holding(state, spec, secret).is_some())
        else {
            continue;
        };
        if has_interim_login(state, secret) && takes_interim(app, spec, secret) {
            versions.insert(retained_secret(secret), old);
        }
        // An interrupted rotation has not written the record.
        if current.version > old && before_rotation(state, secret).is_none() {
            versions.insert(secret.to_owned(), current.version);
        }
    }
    versions
}

/// The passwords of a service that have a retained value, with the version of that value.
pub fn retained_of<'a>(state: &'a State, service: &Name) -> impl Iterator<Item = (&'a str, u64)> + use<'a> {
    let prefix = format!("{service}/");
    let own = state.secrets.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix));
    own.filter_map(|(name, row)| Some((name.strip_suffix(RETAINED_SUFFIX)?, row.version)))
}

/// Whether clients should use the interim login: from its creation until the servers accept the new password, or the rotation ends.
fn has_interim_login(state: &State, secret: &str) -> bool {
    let Some((operation, procedure)) = rotation(state, secret) else { return false };
    let mut answers = operation.procedure.iter().flat_map(|progress| &progress.answers);
    let exists = answers.any(|(label, outcome)| {
        label.strip_prefix(INTERIM_CREATED) == Some(secret) && matches!(outcome, TaskOutcome::Done { .. })
    });
    exists && (!rotate::is_promoted(procedure, &state.secrets) || before_rotation(state, secret).is_some())
}

/// The running rotation of a secret.
fn rotation<'a>(state: &'a State, name: &str) -> Option<(&'a Operation, &'a Procedure)> {
    let mut running = state.operations.values().filter(|operation| operation.outcome.is_none());
    running.find_map(|operation| match &operation.kind {
        OperationKind::Procedure(it) if it.name == rotate::NAME && it.arguments.contains_key(name) => {
            Some((operation, it))
        }
        _ => None,
    })
}

/// The versions of those secrets, by stored name; `None` while one of them has no value.
pub fn of(state: &State, spec: &ServiceSpec) -> Option<BTreeMap<String, u64>> {
    let (kind, platform) = (kind(spec.kind.as_str())?, state.spec()?);
    let (names, live) = (kind.startup_secrets(spec, platform), kind.live_secrets(spec, platform));
    let with_version = |name: String| {
        let version = state.secrets.get(&name)?.version;
        let version = before_rotation(state, &name).unwrap_or(version);
        Some((name, version))
    };
    let mut versions: BTreeMap<String, u64> = names.into_iter().map(with_version).collect::<Option<_>>()?;
    versions.retain(|name, _| !live.contains(name));
    Some(versions)
}

/// The version that a password had before its rotation, until the servers are known to accept the new one. A client
/// that is re-created earlier could be refused at its start.
fn before_rotation(state: &State, name: &str) -> Option<u64> {
    state.secrets.get(&previous_secret(name))?;
    rotation(state, name)?.1.arguments.get(name)?.parse().ok()
}
