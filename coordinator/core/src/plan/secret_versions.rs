//! Finds the secrets that a service reads only at start, so that a new value rolls it.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use crate::state::State;

/// The versions of those secrets, by stored name.
pub fn of(_state: &State, _service: &Name, _spec: &ServiceSpec) -> BTreeMap<String, u64> {
    BTreeMap::new()
}
