//! Parses a spec file into the canonical form in which it is compared and stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use muster_model::ids::Name;
use muster_model::spec::PlatformSpec;
use muster_model::view::Diagnostic;
use muster_spec::catalog::{self, Supplied};
use muster_spec::{DIAGNOSTICS_MAX, Parsed, Places};
use serde_json::Value;

use crate::kind::{Problem, engine_version};
use crate::kinds;
use crate::kinds::catalog::library::{self, Library};
use crate::kinds::catalog::{Written, manifest_problem};
use crate::model::program;
use crate::spec::engine_pins::Pins;
use crate::spec::{corrections, format_gate, newer_settings};
use crate::spec::{phases, wiring};
use crate::state::State;
use crate::state::format::{BASE_FORMAT, FORMAT_4, STATE_FORMAT};

static SCHEMAS: LazyLock<BTreeMap<&str, Arc<Value>>> = LazyLock::new(|| {
    let written = kinds::ALL.iter().filter(|kind| kind.name() != program::KIND);
    written.filter_map(|kind| Some((kind.name(), Arc::new(kind.configurable()?.schema())))).collect()
});

/// What a spec is read with, besides its text.
#[derive(Debug, Clone)]
pub struct Options<'a> {
    /// The spec that it would replace. Its catalog services keep their manifests.
    pub present: Option<&'a PlatformSpec>,
    /// The manifests that the spec lists.
    pub supplied: Option<&'a Supplied>,
    /// The caller cannot apply, and may supply only manifests that are in use.
    pub read_only: bool,
    /// The platform's state format. A field that needs a newer one is refused, and is not added as a default.
    pub format: u32,
}

impl<'a> Options<'a> {
    /// For a change to the spec of this state.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        Self { present: state.spec().map(AsRef::as_ref), format: state.format, ..Self::default() }
    }
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self { present: None, supplied: None, read_only: false, format: STATE_FORMAT }
    }
}

/// [`parse_with`] for a new platform and the built-in manifests.
///
/// # Errors
/// As for [`parse_with`].
pub fn parse(yaml: &str) -> Result<Parsed, Vec<Diagnostic>> {
    parse_with(yaml, &Options::default())
}

/// The spec of a file, with every value in its canonical spelling and its catalog services expanded. The kinds' settings
/// are not validated yet.
///
/// # Errors
/// The errors that can be found without the kinds' rules, in the order of the file.
pub fn parse_with(yaml: &str, options: &Options<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    read(yaml, Library::new(options.present, options.supplied), options).map_err(|mut found| {
        found.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
        found.truncate(DIAGNOSTICS_MAX);
        found
    })
}

/// The file from which `present` was applied, with the manifests that `present` stores.
pub(crate) fn parse_applied(yaml: &str, present: &PlatformSpec) -> Option<PlatformSpec> {
    let options = Options { present: Some(present), ..Options::default() };
    read(yaml, Library::of_pins(present), &options).ok().map(|parsed| parsed.spec)
}

/// The same file before anything is added to it.
pub(crate) fn parse_written(yaml: &str, present: &PlatformSpec) -> Option<PlatformSpec> {
    let library = Library::of_pins(present);
    Some(muster_spec::parse_with_kinds(yaml, &|name, kind| schema_of(&library, name, kind)).ok()?.spec)
}

pub(crate) fn read(
    yaml: &str,
    mut library: Library<'_>,
    options: &Options<'_>,
) -> Result<Parsed, Vec<Diagnostic>> {
    let mut parsed = muster_spec::parse_with_kinds(yaml, &|name, kind| schema_of(&library, name, kind))?;
    let found = library.restrict(&parsed.spec.catalog, &parsed.places, options.read_only);
    if !found.is_empty() {
        return Err(found);
    }
    let upgrade_backups = options.supplied.is_some_and(|supplied| supplied.upgrade_backups);
    let Options { present, format, .. } = *options;
    let pins = Pins { present, format, upgrade_backups };
    let expand =
        |parsed| wiring::expand(parsed, &library, &|name, kind| schema_of(&library, name, kind), pins);
    if let Some(phase) = options.supplied.and_then(|supplied| supplied.phase) {
        let deferred = phases::deferred(&expand(parsed.clone())?.spec, options.present, phase);
        parsed.spec.services.retain(|name, _| !deferred.contains_key(name));
        parsed.spec.drills.retain(|_, drill| !deferred.contains_key(&drill.service));
        parsed.places.deferred = Some(deferred);
    }
    let mut expanded = expand(parsed)?;
    if format >= FORMAT_4 {
        kinds::gateway::cookie_filter::wire(&mut expanded.spec);
    }
    let upgrade_members = options.supplied.is_some_and(|supplied| supplied.upgrade_members);
    if upgrade_members && format < FORMAT_4 {
        let message = "`--upgrade-members` requires that all coordinators run this version";
        return Err(vec![expanded.places.diagnostic("services", message, "run `muster upgrade` first")]);
    }
    format_gate::check(&expanded, format)?;
    newer_settings::complete(&mut expanded.spec, options.present.filter(|_| !upgrade_members), format);
    corrections::complete(&mut expanded.spec, options.present, upgrade_members);
    crate::spec::drills::complete(expanded)
}

