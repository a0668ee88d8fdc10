//! What a member needs for backups, and what its backup containers need to know about it.
//! The account is created like a user, without a restart. Only the binary log needs one.

use muster_model::ids::Name;
use muster_model::plan::{FileSpec, OnChange};
use muster_model::spec::ServiceSpec;
use serde_json::{Map, Value, json};

use super::settings::{MODIFIERS, Mode, Settings, VERSIONS};
use super::{PORT, render};
use crate::kind::tls::Tls;
use crate::kind::{Peer, Problem, parts};

pub use super::render::{USER, volume};

/// A backup whose lock blocks a client for longer than this is aborted.
pub const LOCK_SECONDS: u32 = 30;
pub(super) const ACCOUNT: &str = "muster_backup";
const PASSWORD_FILE: &str = "/muster/secrets/mariadb";
/// The files are read from the volume, so the account can read no table but Muster's own.
pub(super) const GRANTS: [(&str, &str); 2] =
    [("muster", "SELECT"), ("*", "RELOAD, PROCESS, LOCK TABLES, BINLOG MONITOR, BINLOG ADMIN")];
/// Variables that a server must have to open a data directory.
const LAYOUT: [&str; 5] = [
    "aria_block_size",
    "innodb_data_file_path",
    "innodb_page_size",
    "innodb_undo_tablespaces",
    "lower_case_table_names",
];
/// Prefixes of the variables that decide what a statement does, and that the binary log does not record.
const BEHAVIOR: [&str; 13] = [
    "default_regex_flags",
    "default_week_format",
    "div_precision_increment",
    "enforce_storage_engine",
    "ft_",
    "innodb_compression_",
    "innodb_default_row_format",
    "innodb_file_per_table",
    "innodb_ft_",
    "myisam_block_size",
    "mysql56_temporal_format",
    "old_mode",
    "thread_stack",
];
/// Variables that would hide writes from the archive, or the log from the backup container.
const LOG_FILTERS: [&str; 5] =
    ["binlog_do_db", "binlog_ignore_db", "log_basename", "log_bin_index", "sql_log_bin"];

fn archives_log(spec: &ServiceSpec) -> bool {
    spec.backup_overrides().is_some_and(|backup| backup.binary_log)
}

/// The accounts that the supervisor maintains.
pub(super) fn users(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    Settings::of(spec).users.iter().map(String::as_str).chain(spec.is_backed_up().then_some(ACCOUNT))
}

/// Adds the account's privileges to `member.json` of `defaults: 2`.
pub(super) fn grant(member: &mut Value, spec: &ServiceSpec) {
    if let Some(grants) = member["grants"].as_array_mut().filter(|_| spec.is_backed_up()) {
        grants.extend(
            GRANTS.map(|(on, privileges)| json!({ "user": ACCOUNT, "on": on, "privileges": privileges })),
        );
    }
}

/// The server variables of `binary_log: true`.
pub(super) fn variables(spec: &ServiceSpec) -> impl Iterator<Item = (String, Value)> {
    let all = [
        ("log_bin", json!("muster-bin")),
        // Under Galera this logs the writes of the other members.
        ("log_slave_updates", json!(true)),
        ("log_bin_trust_function_creators", json!(true)),
        // With a binary log, crash recovery rolls back a transaction that the log lacks.
        ("sync_binlog", json!(1)),
        ("max_binlog_size", json!("64M")),
        // The backup container purges the log. This bounds it if there is none.
        ("binlog_expire_logs_seconds", json!(86_400)),
        ("loose_slave_connections_needed_for_purge", json!(0)),
    ];
    let wanted = archives_log(spec);
    all.into_iter().filter(move |_| wanted).map(|(name, value)| (name.to_owned(), value))
}

/// Refuses parameters that conflict with `binary_log: true`.
pub(super) fn validate(spec: &ServiceSpec, settings: &Settings) -> Vec<Problem> {
    let managed: Vec<String> = variables(spec).map(|(name, _)| name).collect();
    let conflicts = |name: &&String| {
        let name = name.trim_start_matches("loose_");
        managed.iter().any(|own| own.trim_start_matches("loose_") == name)
            || archives_log(spec) && (LOG_FILTERS.contains(&name) || name == "expire_logs_days")
    };
    let problem = |name: &String| {
        let message = "is managed by Muster while `backup.binary_log` is true";
        Problem::new(&format!("parameters.{name}"), message, "remove it")
    };
    settings.parameters.keys().filter(conflicts).map(problem).collect()
}

