//! A member's part in backups: it copies WAL into a spool in its volume, and listens on a socket there.
//!
//! The backup container mounts the volume and does the rest, so a member needs no pgBackRest, keys or egress.

use muster_model::plan::{Ask, OnChange, Rendered};
use muster_model::spec::ServiceSpec;
use serde_json::{Map, Value, json};

use super::settings::{Settings, VERSIONS};
use crate::kind::correction::{Part, Severity};
use crate::kind::{Correction, Problem, parts};

/// pgBackRest refuses to back up a server whose `archive_command` does not contain its name.
const SCRIPT_PATH: &str = "/muster/pgbackrest-spool.sh";
const SCRIPT: &str = include_str!("pgbackrest-spool.sh");
/// The most time for which committed writes are only on the platform, while the repository is reachable.
const ARCHIVE_TIMEOUT_SECONDS: u32 = 60;
/// Raises `archive_timeout` while the backup container achieves that time without segment switches (ADR 55).
const TIMEOUT_SCRIPT_PATH: &str = "/muster/archive-timeout.sh";
const TIMEOUT_SCRIPT: &str = include_str!("archive-timeout.sh");
const TIMEOUT_PROBE: &str = "archive-timeout";
/// The lock file outlives a killed container, and its process id may belong to another process in the next one.
const REMOVE_STALE_SOCKET: &str = "rm -f /data/.s.PGSQL.5432 /data/.s.PGSQL.5432.lock; exec \"$@\"";
/// The parameters that a server needs to open this service's data.
const DATA_PARAMETERS: [&str; 4] = [
    "max_locks_per_transaction",
    "max_prepared_transactions",
    "shared_preload_libraries",
    "track_commit_timestamp",
];

pub const CORRECTION: Correction = Correction {
    code: "postgres-wal-tails",
    summary: "with the current backup images, WAL archiving no longer pauses commits every minute",
    severity: Severity::Normal,
    is_in: |rendered| rendered.files.iter().any(|file| file.path == TIMEOUT_SCRIPT_PATH),
    parts: &[Part::File(TIMEOUT_SCRIPT_PATH), Part::Probe(TIMEOUT_PROBE)],
};

/// Continues the line `unix_socket_directories` of `patroni.yml`.
///
/// The socket is in the root of the volume, so nothing is created there before the member has data.
pub fn local_parameters(spec: &ServiceSpec) -> String {
    if !spec.is_backed_up() {
        return String::new();
    }
    format!(
        ",/data\n    archive_mode: 'on'\n    archive_command: '/bin/sh {SCRIPT_PATH} %p %f'\n    \
         archive_timeout: {ARCHIVE_TIMEOUT_SECONDS}"
    )
}

/// Adds the scripts. The command changes too, so `archive_mode` takes effect in a rolling update.
pub fn with_spool(spec: &ServiceSpec, mut rendered: Rendered) -> Rendered {
    if spec.is_backed_up() {
        for (path, text) in [(SCRIPT_PATH, SCRIPT), (TIMEOUT_SCRIPT_PATH, TIMEOUT_SCRIPT)] {
            rendered.files.push(parts::file(path, text.to_owned(), 0o444, OnChange::None));
        }
        let argv = ["/bin/sh", TIMEOUT_SCRIPT_PATH].map(str::to_owned).to_vec();
        rendered.probes.push(parts::probe(TIMEOUT_PROBE, 15_000, 5_000, Ask::Exec { argv }));
        let shell = ["/bin/sh", "-c", REMOVE_STALE_SOCKET, "sh"].map(str::to_owned);
        rendered.command = shell.into_iter().chain(rendered.command).collect();
    }
    rendered
}

/// Refuses parameters that would stop or redirect archiving.
pub fn problems(spec: &ServiceSpec, settings: &Settings) -> Vec<Problem> {
    let names = settings.parameters.keys().filter(|name| spec.is_backed_up() && name.starts_with("archive_"));
    let problem = |name: &String| {
        Problem::new(
            &format!("parameters.{name}"),
            "this parameter is managed by Muster while the service is backed up",
            "remove it, or set `backup: false` for this service",
        )
    };
    names.map(problem).collect()
}

