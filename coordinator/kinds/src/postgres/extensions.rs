//! The `extensions` setting, and which extensions users may create themselves.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use serde_json::{Value, json};

use super::defaults_1;
use super::settings::{Settings, Target};
use crate::kind::accounts::Database;
use crate::kind::settings::Fields;

pub(super) const CRON: &str = "pg_cron";
const EXTENSIONS_MAX: usize = 100;
/// The extensions in Debian's server package, except those that read server files or inspect pages or WAL.
const CONTRIB: [&str; 37] = [
    "amcheck",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "dblink",
    "dict_int",
    "dict_xsyn",
    "earthdistance",
    "fuzzystrmatch",
    "hstore",
    "insert_username",
    "intagg",
    "intarray",
    "isn",
    "lo",
    "ltree",
    "moddatetime",
    "pg_buffercache",
    "pg_freespacemap",
    "pg_prewarm",
    "pg_stat_statements",
    "pg_trgm",
    "pg_visibility",
    "pgcrypto",
    "pgrowlocks",
    "pgstattuple",
    "postgres_fdw",
    "seg",
    "tablefunc",
    "tcn",
    "tsm_system_rows",
    "tsm_system_time",
    "unaccent",
    "uuid-ossp",
    "xml2",
];
/// The extensions that Muster's images add from PostgreSQL 17 on.
const ADDED: [&str; 9] = [
    "address_standardizer",
    "address_standardizer_data_us",
    "hypopg",
    CRON,
    "pg_partman",
    "postgis",
    "postgis_tiger_geocoder",
    "postgis_topology",
    "vector",
];
/// Every user may create these, although PostgreSQL does not mark them as trusted: their scripts only declare C functions
/// and what is built on them.
const HARMLESS: [&str; 2] = ["pg_stat_statements", "vector"];
/// The default of `trusted` is true for these. Migrations and test runners create them in databases of their own.
const TRUSTED_IF_DECLARED: [&str; 1] = ["postgis"];

/// An extension of a database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Extension {
    /// Its name, as the server knows it.
    pub name: String,
    /// The database that has it.
    pub database: String,
    /// Owners may create it in their databases.
    #[serde(skip)]
    pub trusted: bool,
}

/// Reads the setting.
pub fn read(fields: &mut Fields<'_>, databases: &[Database], target: &Target<'_>) -> Vec<Extension> {
    let mut seen = BTreeSet::<(String, String)>::new();
    let help = "use a list of `- {name: NAME, database: DATABASE}`";
    fields.list("extensions", EXTENSIONS_MAX, help, |extension| {
        let name: String = extension.required("name", "specify the extension's name, for example pg_trgm")?;
        let database: Option<String> = extension.get("database", "use a name from `databases:`");
        let trusted = extension.get("trusted", "use true or false");
        defaults_1::refuse_fields(target.defaults, extension, &["trusted"]);
        let database = database.or_else(|| Some(databases.first()?.name.clone()))?;
        if let Some((message, help)) = validate(&name, target) {
            extension.problem("name", message, help);
        } else if !databases.iter().any(|known| known.name == database) {
            let help = "add it to `databases:`, or use a database listed there";
            extension.problem("database", "no such database in this service", help);
        } else if name == CRON && target.engine.is_ours && seen.iter().any(|(other, _)| other == CRON) {
            extension.problem("name", "pg_cron can be in only one database", "remove this entry");
        } else if !seen.insert((name.clone(), database.clone())) {
            extension.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        } else if trusted == Some(false) && HARMLESS.contains(&name.as_str()) {
            extension.problem("trusted", format!("every owner may create `{name}`"), "remove this field");
        }
        let trusted = trusted.unwrap_or_else(|| TRUSTED_IF_DECLARED.contains(&name.as_str()));
        Some(Extension { name, database, trusted })
    })
}

fn validate(name: &str, target: &Target<'_>) -> Option<(String, String)> {
    if CONTRIB.contains(&name) {
        return None;
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
    let is_valid =
        name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.len() <= 63 && name.chars().all(is_plain);
    let is_added = ADDED.contains(&name);
    let (message, help) = match target.known_major() {
        _ if !is_valid => {
            ("invalid extension name", "use at most 63 letters, digits, `_` and `-`".to_owned())
        }
        Some(..17) if is_added => (
            "Muster's image of this version does not have this extension",
            "use a service with `version: 17`, or an `image` that has it".to_owned(),
        ),
        Some(major) if !is_added => {
            let all = CONTRIB.into_iter().chain(ADDED.into_iter().filter(|_| major >= 17));
            let help = match name {
                "pgvector" => "did you mean `vector`?".to_owned(),
                _ => format!("use an `image` that has it, or one of {}", Vec::from_iter(all).join(", ")),
            };
            ("unsupported extension", help)
        }
        // With `defaults: 1`, a missing extension would not be reported.
        _ if defaults_1::has_base_script_only(target.defaults) => {
            ("this extension needs `defaults: 2`", "set `defaults: 2`".to_owned())
        }
        _ => return None,
    };
    Some((message.to_owned(), help))
}

/// The extensions that owners may create beside those that PostgreSQL marks as trusted.
pub fn trusted(settings: &Settings) -> BTreeSet<&str> {
    let declared = settings.extensions.iter().filter(|extension| extension.trusted);
    declared.map(|extension| extension.name.as_str()).chain(HARMLESS).collect()
}

/// Adds the libraries that the settings need to the owner's, with their parameters. A library that the owner lists is left to them.
pub fn preload(settings: &Settings, parameters: &mut BTreeMap<String, Value>) {
    const LIBRARIES: &str = "shared_preload_libraries";
    // Utility statements are stored with their literals, which include passwords.
    let statistics = settings
        .query_statistics
        .then(|| ("pg_stat_statements", json!({ "pg_stat_statements.track_utility": "off" })));
    let cron = settings.extensions.iter().find(|it| it.name == CRON).map(|Extension { database, .. }| {
        // A job in a background worker needs no password.
        (CRON, json!({ "cron.database_name": database, "cron.use_background_workers": "on", "cron.max_running_jobs": 4 }))
    });
    for (library, own) in statistics.into_iter().chain(cron) {
        let listed = parameters.get(LIBRARIES).and_then(Value::as_str).unwrap_or_default().trim();
        if !listed.contains(library) {
            let all = format!("{listed},{library}");
            parameters.insert(LIBRARIES.to_owned(), all.trim_start_matches(',').into());
            for (name, value) in own.as_object().into_iter().flatten() {
                parameters.entry(name.clone()).or_insert_with(|| value.clone());
            }
        }
    }
}
