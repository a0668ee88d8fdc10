//! Where the settings of a database's newest revision stand: waiting for their check, or passed and not yet in effect.

use muster_model::ids::{Name, Revision};
use muster_model::spec::ServiceSpec;

use super::kind_of;
use crate::kind::check::SettingsCheck;
use crate::kind::{MemberFacts, ServiceFacts, parts};
use crate::state::{Service, State, restarted_key};

/// Record: [`CREATED`] or [`CHANGED`] while settings that were released to the members are not confirmed; empty afterwards.
pub const UNCONFIRMED: &str = "settings-unconfirmed";
/// The first settings of a service.
pub const CREATED: &str = "created";
/// Later ones.
pub const CHANGED: &str = "changed";
/// Record: the revisions whose settings the server rejected, separated by commas.
pub const REJECTED: &str = "settings-rejected";

/// The check of the service's kind, if it has one.
#[must_use]
pub fn check_of(service: &Service) -> Option<&'static dyn SettingsCheck> {
    kind_of(service)?.settings_check()
}

/// The newest revision that members may get; absent before the first start. Checks need state format 3.
#[must_use]
pub fn cleared_revision(state: &State, name: &Name, service: &Service) -> Option<Revision> {
    let newest = Some(service.revision);
    let Some(check) = check_of(service).filter(|_| state.pins_images()) else { return newest };
    // A member that a procedure has stopped must start again with the settings that it had.
    let used = state.members.of(name).filter(|(_, row)| row.is_planned() && (row.started || row.has_data));
    let used = used.filter_map(|(_, row)| Some(row.rendering.as_ref()?.revision));
    let last = used.chain(service.cleared.last().copied()).max();
    if last == newest {
        return newest;
    }
    let earlier = last.and_then(|revision| Some((revision, service.spec_at(revision)?)));
    let changed = earlier.is_none_or(|(_, spec)| check.subject(spec) != check.subject(&service.spec));
    let waits = match check.is_needed(&service.spec) {
        true => changed || earlier.is_some_and(|(revision, spec)| !has_same_image(service, revision, spec)),
        // There is nothing to check, but the update has to wait for the restarts.
        false => changed && service.formed && last.is_some() && check.shared().is_some(),
    };
    if waits { last } else { newest }
}

fn has_same_image(service: &Service, revision: Revision, spec: &ServiceSpec) -> bool {
    let is_same = |key: &&str| spec.settings.get(*key) == service.spec.settings.get(*key);
    ["image", "version", "flavour"].iter().all(is_same)
        && service.pins.replaced(revision) == service.pins.replaced(service.revision)
}

/// Whether no member may get the newest revision yet, not even the files that are reloaded.
#[must_use]
pub fn are_held(state: &State, name: &Name) -> bool {
    state.services.get(name).is_some_and(|row| cleared_revision(state, name, row) != Some(row.revision))
}

/// Whether the newest revision is a rollback to one that passed its check.
#[must_use]
pub fn passed_before(service: &Service) -> bool {
    let is_same = |revision: &Revision| {
        service
            .spec_at(*revision)
            .is_some_and(|spec| *spec == service.spec && has_same_image(service, *revision, spec))
    };
    service.rolled_back == Some(service.revision) && service.cleared.iter().any(is_same)
}

/// Whether the server rejected the settings of this revision, so that no member has had them.
#[must_use]
pub fn is_rejected(service: &Service, revision: Revision) -> bool {
    let mut listed = service.records.get(REJECTED).into_iter().flat_map(|list| list.split(','));
    listed.any(|number| number.parse() == Ok(revision.0)) && !service.cleared.contains(&revision)
}

/// The value of [`UNCONFIRMED`], unless it is empty or an operator has cancelled the update.
#[must_use]
pub fn unconfirmed(service: &Service) -> Option<&str> {
    service
        .records
        .get(UNCONFIRMED)
        .map(String::as_str)
        .filter(|value| !value.is_empty() && !service.is_held())
}

/// The slots that the platform is still going to restart for a change of shared settings.
#[must_use]
pub fn awaiting_restart(service: &Service, facts: &ServiceFacts<'_>) -> Vec<u32> {
    let shared = check_of(service).and_then(SettingsCheck::shared);
    let mut slots = shared.map(|shared| shared.awaiting_restart(facts)).unwrap_or_default();
    slots.retain(|slot| service.records.get(&restarted_key(*slot)) != Some(&service.revision.to_string()));
    slots
}

/// A member whose server has failed to start since shared settings were changed.
#[must_use]
pub fn failed_member<'a>(service: &Service, facts: &'a ServiceFacts<'_>) -> Option<&'a MemberFacts> {
    let shared = check_of(service)?.shared().filter(|_| unconfirmed(service) == Some(CHANGED))?;
    facts.members.iter().find(|member| shared.failed_to_start(member))
}

/// Whether an update has to begin, to confirm the settings or to take them back.
#[must_use]
pub fn need_update(state: &State, name: &Name, service: &Service) -> bool {
    let facts = unconfirmed(service).and_then(|_| super::service_facts(state, name, state.at));
    facts.is_some_and(|facts| {
        let is_calm = facts.formed && parts::all_serve(&facts).is_ok();
        is_calm && awaiting_restart(service, &facts).is_empty() || failed_member(service, &facts).is_some()
    })
}
