//! Commands about image pins and registry logins.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_model::ids::{LogIndex, Name, Revision};
use muster_model::image::pin::Content;
use muster_model::image::query::Pin;
use muster_model::spec::PlatformSpec;

use super::{Refusal, event, platform, reason, refusals, unfit, unknown};
use crate::state::command::LogMeta;
use crate::state::format::FORMAT_5;
use crate::state::login_secret;
use crate::state::{PinRow, PulledImage, State};

/// Applies a spec and its pins as one change, so that a service gets at most one new revision.
pub fn apply_spec(
    state: &mut State,
    (spec, yaml, at): (&Arc<PlatformSpec>, &Arc<str>, Option<LogIndex>),
    pins: &BTreeMap<Name, Pin>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let revision = |name: &Name| state.services.get(name).map(|service| service.revision);
    let before: Vec<Option<Revision>> = pins.keys().map(revision).collect();
    platform::apply_spec(state, spec, yaml, at, meta)?;
    for ((name, Pin { image, content }), before) in pins.iter().zip(before) {
        let Some(service) = state.services.get_mut(name) else { continue };
        let served = service.served();
        let Some(present) = service.pins.get(image, service.revision).and_then(Content::id) else {
            service.pins.set(image, service.revision, content.clone(), served.as_ref());
            service.version = meta.index;
            continue;
        };
        if content.id() == Some(present) {
            continue;
        }
        if before == Some(service.revision) {
            platform::add_revision(service, &Arc::clone(&service.spec), meta.index);
        }
        let from = service.revision;
        // A return to earlier content restarts only the members that have left it.
        let replaces = state.format < FORMAT_5 || !service.pins.was_first(image, content);
        service.pins.push(image, PinRow::new(from, content.clone(), replaces), served.as_ref());
        if let Some(platform) = &mut state.platform {
            platform.spec_index = meta.index;
        }
        event(state, meta, name.as_str(), &reason::image_pinned(from, image, &content.short()));
    }
    Ok(())
}

pub fn pin(
    state: &mut State,
    name: &Name,
    revision: Revision,
    replaces: Option<&Content>,
    pin: &Pin,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let service = state.services.get_mut(name).ok_or_else(|| unknown("service", name))?;
    if service.pins.get(&pin.image, revision) != replaces {
        return Err(unfit(&refusals::image_pin_changed(&pin.image)));
    }
    let served = service.served();
    service.pins.set(&pin.image, revision, pin.content.clone(), served.as_ref());
    service.version = meta.index;
    if replaces.and_then(Content::id).is_some() {
        let text = &reason::image_repinned(&pin.image, &pin.content.short());
        event(state, meta, name.as_str(), text);
    }
    Ok(())
}

pub fn record_pull(state: &mut State, pulled: &PulledImage) -> Result<(), Refusal> {
    let PulledImage { service, digest, architecture, fingerprint } = pulled;
    let row = state.services.get_mut(service).ok_or_else(|| unknown("service", service))?;
    row.pins.record_fingerprint(digest, architecture, fingerprint);
    Ok(())
}

pub fn remove_login(state: &mut State, registry: &str) -> Result<(), Refusal> {
    let removed = state.secrets.remove(&login_secret(registry));
    removed.map(drop).ok_or_else(|| unknown("login for registry", registry))
}
