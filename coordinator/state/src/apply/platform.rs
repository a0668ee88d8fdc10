//! Commands about the whole platform: `init` and a new spec.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_model::ids::{LogIndex, Name, Revision};
use muster_model::spec::{PlatformSpec, SPEC_FORMAT, ServiceSpec, deployed_app};

use super::{Refusal, event, reason, refusals, unfit};
use crate::model::{claims, program};
use crate::state::command::{LogMeta, Rejected};
use crate::state::format;
use crate::state::format::FORMAT_5;
use crate::state::{JobState, PREVIOUS_KEPT, Pins, Platform, Removal, Service, State};

pub fn init(state: &mut State, id: &str, name: &Name, meta: LogMeta) -> Result<(), Refusal> {
    if let Some(platform) = &state.platform {
        return Err(Rejected::Exists { what: "platform".to_owned(), name: platform.name.to_string() }.into());
    }
    let spec = PlatformSpec {
        muster: SPEC_FORMAT,
        platform: name.clone(),
        detection: muster_model::spec::Detection::default(),
        mesh: muster_model::spec::MeshSpec::default(),
        networks: BTreeMap::new(),
        images: muster_model::spec::ImageSettings::default(),
        services: BTreeMap::new(),
        secrets: BTreeMap::new(),
        host_mounts: BTreeMap::new(),
        backup: None,
        drills: BTreeMap::new(),
        notify: BTreeMap::new(),
        catalog: Vec::new(),
        companions: BTreeMap::new(),
        sized_for: None,
    };
    state.format = format::BASE_FORMAT;
    state.platform = Some(Platform {
        id: id.to_owned(),
        name: name.clone(),
        incarnation: 1,
        spec: Arc::new(spec),
        yaml: Arc::from(""),
        spec_index: meta.index,
    });
    event(state, meta, "platform", &reason::platform_created(name));
    Ok(())
}

pub fn apply_spec(
    state: &mut State,
    spec: &Arc<PlatformSpec>,
    yaml: &Arc<str>,
    at: Option<LogIndex>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let platform = state.platform.as_mut().ok_or(Rejected::NotInitialised)?;
    if spec.platform != platform.name {
        return Err(unfit(&refusals::spec_for_other_platform(&spec.platform, &platform.name)));
    }
    if let Some(seen) = at.filter(|seen| platform.spec_index > *seen) {
        let now = platform.spec_index;
        return Err(Rejected::Stale { about: "the spec".to_owned(), seen, now }.into());
    }
    let missing = state.services.iter().find(|(name, service)| {
        let written = service.parent.is_none() && service.internal.is_none() && service.removing.is_none();
        written && !spec.services.contains_key(*name) && !platform.spec.companions.contains_key(*name)
    });
    if let Some((name, _)) = missing {
        return Err(unfit(&refusals::service_missing_from_spec(name)));
    }
    let leaving = spec
        .services
        .keys()
        .find(|name| state.services.get(*name).is_some_and(|s| s.removing.is_some() || s.parent.is_some()));
    if let Some(name) = leaving {
        return Err(unfit(&refusals::service_name_unavailable(name)));
    }
    let unchanged = platform.spec == *spec;
    let before = std::mem::replace(&mut platform.spec, Arc::clone(spec));
    // A command that edits the spec has no file. Keep the last one, so that the next plan can show the drift.
    if !yaml.is_empty() {
        platform.yaml = Arc::clone(yaml);
    }
    if unchanged {
        return Ok(());
    }
    platform.spec_index = meta.index;
    super::platform_backup::follow_spec(state, &before);
    before
        .companions
        .keys()
        .filter(|name| !spec.services.contains_key(*name))
        .for_each(|name| drop_companion(state, name, meta));
    for (name, written) in &spec.services {
        match state.services.get_mut(name) {
            Some(service) => set_spec(service, written, meta.index),
            None => {
                state.services.insert(name.clone(), new_service(Arc::new(written.clone()), meta.index));
                event(state, meta, name.as_str(), &reason::service_created(&program::kind_name(written)));
            }
        }
    }
    note_change(state, (&before, spec), !yaml.is_empty(), meta);
    super::notifications::prune(state);
    Ok(())
}

/// A deploy gets an event for each of its apps, and any other change one for the platform.
fn note_change(
    state: &mut State,
    (before, spec): (&PlatformSpec, &PlatformSpec),
    has_file: bool,
    meta: LogMeta,
) {
    let deployed = spec.services.iter().filter_map(|(name, new)| {
        let image = new.image().filter(|image| deployed_app(image).is_some())?;
        (before.services.get(name)?.image() != Some(image)).then_some((name, image))
    });
    let deployed = Vec::from_iter(deployed.filter(|_| !has_file && state.format >= FORMAT_5));
    if deployed.is_empty() {
        event(state, meta, "platform", &reason::spec_applied(spec.services.len()));
    }
    for (name, image) in deployed {
        event(state, meta, name.as_str(), &reason::deploy_started(image));
    }
}

/// Removes a service that a manifest no longer adds. The spec retains every such service that has data.
fn drop_companion(state: &mut State, companion: &Name, meta: LogMeta) {
    let family: Vec<Name> = state.family(companion).map(|(name, _)| name.clone()).collect();
    for name in family {
        if let Some(service) = state.services.get_mut(&name).filter(|service| service.removing.is_none()) {
            service.removing = Some(Removal { destroy: false });
            service.version = meta.index;
        }
    }
}

/// A new revision, unless nothing changed.
pub fn set_spec(service: &mut Service, written: &ServiceSpec, index: LogIndex) {
    if *service.spec != *written {
        // Another service's claim must not resume an update that an operator cancelled.
        let stays_held = service.is_held() && claims::differ_only_in_claims(&service.spec, written);
        add_revision(service, written, index);
        service.held = stays_held.then_some(service.revision);
    }
}

/// A new revision, even if the spec is the same: its image has other content.
pub fn add_revision(service: &mut Service, written: &ServiceSpec, index: LogIndex) {
    let old = std::mem::replace(&mut service.spec, Arc::new(written.clone()));
    service.previous.insert(service.revision, old);
    let served = service.served().map(|served| served.revision);
    let oldest = service.previous.keys().nth_back(PREVIOUS_KEPT - 1).copied();
    service.previous.retain(|revision, _| Some(*revision) >= oldest || Some(*revision) == served);
    service.revision = service.revision.next();
    service.held = None;
    service.version = index;
}

pub fn new_service(spec: Arc<ServiceSpec>, index: LogIndex) -> Service {
    Service {
        spec,
        revision: Revision(1),
        previous: BTreeMap::new(),
        history: Default::default(),
        parent: None,
        internal: None,
        formed: false,
        held: None,
        rolled_back: None,
        removing: None,
        records: BTreeMap::new(),
        pins: Pins::default(),
        stopped: false,
        cleared: BTreeSet::new(),
        job: JobState::default(),
        primaries: Default::default(),
        fences: Default::default(),
        last_fence: None,
        entry: Arc::default(),
        version: index,
    }
}
