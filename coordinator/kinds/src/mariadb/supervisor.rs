//! The supervisor of `defaults: 2`. It consists of rendered files, so it also works with the images of Muster 0.1.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::plan::{FileSpec, OnChange, Rendered};
use serde_json::{Value, json};

use super::settings::{Mode, Settings};
use super::tuning;
use crate::kind::correction::{Correction, Part, Severity};
use crate::kind::overlap::retained_password;
use crate::kind::parts;

pub const DIRECTORY: &str = "/muster/scripts";

macro_rules! scripts {
    ($($path:literal,)*) => { &[$(($path, include_str!(concat!("scripts/", $path)))),*] };
}

/// Paths below [`DIRECTORY`], with their content. After a release, any change needs a [`Correction`].
const SCRIPTS: &[(&str, &str)] = scripts![
    "supervisor.py",
    "muster_mariadb/__init__.py",
    "muster_mariadb/accounts.py",
    "muster_mariadb/admission.py",
    "muster_mariadb/commands.py",
    "muster_mariadb/config.py",
    "muster_mariadb/databases.py",
    "muster_mariadb/election.py",
    "muster_mariadb/endpoints.py",
    "muster_mariadb/events.py",
    "muster_mariadb/fencing.py",
    "muster_mariadb/galera.py",
    "muster_mariadb/handover.py",
    "muster_mariadb/log.py",
    "muster_mariadb/maintenance.py",
    "muster_mariadb/member.py",
    "muster_mariadb/monitor.py",
    "muster_mariadb/pacing.py",
    "muster_mariadb/peers.py",
    "muster_mariadb/pressure.py",
    "muster_mariadb/protocol.py",
    "muster_mariadb/server.py",
    "muster_mariadb/sessions.py",
    "muster_mariadb/sql.py",
    "muster_mariadb/startup.py",
    "muster_mariadb/state.py",
    "muster_mariadb/tables.py",
    "muster_mariadb/volume.py",
    "muster_mariadb/zones.py",
];

/// Replaces the scripts of Muster 0.2. The entry point has the same path, so commands and actions do not change.
pub const PACKAGE: Correction = Correction {
    code: "mariadb-supervisor",
    summary: "a new supervisor, with which 11.8 resumes writes after a server's crash without waiting for the suspect timeout",
    severity: Severity::Normal,
    is_in: |rendered| !extends_image_script(rendered),
    parts: &[Part::Directory(DIRECTORY)],
};

const SERVER_SCRIPT: &str = "/muster/scripts/muster_mariadb/server.py";
const SYNC_ALL: &str = r#"subprocess.run(["sync", "--file-system", staging], check=True)"#;

pub const SYNCED_INSTALL: Correction = Correction {
    code: "mariadb-synced-install",
    summary: "a new data directory is synced before it is used, so a power cut cannot damage its system tables",
    severity: Severity::Normal,
    is_in: |rendered| {
        rendered.files.iter().any(|file| file.path == SERVER_SCRIPT && file.content.contains(SYNC_ALL))
    },
    parts: &[Part::Text { path: SERVER_SCRIPT, old: "sync(staging)", new: SYNC_ALL }],
};

const MEMBER_SCRIPT: &str = "/muster/scripts/muster_mariadb/member.py";
const PACING_SCRIPT: &str = "/muster/scripts/muster_mariadb/pacing.py";

pub const PACED_TRANSFERS: Correction = Correction {
    code: "mariadb-paced-transfers",
    summary: "a full state transfer is rate-limited, so it leaves the other members capacity for their clients",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == PACING_SCRIPT),
    parts: &[Part::File(PACING_SCRIPT), Part::File(MEMBER_SCRIPT)],
};

const ACCOUNTS_SCRIPT: &str = "/muster/scripts/muster_mariadb/accounts.py";
/// The suffix of the file with a user's old password.
const RETAINED: &str = ".retained";

pub const TWO_PASSWORDS: Correction = Correction {
    code: "mariadb-two-passwords",
    summary: "during a rotation, a user's old password stays valid until its apps have the new one",
    severity: Severity::Normal,
    is_in: |rendered| {
        rendered.files.iter().any(|file| file.path == ACCOUNTS_SCRIPT && file.content.contains(RETAINED))
    },
    parts: &[Part::File(ACCOUNTS_SCRIPT)],
};

const FENCING_SCRIPT: &str = "/muster/scripts/muster_mariadb/fencing.py";

pub const EVICTION: Correction = Correction {
    code: "mariadb-eviction",
    summary: "a member on a host with a failing disk is evicted as soon as it is fenced, so writes resume a detection timeout sooner",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == FENCING_SCRIPT),
    parts: &[Part::File(FENCING_SCRIPT), Part::File("/muster/scripts/muster_mariadb/endpoints.py")],
};

/// Adds a user's old password beside the current one.
pub fn accept_retained(rendered: &mut Rendered, service: &Name, user: &str) {
    let path = format!("/muster/secrets/user-{user}");
    if let Some(current) = rendered.files.iter().find(|file| file.path == path) {
        let content = retained_password(service, user);
        rendered.files.push(FileSpec { path: path + RETAINED, content, ..current.clone() });
    }
}

fn extends_image_script(rendered: &Rendered) -> bool {
    rendered.files.iter().any(|file| file.path.strip_prefix(DIRECTORY) == Some("/image.py"))
}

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

/// A command line for a task. The container selects the supervisor, because members differ during a change of `defaults`.
pub fn task(words: &[&str]) -> Vec<String> {
    let (current, first) = (command(&[]).join(" "), super::defaults_1::PROGRAM);
    let script = format!(r#"[ -e {DIRECTORY}/supervisor.py ] || exec {first} "$@"; exec {current} "$@""#);
    ["sh", "-c", &script, "supervisor"].iter().chain(words).map(|word| (*word).to_owned()).collect()
}

/// The scripts, and the options of the clients.
pub fn files() -> impl Iterator<Item = FileSpec> {
    let scripts = SCRIPTS.iter().map(|&(name, text)| {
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
