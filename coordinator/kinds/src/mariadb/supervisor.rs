//! The supervisor of `defaults: 2`. Its scripts are rendered files, so they also work with the images of Muster 0.1.

use std::collections::BTreeMap;

use muster_model::plan::{FileSpec, OnChange};
use serde_json::{Value, json};

use super::settings::{Mode, Settings};
use super::tuning;
use crate::kind::parts;

const DIRECTORY: &str = "/muster/scripts";
const SCRIPTS: [(&str, &str); 6] = [
    ("supervisor.py", include_str!("scripts/supervisor.py")),
    ("image.py", include_str!("scripts/image.py")),
    ("accounts.py", include_str!("scripts/accounts.py")),
    ("events.py", include_str!("scripts/events.py")),
    ("pressure.py", include_str!("scripts/pressure.py")),
    ("zones.py", include_str!("scripts/zones.py")),
];

/// Options of the clients in the container. Since 11.4 they verify the server even on its socket, which fails without a password.
const CLIENT: &str = "[client]\nsocket=/run/mysqld/mysqld.sock\nloose-skip-ssl-verify-server-cert\n";

/// Makes the clients read their options.
pub fn env() -> BTreeMap<String, String> {
    BTreeMap::from([("MARIADB_HOME".to_owned(), "/muster".to_owned())])
}

/// A command line for the supervisor.
pub fn command(words: &[&str]) -> Vec<String> {
    let program = ["python3".to_owned(), "-B".to_owned(), format!("{DIRECTORY}/supervisor.py")];
    program.into_iter().chain(words.iter().map(|word| (*word).to_owned())).collect()
}

/// The scripts, and the options of the clients.
pub fn files() -> impl Iterator<Item = FileSpec> {
    let scripts = SCRIPTS.into_iter().map(|(name, text)| {
        parts::file(&format!("{DIRECTORY}/{name}"), text.to_owned(), 0o444, OnChange::Restart)
    });
    scripts.chain([parts::file("/muster/my.cnf", CLIENT.to_owned(), 0o444, OnChange::None)])
}

/// Adds what the scripts read to `member.json`.
pub fn configure(member: &mut Value, settings: &Settings) {
    member["require_primary_key"] = json!(settings.require_primary_key);
    member["read_only"] = json!(tuning::replicas_are_read_only(settings));
    member["events"] = json!(tuning::runs_events(settings));
    member["gcache_grows"] = json!(settings.mode == Mode::Ha && settings.gcache_grows);
    member["grants"] = json!(settings.grants);
    let databases = settings.databases.iter().map(|database| {
        let mut entry = json!(settings.collations.get(&database.name).cloned().unwrap_or_default());
        entry["name"] = json!(database.name);
        entry["owner"] = json!(database.owner);
        entry
    });
    member["databases"] = databases.collect();
}
