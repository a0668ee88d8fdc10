//! Validates a whole spec file: the general rules, each kind's rules, and conflicts between services.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::Class;
use muster_model::spec::{PlatformSpec, ServiceSpec};
use muster_model::view::Diagnostic;
use muster_spec::{DIAGNOSTICS_MAX, Parsed, Places, nearest};

use crate::kind::Child;
use crate::kinds;
use crate::placement::ports;
use crate::spec::format_gate;
use crate::spec::spec_file::{self, Options};

/// Parses and validates a spec file. Returns the spec with the source positions of its fields.
///
/// # Errors
/// At least one diagnostic, in file order.
pub fn validate_spec(yaml: &str) -> Result<Parsed, Vec<Diagnostic>> {
    validate_spec_with(yaml, &Options::default())
}

/// Like [`validate_spec`], for an existing platform or with the operator's manifests.
///
/// # Errors
/// At least one diagnostic.
pub fn validate_spec_with(yaml: &str, options: &Options<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    check_services(spec_file::parse_with(yaml, options)?, options)
}

/// Validates a spec that is already in its stored form.
///
/// # Errors
/// At least one diagnostic.
pub fn check(parsed: Parsed, options: &Options<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    format_gate::check(&parsed, options.format)?;
    check_services(parsed, options)
}

fn check_services(Parsed { spec, places }: Parsed, options: &Options<'_>) -> Result<Parsed, Vec<Diagnostic>> {
    let mut found = Vec::new();
    for (name, service) in &spec.services {
        // Stop early: spelling suggestions are expensive, and a file can have thousands of errors.
        if found.len() >= DIAGNOSTICS_MAX {
            break;
        }
        let Some(kind) = kinds::kind(service.kind.as_str()) else {
            found.push(unknown_kind(name, service.kind.as_str(), &places, options));
            continue;
        };
        found.extend(disk_limit(name, service, kind.class(), &places));
        for problem in kind.validate(name, service, &spec) {
            found.push(crate::spec::claims::diagnostic(&spec, &places, name, problem));
        }
    }
    if found.is_empty() {
        clashes(&spec, &places, &mut found);
    }
    if found.is_empty() {
        return Ok(Parsed { spec, places });
    }
    found.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
    found.truncate(DIAGNOSTICS_MAX);
    Err(found)
}

/// Only apps are stopped for disk space, so a limit on another kind would have no effect.
fn disk_limit(name: &Name, service: &ServiceSpec, class: Class, places: &Places) -> Option<Diagnostic> {
    (service.resources.disk.is_some() && class != Class::App).then(|| {
        let message = format!("a service of kind `{}` cannot have a disk limit", service.kind);
        let help = "remove it: only apps and catalog services are stopped at a limit; see docs/troubleshooting/disk-full.md";
        places.diagnostic(&format!("services.{name}.resources.disk"), message, help)
    })
}

fn unknown_kind(name: &Name, kind: &str, places: &Places, options: &Options<'_>) -> Diagnostic {
    let known = spec_file::known_kinds(options);
    let help = match nearest(kind, known.iter().map(String::as_str)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("known kinds: {}", known.join(", ")),
    };
    places.diagnostic(&format!("services.{name}.kind"), format!("unknown kind `{kind}`"), help)
}

/// Finds conflicts between services: host ports, child service names, renames, and references to missing services.
fn clashes(spec: &PlatformSpec, places: &Places, found: &mut Vec<Diagnostic>) {
    found.extend(ports::clashes(spec, places));
    found.extend(kinds::gateway::validate::all(spec, places));
    let mut renamed: BTreeMap<&Name, &Name> = BTreeMap::new();
    for (name, service) in &spec.services {
        let Some(kind) = kinds::kind(service.kind.as_str()) else { continue };
        for used in kind.uses(service).into_iter().filter(|used| !spec.services.contains_key(used)) {
            let help = match nearest(used.as_str(), spec.services.keys().map(Name::as_str)) {
                Some(near) => format!("did you mean `{near}`?"),
                None => "use a service that is defined in this file".to_owned(),
            };
            let message = format!("there is no service `{used}`");
            found.push(places.diagnostic(&format!("services.{name}.uses"), message, help));
        }
        parts_of(name, kind.children(name, service), spec, places, found);
        let Some(old) = &service.renamed_from else { continue };
        let path = format!("services.{name}.renamed_from");
        if spec.services.contains_key(old) {
            let message = format!("`{old}` is still defined in this file, so it cannot have been renamed");
            found.push(places.diagnostic(&path, message, format!("remove `{old}`, or this field")));
        }
        if let Some(other) = renamed.insert(old, name) {
            let message = format!("`{other}` is also renamed from `{old}`");
            found.push(places.diagnostic(&path, message, "keep `renamed_from` on only one of them"));
        }
    }
}

/// Checks that the names of a service's children are valid and unused.
fn parts_of(
    name: &Name,
    parts: Vec<Child>,
    spec: &PlatformSpec,
    places: &Places,
    found: &mut Vec<Diagnostic>,
) {
    for part in parts {
        match Name::new(format!("{name}-{}", part.role)) {
            Ok(part) if spec.services.contains_key(&part) => {
                let message = format!("`{part}` is the name of a child service of `{name}`");
                found.push(places.diagnostic(&format!("services.{part}"), message, "choose another name"));
            }
            Ok(_) => {}
            Err(_) => {
                let message = format!("the name is too long for its child service `{name}-{}`", part.role);
                found.push(places.diagnostic(&format!("services.{name}"), message, "choose a shorter name"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kinds_that_can_be_written_are_suggested() {
        let found = validate_spec("muster: 1\nplatform: p\nservices:\n  a: {kind: zzzzzzzz}\n").unwrap_err();
        let listed = found[0].help.strip_prefix("known kinds: ").unwrap_or_else(|| panic!("{found:?}"));
        let listed: Vec<&str> = listed.split(", ").collect();
        let own = ["app", "gateway", "mariadb", "nats", "postgres", "redis", "s3"];
        assert_eq!(listed, Vec::from_iter(own.into_iter().chain(muster_spec::catalog::built_in_names())));
    }
}
