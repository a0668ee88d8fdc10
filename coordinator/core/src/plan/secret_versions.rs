//! Finds the secrets that a service reads only at start, so that a new value rolls it.

use std::collections::BTreeMap;

use muster_model::plan::previous_secret;
use muster_model::spec::ServiceSpec;

use crate::kind::rotate;
use crate::kinds::kind;
use crate::state::{OperationKind, Service, State};

/// The prefix of an app's record of a password in its connection files. The value is the version that the last rotation gave it.
pub const ROTATED: &str = "rotated ";

/// The recorded versions. A password that was never rotated has none, so an upgrade re-creates no member.
pub fn rotated(app: &Service) -> impl Iterator<Item = (String, u64)> {
    app.records
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(ROTATED)?.to_owned(), value.parse().ok()?)))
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
    let mut running = state.operations.values().filter(|operation| operation.outcome.is_none());
    running.find_map(|operation| match &operation.kind {
        OperationKind::Procedure(procedure) if procedure.name == rotate::NAME => {
            procedure.arguments.get(name)?.parse().ok()
        }
        _ => None,
    })
}