/// The version of the service's backup image. An image of an unknown version needs `backup.image`.
pub fn version(spec: &ServiceSpec) -> &'static str {
    Settings::of(spec).engine.version.map_or(VERSIONS.default, |version| version.name)
}

/// The network in which the members accept logins.
pub fn network(spec: &ServiceSpec) -> Name {
    Settings::of(spec).network.clone()
}

/// What every backup container of the service needs to know.
pub fn engine(spec: &ServiceSpec) -> Value {
    let settings = Settings::of(spec);
    let layout = settings.parameters.iter().filter(|(name, _)| LAYOUT.contains(&name.as_str()));
    json!({
        "galera": settings.mode == Mode::Ha,
        "binary_log": archives_log(spec),
        "parameters": layout.map(|(name, value)| (name.clone(), value.clone())).collect::<Map<_, _>>(),
    })
}

/// The parameters that a worker's temporary server shares with the members, with their values as in an option file.
pub fn shared_variables(spec: &ServiceSpec) -> Map<String, Value> {
    let is_shared = |name: &str| {
        let name = MODIFIERS.iter().fold(name, |name, modifier| name.trim_start_matches(modifier));
        LAYOUT.iter().chain(&BEHAVIOR).any(|prefix| name.starts_with(prefix))
    };
    Settings::of(spec).parameters.clone().into_iter().filter(|(name, _)| is_shared(name)).collect()
}

/// How to log in to `member`, and the file with the password.
pub fn login(service: &Name, spec: &ServiceSpec, member: Option<&Peer>) -> (Value, FileSpec) {
    let settings = Settings::of(spec);
    let login = json!({
        "host": member.map(|peer| parts::address(peer, &settings.network)),
        "port": PORT,
        "user": ACCOUNT,
        "password_file": PASSWORD_FILE,
        "tls": settings.tls == Tls::Required,
    });
    let password = format!("${{secret:{}}}", render::secret(service, &format!("user-{ACCOUNT}")));
    (login, parts::file(PASSWORD_FILE, password, 0o400, OnChange::None))
}

#[cfg(test)]
mod tests {
    use muster_model::view::HealthWord;

    use super::super::Mariadb;
    use super::super::tests::cluster;
    use crate::golden::{name, owner_of, problems, refused, spec};
    use crate::kind::Kind;

    #[test]
    fn backups_add_an_account_and_only_the_binary_log_restarts_members() {
        for defaults in [1, 2] {
            let with =
                |backup: &str| format!(r#"{{"kind":"mariadb","defaults":{defaults},"backup":{backup}}}"#);
            let [off, on, log] =
                ["false", "true", r#"{"binary_log":true}"#].map(|backup| owner_of(&with(backup)).render(0));
            assert_eq!(off.container_hash(), on.container_hash());
            assert_ne!(on.container_hash(), log.container_hash());
            assert!(on.files.iter().any(|file| file.path == "/muster/secrets/user-muster_backup"));
            for (rendered, granted) in [(off, false), (on, true)] {
                assert_eq!(serde_json::to_string(&rendered).unwrap().contains("RELOAD, PROCESS"), granted);
            }
            let secrets = Mariadb.secrets(&name("orders"), &spec(&with("true")));
            assert!(secrets.iter().any(|secret| secret.name == "orders/user-muster_backup"));
        }
    }

    #[test]
    fn parameters_that_break_the_archive_are_refused() {
        for parameter in ["binlog_ignore_db", "sync_binlog"] {
            let with = |log: bool| {
                format!(
                    r#"{{"kind":"mariadb","backup":{{"binary_log":{log}}},"parameters":{{"{parameter}":0}}}}"#
                )
            };
            refused(&with(true), &format!("parameters.{parameter}"));
            assert_eq!(problems(&with(false), &[]), []);
        }
    }

    #[test]
    fn a_member_that_is_desynced_for_a_backup_still_counts() {
        let health = |backup: bool, roles| {
            let (service, spec) =
                (name("orders"), spec(&format!(r#"{{"kind":"mariadb","backup":{backup}}}"#)));
            Mariadb.health(&cluster(&service, &spec, roles)).word
        };
        assert_eq!(health(true, ["leader", "donor", "replica"]), HealthWord::Healthy);
        assert_eq!(health(false, ["leader", "donor", "replica"]), HealthWord::Critical);
        assert_eq!(health(true, ["leader", "donor", "joining"]), HealthWord::Critical);
    }
}