/// The major version, unless the service has an image of its own whose version is unknown.
pub fn major_version(spec: &ServiceSpec) -> Option<&'static str> {
    Settings::of(spec).engine.version.map(|version| version.name)
}

/// The major version of the backup containers' image.
pub fn image_version(spec: &ServiceSpec) -> &'static str {
    major_version(spec).unwrap_or(VERSIONS.default)
}

/// What a backup container needs to know about the server.
pub fn engine(spec: &ServiceSpec) -> Value {
    // The libraries that Muster preloads are not needed for that, and an older backup image may lack them.
    let all = Settings::of(spec).parameters.clone();
    let parameters: Map<String, Value> =
        all.into_iter().filter(|(name, _)| DATA_PARAMETERS.contains(&name.as_str())).collect();
    json!({ "version": major_version(spec), "parameters": parameters })
}

/// The owner's parameters that can change the result of a client's statement, for a rehearsal.
pub fn client_parameters(spec: &ServiceSpec) -> Map<String, Value> {
    let matters = |name: &str| {
        ["search_path", "timezone", "datestyle", "statement_timeout", "lock_timeout", "transaction_timeout"]
            .contains(&name)
            || name.starts_with("default_")
            || name.contains('.')
    };
    Settings::of(spec).parameters.clone().into_iter().filter(|(name, _)| matters(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{postgres_ha, problems, refused};

    fn file<'a>(rendered: &'a Rendered, path: &str) -> Option<&'a str> {
        rendered.files.iter().find(|file| file.path == path).map(|file| file.content.as_str())
    }

    #[test]
    fn turning_backups_on_recreates_the_member_with_archiving() {
        for defaults in [1, 2] {
            let render = |backup: bool| {
                let spec = json!({ "kind": "postgres", "defaults": defaults, "backup": backup });
                postgres_ha(&spec.to_string()).render(0)
            };
            let (on, off) = (render(true), render(false));
            assert_ne!(on.container_hash(), off.container_hash());
            assert!(on.command.ends_with(&off.command) && !on.options.egress);
            assert_eq!((file(&on, SCRIPT_PATH), file(&off, SCRIPT_PATH)), (Some(SCRIPT), None));
            let config = |rendered| file(rendered, "/muster/patroni.yml").unwrap();
            assert!(config(&on).contains("directories: /run/postgresql,/data\n    archive_mode: 'on'\n"));
            assert!(!config(&off).contains("archive"));
        }
    }

    #[test]
    fn a_member_takes_the_timeout_script_without_a_restart() {
        for defaults in [1, 2] {
            let spec = json!({ "kind": "postgres", "defaults": defaults, "backup": true });
            let current = postgres_ha(&spec.to_string()).render(0);
            let mut released = current.clone();
            released.files.retain(|file| file.path != TIMEOUT_SCRIPT_PATH);
            released.probes.retain(|probe| probe.name != TIMEOUT_PROBE);
            assert!(CORRECTION.is_added(&released, &current));
            assert_eq!(crate::kind::correction::withhold(&[&CORRECTION], &current, &released), released);
            assert_eq!(current.container_hash(), released.container_hash());
            let offered = crate::corrections(&serde_json::from_value(spec).unwrap());
            assert!(offered.iter().any(|correction| correction.code == CORRECTION.code));
        }
    }

    #[test]
    fn archive_parameters_are_refused_only_with_backups() {
        let spec = |backup: bool| {
            json!({ "kind": "postgres", "backup": backup, "parameters": { "archive_command": "true" } })
                .to_string()
        };
        refused(&spec(true), "parameters.archive_command");
        assert_eq!(problems(&spec(false), &[]), []);
    }
}
