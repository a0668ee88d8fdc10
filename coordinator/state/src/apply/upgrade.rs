//! Gives a service the spec of a major upgrade that a rolling update carries out.

use std::sync::Arc;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::{Refusal, platform, unknown};
use crate::state::State;
use crate::state::command::LogMeta;

/// The platform's spec changes too, so that a file without `version` keeps the new one.
pub fn set_spec(state: &mut State, name: &Name, spec: &ServiceSpec, meta: LogMeta) -> Result<(), Refusal> {
    let row = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    platform::set_spec(row, spec, meta.index);
    if let Some(platform) = &mut state.platform {
        Arc::make_mut(&mut platform.spec).services.insert(name.clone(), spec.clone());
        platform.spec_index = meta.index;
    }
    Ok(())
}
