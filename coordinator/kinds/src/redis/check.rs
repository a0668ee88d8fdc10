//! The settings check of Redis and Valkey: parameters and access rules are tried on an empty server.

use muster_model::plan::Rendered;
use muster_model::spec::ServiceSpec;
use serde_json::{Value, json};

use super::settings::Settings;
use crate::kind::check::{self, SettingsCheck};

const SCRIPT: &str = include_str!("check.sh");

/// See [`SettingsCheck`].
pub struct Check;

impl SettingsCheck for Check {
    fn subject(&self, spec: &ServiceSpec) -> Value {
        let users = spec.settings.get("users").and_then(Value::as_array).into_iter().flatten();
        let commands: Vec<&Value> = users.filter_map(|user| user.get("commands")).collect();
        json!([check::subject_of(spec, &["parameters", "defaults", "mode"]), commands])
    }

    fn is_needed(&self, spec: &ServiceSpec) -> bool {
        check::has_entries(spec, "parameters") || check::has_field(spec, "users", "commands")
    }

    fn command(&self, spec: &ServiceSpec, rendered: &Rendered) -> Vec<String> {
        // The certificate of the new rendering may not be there yet.
        let is_for_tls = |line: &&str| line.starts_with("tls-") || line.ends_with("/tls.conf");
        let file = |name: &str| -> String {
            let content = check::content(rendered, &format!("/muster/{name}")).replace(" /muster/", " /tmp/");
            content.lines().filter(|line| !is_for_tls(line)).flat_map(|line| [line, "\n"]).collect()
        };
        let flavour = Settings::of(spec).flavour;
        let program =
            ["/bin/sh", "-c", SCRIPT, "check", flavour.server(), flavour.client()].map(str::to_owned);
        program.into_iter().chain(["redis.conf", "parameters.conf", "users.acl"].map(file)).collect()
    }

    fn actions(&self) -> &'static [&'static str] {
        &["parameters", "users"]
    }
}
