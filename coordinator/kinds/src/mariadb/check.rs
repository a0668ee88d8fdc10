//! The settings check of MariaDB: the option file is tried on an empty server outside any cluster.

use muster_model::plan::Rendered;
use muster_model::spec::ServiceSpec;
use serde_json::{Value, json};

use super::settings::Settings;
use crate::kind::check::{self, SettingsCheck};
use crate::kind::parts;

const SCRIPT: &str = include_str!("check.py");

/// See [`SettingsCheck`].
pub struct Check;

impl SettingsCheck for Check {
    fn subject(&self, spec: &ServiceSpec) -> Value {
        check::subject_of(spec, &["parameters", "defaults"])
    }

    fn is_needed(&self, spec: &ServiceSpec) -> bool {
        check::has_entries(spec, "parameters")
    }

    fn command(&self, spec: &ServiceSpec, rendered: &Rendered) -> Vec<String> {
        let options = check::content(rendered, "/muster/mariadb.cnf");
        // The files of the new rendering, such as a first certificate, are not there yet.
        let own = options.lines().filter(|line| !line.contains(" /muster/") && !line.contains("=/muster/"));
        let options: String = own.flat_map(|line| [line, "\n"]).collect();
        let variables = json!(Settings::of(spec).parameters).to_string();
        let memory_mib = (rendered.limits.memory_bytes / parts::MIB).to_string();
        ["/usr/bin/python3", "-c", SCRIPT, &options, &variables, &memory_mib].map(str::to_owned).to_vec()
    }
}
