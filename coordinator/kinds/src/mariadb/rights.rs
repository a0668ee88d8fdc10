//! What users may do beyond owning their databases: the keys `createdb`, `access` and `process` of `users`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::defaults_1::require_v2;
use crate::kind::accounts::Database;
use crate::kind::defaults::Defaults;
use crate::kind::settings::Fields;

const PATTERNS_MAX: usize = 20;
/// The width of the column `mysql.db.Db`, which holds a pattern with its escapes.
const PATTERN_LEN_MAX: usize = 64;
const PRISMA_SHADOW: &str = "prisma_migrate_shadow_db_*";
const ALL: &str = "ALL PRIVILEGES";

/// What a user may do in a database that it does not own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Access {
    /// Read rows and view definitions.
    Read,
    /// Also change rows and call routines.
    Write,
    /// Everything that the owner may do.
    All,
}

impl Access {
    const fn privileges(self) -> &'static str {
        match self {
            Self::Read => "SELECT, SHOW VIEW",
            Self::Write => {
                "SELECT, SHOW VIEW, INSERT, UPDATE, DELETE, EXECUTE, LOCK TABLES, CREATE TEMPORARY TABLES"
            }
            Self::All => ALL,
        }
    }
}

/// The further databases that a user may create.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected true, false or a list of names")]
enum CreateDb {
    /// The test and shadow databases of Django, Rails and Prisma.
    Scratch(bool),
    /// Names, each of which may end in `*`.
    Named(Vec<String>),
}

/// The rights of one user.
#[derive(Debug, Clone, Default)]
pub struct Rights {
    createdb: Option<CreateDb>,
    access: BTreeMap<String, Access>,
    process: bool,
}

/// One `GRANT` that the writer maintains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Grant {
    /// The grantee.
    pub user: String,
    /// A `LIKE` pattern of databases, or `*` for the whole server.
    pub on: String,
    /// The privileges, in SQL.
    pub privileges: &'static str,
}

impl Rights {
    /// Reads the keys of one entry of `users`.
    pub fn read(user: &mut Fields<'_>, defaults: Defaults) -> Self {
        for key in ["createdb", "access", "process"] {
            require_v2(user, key, defaults);
        }
        let access = "use a mapping of databases to `read`, `write` or `all`, for example { shop: read }";
        Self {
            createdb: user.get("createdb", "use true, or a list of names such as [shop_test, \"tenant_*\"]"),
            access: user.get("access", access).unwrap_or_default(),
            process: user.get("process", "use true or false").unwrap_or(false),
        }
    }

    /// The first database that the user has `access` to.
    pub fn first_database(&self) -> Option<&str> {
        self.access.keys().next().map(String::as_str)
    }

    fn creatable(&self, user: &str, databases: &[Database]) -> Vec<String> {
        let scratch = |Database { name, .. }: &Database| {
            [
                format!("test_{name}"),
                format!("test_{name}_*"),
                format!("{name}_test*"),
                format!("{name}_shadow"),
            ]
        };
        match &self.createdb {
            Some(CreateDb::Scratch(true)) => {
                let owned = databases.iter().filter(|database| database.owner == user);
                owned.flat_map(scratch).chain([PRISMA_SHADOW.to_owned()]).collect()
            }
            Some(CreateDb::Named(names)) => names.clone(),
            Some(CreateDb::Scratch(false)) | None => Vec::new(),
        }
    }
}

fn like(name: &str) -> String {
    name.replace('_', "\\_").replace('*', "%")
}

fn covers(pattern: &str, database: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == database, |prefix| database.starts_with(prefix))
}

/// Why `user` may not create the databases of this pattern.
fn objection(pattern: &str, user: &str, databases: &[Database], reserved: &[&str]) -> Option<String> {
    let prefix = pattern.strip_suffix('*').unwrap_or(pattern);
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-';
    if prefix.is_empty() || !prefix.chars().all(plain) {
        return Some("a name must consist of a-z, 0-9, `_` and `-`, and may end in `*`".to_owned());
    }
    if like(pattern).len() > PATTERN_LEN_MAX {
        return Some(format!("`{pattern:.70}` exceeds {PATTERN_LEN_MAX} characters, with `_` counted twice"));
    }
    if let Some(name) = reserved.iter().find(|name| covers(pattern, name)) {
        return Some(format!("`{pattern}` includes the reserved database `{name}`"));
    }
    let other =
        databases.iter().find(|database| database.owner != user && covers(pattern, &database.name))?;
    Some(format!("`{pattern}` includes the database `{}` of user `{}`", other.name, other.owner))
}

/// Checks the rights against all databases of the service, and returns the grants.
pub fn grants(
    fields: &mut Fields<'_>,
    users: &[String],
    rights: &BTreeMap<String, Rights>,
    databases: &[Database],
    reserved: &[&str],
) -> Vec<Grant> {
    let mut grants = Vec::new();
    for (index, user) in users.iter().enumerate() {
        let Some(rights) = rights.get(user) else { continue };
        let mut grant = |on: String, privileges| grants.push(Grant { user: user.clone(), on, privileges });
        let owner = |name: &str| databases.iter().find(|it| it.name == name).map(|it| &it.owner);
        let path = format!("users.{index}.createdb");
        if matches!(&rights.createdb, Some(CreateDb::Named(names)) if names.len() > PATTERNS_MAX) {
            fields.problem(&path, format!("more than {PATTERNS_MAX} names"), "use a prefix with `*`");
            continue;
        }
        for pattern in rights.creatable(user, databases) {
            match objection(&pattern, user, databases, reserved) {
                Some(why) => {
                    fields.problem(&path, why, "list other names, for example [shop_test, \"tenant_*\"]");
                }
                None if owner(&pattern).is_none() => grant(like(&pattern), ALL),
                None => {}
            }
        }
        for (name, access) in &rights.access {
            let path = format!("users.{index}.access.{name:.80}");
            match owner(name) {
                None => fields.problem(&path, "no such database in this service", "add it to `databases:`"),
                Some(owner) if owner == user => {
                    fields.problem(&path, "the user owns this database", "remove it");
                }
                Some(_) => grant(like(name), access.privileges()),
            }
        }
        if rights.process {
            grant("*".to_owned(), "PROCESS");
        }
    }
    grants
}