fn schema_of(library: &Library<'_>, service: &str, kind: &str) -> Option<Arc<Value>> {
    SCHEMAS.get(kind).cloned().or_else(|| Some(Arc::clone(&library.entry(service, kind)?.ok()?.schema)))
}

/// The values of `kind:` that a spec can have.
#[must_use]
pub fn known_kinds(options: &Options<'_>) -> Vec<String> {
    let supplied = options.supplied.iter().flat_map(|supplied| supplied.manifests.values());
    let supplied = supplied
        .take(catalog::MANIFESTS_MAX)
        .filter_map(|bundle| Some(bundle.open().ok()?.0.name.to_string()));
    let programs: BTreeSet<String> = catalog::built_in_names().map(str::to_owned).chain(supplied).collect();
    SCHEMAS.keys().map(|kind| (*kind).to_owned()).chain(programs).collect()
}

/// The present spec with one setting of a service changed. Other services stay as they are, companions too.
///
/// # Errors
/// The service's manifest does not accept the value.
pub fn with_setting(
    present: &PlatformSpec,
    name: &Name,
    key: &str,
    value: Value,
) -> Result<Parsed, Vec<Diagnostic>> {
    let (mut spec, places) = (present.clone(), Places::default());
    let at = |Problem { path, message, help }| {
        places.diagnostic(&format!("services.{name}.{path}"), message, help)
    };
    // An operator could otherwise give the passphrase, and with it the platform's CA, to any image.
    if present.services.get(name).is_some_and(kinds::backup::is_backup) {
        let help = "change `backup:` in the spec instead";
        return Err(vec![at(Problem::new(key, format!("`{name}` has no settings of its own"), help))]);
    }
    if let Some(service) = spec.services.get_mut(name) {
        match present.services.get(name).and_then(|stored| library::pinned(stored).zip(program::of(stored))) {
            Some((entry, program)) => {
                let entry = entry.map_err(|error| vec![at(manifest_problem(error))])?;
                let mut written = Written { name: name.clone(), entry, fields: program.written.clone() };
                written.fields.insert(key.to_owned(), value);
                let library = Library::of_pins(present);
                let expanded = written.expand(present, &|name, kind| schema_of(&library, name, kind));
                *service =
                    expanded.map_err(|problems| problems.into_iter().map(at).collect::<Vec<_>>())?.spec;
                // A manifest's backup settings apply only if there is a repository.
                service
                    .backup
                    .take_if(|_| present.backup.is_none() && !written.fields.contains_key("backup"));
                wire_one(&mut spec, name);
            }
            None => {
                service.settings.insert(key.to_owned(), value);
                if key == "image" {
                    // The version follows the new tag, or stays if the tag names none.
                    service.settings.remove(engine_version::KEY);
                    Pins { present: Some(present), format: BASE_FORMAT, upgrade_backups: false }
                        .complete(name, service);
                }
                wiring::canonicalize(service);
            }
        }
    }
    newer_settings::complete(&mut spec, Some(present), crate::state::format::STATE_FORMAT);
    corrections::complete(&mut spec, Some(present), false);
    Ok(Parsed { spec, places })
}

/// Wires one service, and leaves the others as they are.
fn wire_one(spec: &mut PlatformSpec, name: &Name) {
    let mut wired = spec.clone();
    wiring::wire(&mut wired);
    spec.services.extend(wired.services.remove_entry(name));
}
