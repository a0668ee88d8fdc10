//! Updates the claims on providers when a service's spec changes without a file.

use std::sync::Arc;

use super::platform;
use crate::model::claims;
use crate::state::State;
use crate::state::command::LogMeta;

/// Gives providers the claims that a rollback or an adoption brought back.
pub fn refresh(state: &mut State, meta: LogMeta) {
    let Some(platform) = &mut state.platform else { return };
    let mut whole = (*platform.spec).clone();
    claims::merge(&mut whole);
    if whole == *platform.spec {
        return;
    }
    for (name, spec) in
        whole.services.iter().filter(|(name, spec)| platform.spec.services.get(*name) != Some(spec))
    {
        if let Some(service) = state.services.get_mut(name) {
            platform::set_spec(service, spec, meta.index);
        }
    }
    platform.spec = Arc::new(whole);
    platform.spec_index = meta.index;
}
