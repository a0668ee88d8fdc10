//! The script that creates users, databases and extensions on the primary, and its input `/muster/converge.json`.

use std::collections::BTreeMap;

use muster_model::plan::hash_of;
use serde_json::{Value, json};

use super::defaults_1;
use super::extensions;
use super::roles::Role;
use super::settings::Settings;

/// The command that runs the script.
pub const COMMAND: [&str; 2] = ["/opt/patroni/bin/python", "/muster/converge.py"];

/// The script's input, except for Patroni's dynamic settings.
pub fn wanted(settings: &Settings) -> Value {
    let mut wanted = json!({ "users": settings.users, "databases": settings.databases });
    if !settings.extensions.is_empty() {
        wanted["extensions"] = json!(settings.extensions);
    }
    if settings.metrics.is_some() {
        wanted["metrics"] = json!(true);
    }
    if defaults_1::has_base_script_only(settings.defaults) {
        return wanted;
    }
    let mut roles: BTreeMap<String, Role> = settings.roles.clone();
    for (index, database) in settings.databases.iter().enumerate() {
        let Some(options) = settings.database_options.get(&database.name) else { continue };
        let entry = &mut wanted["databases"][index];
        entry["locale"] = json!(options.locale);
        entry["icu_locale"] = json!(options.icu_locale);
        for (access, group, users) in options.groups(&database.name) {
            entry["groups"][access] = json!(group);
            for user in users {
                roles.entry(user.clone()).or_default().roles.push(group.clone());
            }
        }
    }
    wanted["roles"] = json!(roles);
    wanted["trusted"] = json!(extensions::trusted(settings));
    wanted["id"] = json!(hash_of(&(&wanted, &settings.parameters, &settings.engine.image)));
    wanted
}
