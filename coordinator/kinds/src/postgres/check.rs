//! The settings check of PostgreSQL: parameters, locales and extensions are tried on an empty server.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::plan::Rendered;
use muster_model::spec::ServiceSpec;
use muster_model::time::Millis;
use serde_json::{Value, json};

use super::observe::ASKS_FOR_RESTART;
use super::settings::Settings;
use super::{decide, lower, render};
use crate::kind::check::{self, SettingsCheck, SharedSettings};
use crate::kind::{MemberFacts, ServiceFacts, parts};

const SCRIPT: &str = include_str!("muster_postgres/tasks/check.py");
/// The file from which the primary publishes the parameters.
const PUBLISHED: &str = "/muster/converge.json";
/// The fact that Patroni's last attempt to start the server failed.
const START_FAILED: &str = "start-failed";

/// See [`SettingsCheck`].
pub struct Check;

/// The fact that belongs to this state of Patroni, if it is a failed start.
pub fn seen(state: &str) -> Option<(String, String)> {
    (state == "start failed" || state.starts_with("restart failed"))
        .then(|| (START_FAILED.to_owned(), "yes".to_owned()))
}

/// The `locale` and `icu_locale` of each database that has either.
fn locales(spec: &ServiceSpec) -> BTreeMap<&str, [Option<&str>; 2]> {
    let databases = spec.settings.get("databases").and_then(Value::as_array).into_iter().flatten();
    let named = databases.filter_map(|database| {
        Some((database["name"].as_str()?, ["locale", "icu_locale"].map(|key| database[key].as_str())))
    });
    named.filter(|(_, locales)| *locales != [None, None]).collect()
}

fn published(rendered: &Rendered) -> Value {
    let file = rendered.files.iter().find(|file| file.path == PUBLISHED);
    file.and_then(|file| serde_json::from_str(&file.content).ok()).unwrap_or_default()
}

impl SettingsCheck for Check {
    fn subject(&self, spec: &ServiceSpec) -> Value {
        let written = check::subject_of(spec, &["extensions", "defaults"]);
        json!([render::parameters(spec, Settings::of(spec)), locales(spec), written])
    }

    fn is_needed(&self, spec: &ServiceSpec) -> bool {
        check::has_entries(spec, "parameters")
            || check::has_entries(spec, "extensions")
            || !locales(spec).is_empty()
    }

    fn command(&self, spec: &ServiceSpec, rendered: &Rendered) -> Vec<String> {
        let published = published(rendered);
        // Each extension is tried once, in the first database that has it.
        let (mut extensions, mut tried) = (BTreeMap::<&str, Vec<&str>>::new(), BTreeSet::new());
        for entry in published["extensions"].as_array().into_iter().flatten() {
            if let Some((name, database)) = entry["name"].as_str().zip(entry["database"].as_str())
                && tried.insert(name)
            {
                extensions.entry(database).or_default().push(name);
            }
        }
        let wanted = json!({
            "parameters": published["settings"]["postgresql"]["parameters"],
            "locales": locales(spec).into_values().collect::<BTreeSet<_>>(),
            "extensions": extensions,
            "memory_mib": rendered.limits.memory_bytes / parts::MIB,
        });
        ["/opt/patroni/bin/python", "-c", SCRIPT, &wanted.to_string()].map(str::to_owned).to_vec()
    }

    fn actions(&self) -> &'static [&'static str] {
        &["converge"]
    }

    fn shared(&self) -> Option<&dyn SharedSettings> {
        Some(self)
    }
}

impl SharedSettings for Check {
    /// Patroni's `loop_wait` is at most 10 s.
    fn delay(&self) -> Millis {
        Millis::seconds(15)
    }

    fn awaiting_restart(&self, service: &ServiceFacts<'_>) -> Vec<u32> {
        let was_lowered = || lower::leader_first(service).is_some() && lower::due(service).is_none();
        if decide::is_stable(service) && was_lowered() {
            return Vec::new();
        }
        service
            .members
            .iter()
            .filter(|member| has_fact(member, ASKS_FOR_RESTART))
            .map(|member| member.slot)
            .collect()
    }

    fn failed_to_start(&self, member: &MemberFacts) -> bool {
        has_fact(member, START_FAILED)
    }

    fn publishing(&self, present: &Rendered, other: &Rendered) -> Rendered {
        let (mut wanted, mut changed) = (published(present), present.clone());
        let parameters = published(other)["settings"]["postgresql"]["parameters"].clone();
        if let Some(place) = wanted.pointer_mut("/settings/postgresql/parameters") {
            *place = parameters;
        }
        let files = changed.files.iter_mut().filter(|file| file.path == PUBLISHED);
        files.for_each(|file| file.content = format!("{wanted:#}\n"));
        changed
    }
}

fn has_fact(member: &MemberFacts, fact: &str) -> bool {
    member.seen.as_ref().is_some_and(|seen| seen.facts.contains_key(fact))
}
