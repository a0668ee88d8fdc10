//! What only `defaults: 1` needs: the rendering of Muster 0.1, whose members run the image's `muster-mariadb`.

use std::collections::BTreeMap;

use muster_model::plan::{Act, Ask, Rendered};
use muster_model::spec::{Detection, ServiceSpec};
use serde_json::{Value, json};

use super::backup::{ACCOUNT, GRANTS};
use super::settings::{Mode, Settings};
use crate::kind::defaults::Defaults;
use crate::kind::parts;
use crate::kind::settings::Fields;

const GRANT_SCRIPT: &str = include_str!("backup_grants.py");

/// The image's supervisor.
pub const PROGRAM: &str = "muster-mariadb";

/// Members have no rendered supervisor, and replicas are not read-only.
pub fn runs_image_supervisor(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

/// Sizes and Galera's timers are fixed, and Galera's variables cannot be set.
pub fn lacks_tuning(defaults: Defaults) -> bool {
    defaults == Defaults::V1
}

fn program(words: &[&str]) -> Vec<String> {
    [PROGRAM].iter().chain(words).map(|word| (*word).to_owned()).collect()
}

/// Makes the commands and actions run the image's supervisor.
pub fn use_image_supervisor(rendered: &mut Rendered, spec: &ServiceSpec) {
    rendered.command = program(&["run"]);
    if let Some(first) = &mut rendered.first_command {
        *first = program(&["run", "--form"]);
    }
    rendered.env.clear();
    for (name, action) in &mut rendered.actions {
        action.run = Act::Exec { argv: program(&[name.as_str()]) };
    }
    // That supervisor grants nothing server-wide, and cannot be extended without a restart. So a probe does it.
    if spec.is_backed_up() {
        let argv = ["python3", "-c", GRANT_SCRIPT, ACCOUNT, &json!(GRANTS).to_string()].map(str::to_owned);
        rendered.probes.push(parts::probe(
            "backup-grants",
            15_000,
            10_000,
            Ask::Exec { argv: argv.to_vec() },
        ));
    }
}

/// Adds the options that do not follow the settings to the template of the option file.
pub fn with_fixed_options(template: &str) -> String {
    template
        .replace(
            "\ndefault-storage-engine=",
            "\ncollation-server=utf8mb4_unicode_ci\ndefault-storage-engine=",
        )
        .replace("\nwsrep-sst-method=", "\nwsrep-slave-threads=4\nwsrep-sst-method=")
}

/// All variables that depend on the settings, including the owner's.
pub fn variables(settings: &Settings, memory_bytes: u64) -> BTreeMap<String, Value> {
    let ours = [
        ("innodb_buffer_pool_size", json!(format!("{}M", memory_bytes / parts::MIB / 4))),
        ("innodb_log_file_size", json!("64M")),
        ("table_open_cache", json!(400)),
        ("performance_schema", json!(false)),
    ];
    let mut all = BTreeMap::from(ours.map(|(name, value)| (name.to_owned(), value)));
    all.extend(settings.parameters.clone());
    all
}

/// Galera's timers.
pub fn timeouts(detection: Detection) -> String {
    let (suspect, inactive) = match detection {
        Detection::Lan => (3, 10),
        Detection::Vps => (5, 15),
        Detection::Wan => (10, 30),
    };
    format!("evs.suspect_timeout=PT{suspect}S;evs.inactive_timeout=PT{inactive}S")
}

/// Refuses `key` in generation 1, whose supervisor would ignore it.
pub fn require_v2(fields: &mut Fields<'_>, key: &str, defaults: Defaults) {
    if defaults < Defaults::V2 && fields.has(key) {
        fields.problem(
            key,
            "needs `defaults: 2`",
            "set `defaults: 2`, which restarts the members one at a time",
        );
    }
}

/// What a change to `defaults: 2` does.
pub fn upgrade_effects(spec: &ServiceSpec) -> Vec<&'static str> {
    let mut changes = vec![
        "owners can create triggers, and scheduled events run",
        "status reports exhausted connections",
        "time zone tables are loaded, and new databases get the server's collation",
    ];
    if Settings::of(spec).mode == Mode::Ha {
        changes.extend([
            "the read port refuses writes",
            "writes resume sooner after the loss of a host",
            "status reports tables without a primary key",
            "a transaction is limited to a size that fits a member's memory",
        ]);
    }
    changes
}
