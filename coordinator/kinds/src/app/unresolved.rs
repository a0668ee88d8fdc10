//! Finds text that looks like a reference but stays literal, as it did in 0.1, and references that have no value.

use std::collections::BTreeSet;

use muster_model::spec::{PlatformSpec, ServiceSpec};
use serde_json::Value;

use super::references::{OIDC, Scope, command_has_reference, referenced_services};
use super::settings::Settings;
use super::settings::command::{NOT_IN_COMMANDS, REFERENCE_HELP};

/// One warning for each such command, and for each service that is named but not used.
pub fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let settings = Settings::of(spec);
    let jobs = spec.settings.get("jobs");
    let of_jobs = jobs.and_then(Value::as_object).into_iter().flatten().flat_map(|(name, job)| {
        ["command", "entrypoint"].map(|key| (format!("jobs.{name}.{key}"), job.get(key)))
    });
    let own = ["command", "entrypoint", "probe"].map(|key| (key.to_owned(), spec.settings.get(key)));
    let commands = own.into_iter().chain(of_jobs).filter_map(|(path, value)| {
        command_has_reference(&value?.to_string())
            .then(|| format!("`{path}`: {NOT_IN_COMMANDS}; {REFERENCE_HELP}"))
    });
    let jobs = jobs.map(Value::to_string).unwrap_or_default();
    let used = settings.used_services();
    let named = settings.templates().chain([jobs.as_str()]).flat_map(referenced_services);
    let unused = named.filter(|name| !used.contains(name)).collect::<BTreeSet<_>>().into_iter();
    let unused = unused.map(|name| {
        format!("`${{uses:{name}...}}` stays literal text; add `{name}` to `uses` to replace it")
    });
    let no_client = settings.oidc.is_none() && settings.templates().any(|text| text.contains(OIDC));
    let no_client =
        no_client.then(|| "`${oidc:...}` stays literal text; add `oidc` to replace it".to_owned());
    commands.chain(unused).chain(no_client).collect()
}

/// The `${uses:...}` references of an app and its jobs that would be empty on this platform.
pub fn empty_references(spec: &ServiceSpec, platform: &PlatformSpec) -> Vec<String> {
    let settings = Settings::of(spec);
    let scope = Scope::new(&settings.uses, None, platform);
    let jobs = spec.settings.get("jobs").and_then(Value::as_object).into_iter().flatten();
    let variables: Vec<String> = jobs.filter_map(|(_, job)| Some(job.get("env")?.to_string())).collect();
    let texts = settings.templates().chain(variables.iter().map(String::as_str));
    texts.flat_map(|text| scope.without_value(text)).collect()
}
