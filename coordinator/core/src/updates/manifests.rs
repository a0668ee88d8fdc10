//! The update of a catalog service to the built-in manifest of this version.

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use muster_model::view::{Diagnostic, Severity};

use super::{Change, Subject, Update, images, restart_cost};
use crate::describe::live_spec;
use crate::kinds::catalog::library::{self, Library};
use crate::model::program;
use crate::spec::spec_file::{self, Options};
use crate::state::State;

pub(super) const CODE: &str = "manifest";

pub(super) fn of(subject: &Subject<'_>) -> Option<Update> {
    let old = program::of(subject.spec).filter(|it| it.origin.is_none())?;
    let new = library::built_in(old.name.as_str())?.ok()?;
    if new.digest == old.digest || new.manifest.version < old.version {
        return None;
    }
    let mut reason = format!("the manifest {} is replaced by version {}", old.label(), new.manifest.version);
    let images = subject.spec.image().zip(new.manifest.image());
    let images = images.filter(|(from, to)| from != to && !old.written.contains_key("image"));
    reason.extend(images.map(|(_, to)| format!(", with {to}")));
    let advisory = images::advisory(subject).filter(|_| images.is_some());
    reason.extend(advisory.iter().map(|it| format!("; {}", it.view.reason)));
    let severity = advisory.map_or(Severity::Normal, |it| it.view.severity);
    let cost = restart_cost(subject.state, subject.name);
    let mut update = subject.update(CODE, severity, cost, &reason, Change::Manifest);
    update.view.irreversible = images.is_some_and(|(from, to)| images::changes_series(from, to));
    Some(update)
}

/// Expands the spec again, because a manifest also determines companions and the wiring of other services. Those that it does not
/// affect stay as they are stored.
pub(super) fn upgraded(
    state: &State,
    present: &PlatformSpec,
    name: &Name,
) -> Result<PlatformSpec, Vec<Diagnostic>> {
    let applied = state.platform.as_ref().map_or("", |platform| &platform.yaml);
    let file = live_spec::of(state, applied, present).live.to_string();
    let options = Options { present: Some(present), ..Options::default() };
    let before = spec_file::read(&file, Library::of_pins(present), &options)?.spec;
    let mut after = spec_file::read(&file, Library::of_pins(present).unpin(name.as_str()), &options)?.spec;
    for (name, stored) in &present.services {
        if before.services.get(name) == after.services.get(name) {
            after.services.insert(name.clone(), stored.clone());
        }
    }
    Ok(after)
}
