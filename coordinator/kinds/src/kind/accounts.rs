//! Parses the `users` and `databases` settings of the SQL kinds.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::claims;
use super::settings::Fields;

/// The default name of the user and the database.
const DEFAULT_USER: &str = "app";
const USERS_MAX: usize = 100;

/// Names that belong to the server or the platform.
pub struct Reserved {
    pub users: &'static [&'static str],
    /// Prefixes of user names.
    pub prefixes: &'static [&'static str],
    pub databases: &'static [&'static str],
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Database {
    pub name: String,
    /// A user of the service.
    pub owner: String,
}

/// Whether a text can be the name of a user or a database.
#[must_use]
pub fn is_identifier(text: &str) -> bool {
    let inner = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    (1..=63).contains(&text.len())
        && text.chars().all(inner)
        && !text.starts_with(|c: char| c.is_ascii_digit())
}

/// The setting `users`, at least one.
/// `read` reads the engine's own fields of each entry. The default user and claimed users have no
/// entry in the map.
pub fn users_with<T>(
    fields: &mut Fields<'_>,
    reserved: &Reserved,
    mut read: impl FnMut(&mut Fields<'_>) -> T,
) -> (Vec<String>, BTreeMap<String, T>) {
    let (mut seen, mut options) = (BTreeSet::new(), BTreeMap::new());
    let users = fields.list("users", USERS_MAX, "write a list of `- name: NAME`", |user| {
        let name: String = user.required("name", "write the user's name")?;
        if !is_identifier(&name) {
            user.problem(
                "name",
                "invalid user name",
                "use at most 63 of a-z, 0-9 and `_`, and do not start with a digit",
            );
        } else if reserved.users.contains(&name.as_str())
            || reserved.prefixes.iter().any(|prefix| name.starts_with(prefix))
        {
            user.problem(
                "name",
                format!("`{name}` is reserved by the server or by Muster"),
                "choose another name",
            );
        } else if !seen.insert(name.clone()) {
            user.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        options.insert(name.clone(), read(user));
        Some(name)
    });
    (if users.is_empty() { vec![DEFAULT_USER.to_owned()] } else { users }, options)
}

/// The setting `databases`, at least one.
/// `read` reads the engine's own fields of each entry. The default database and claimed
/// databases have no entry in the map.
pub fn databases_with<T>(
    fields: &mut Fields<'_>,
    users: &[String],
    reserved: &Reserved,
    mut read: impl FnMut(&mut Fields<'_>) -> T,
) -> (Vec<Database>, BTreeMap<String, T>) {
    let (mut seen, mut options) = (BTreeSet::new(), BTreeMap::new());
    let help = "write a list of `- {name: NAME, owner: USER}`";
    let databases = fields.list("databases", USERS_MAX, help, |database| {
        let name: String = database.required("name", "write the database's name")?;
        let owner: Option<String> = database.get("owner", "write the name of one of `users:`");
        let owner = owner.or_else(|| users.first().cloned())?;
        if !is_identifier(&name) {
            database.problem(
                "name",
                "invalid database name",
                "use at most 63 of a-z, 0-9 and `_`, and do not start with a digit",
            );
        } else if reserved.databases.contains(&name.as_str()) {
            database.problem("name", format!("`{name}` is reserved by the server"), "choose another name");
        } else if !seen.insert(name.clone()) {
            database.problem("name", format!("`{name}` is listed twice"), "remove one of them");
        }
        if !users.contains(&owner) {
            database.problem(
                "owner",
                "no such user in this service",
                "add it to `users:`, or name one of them",
            );
        }
        options.insert(name.clone(), read(database));
        Some(Database { name, owner })
    });
    if !databases.is_empty() {
        return (databases, options);
    }
    let owner = users.first().cloned().unwrap_or_else(|| DEFAULT_USER.to_owned());
    // A reserved user name has already been reported.
    if reserved.databases.contains(&owner.as_str()) && !reserved.users.contains(&owner.as_str()) {
        fields.problem(
            "databases",
            format!("`{owner}` is reserved by the server or by Muster"),
            "write `databases:` with another name",
        );
    }
    (vec![Database { name: owner.clone(), owner }], options)
}

/// Adds the claimed users and databases after the service's own.
pub fn add_claims(
    fields: &mut Fields<'_>,
    users: &mut Vec<String>,
    databases: &mut Vec<Database>,
    reserved: &Reserved,
) {
    claims::read(fields, USERS_MAX, |entry, claim| {
        let (user, database) = (claim.user.as_str(), claim.database.as_str());
        let syntax = "use at most 63 of a-z, 0-9 and `_`, and do not start with a digit";
        let owner = databases.iter().find(|known| known.name == database).map(|known| &known.owner);
        let owned = databases.iter().find(|known| known.owner == user).map(|known| &known.name);
        if !is_identifier(database) {
            entry.problem("database", "invalid database name", syntax);
        } else if reserved.databases.contains(&database) {
            entry.problem(
                "database",
                format!("`{database}` is reserved by the server"),
                "choose another name",
            );
        } else if !is_identifier(user) {
            entry.problem("user", "invalid user name", syntax);
        } else if reserved.users.contains(&user)
            || reserved.prefixes.iter().any(|prefix| user.starts_with(prefix))
        {
            entry.problem(
                "user",
                format!("`{user}` is reserved by the server or by Muster"),
                "choose another name",
            );
        } else if let Some(owner) = owner.filter(|owner| *owner != user) {
            let message = format!("database `{database}` is already owned by user `{owner}`");
            entry.problem(
                "database",
                message,
                format!("use another database, or `user: {owner}` to share it"),
            );
        } else if let Some(other) = owned.filter(|other| *other != database) {
            claims::leads_elsewhere(entry, &claim, other);
        } else if owner.is_none() {
            databases.push(Database { name: database.to_owned(), owner: user.to_owned() });
        }
        if !users.contains(&claim.user) {
            users.push(claim.user);
        }
    });
}

/// The database that a user's connections lead to: the first one that it owns, or else the first one.
#[must_use]
pub fn database_of<'a>(databases: &'a [Database], user: &str) -> Option<&'a str> {
    let owned = databases.iter().find(|database| database.owner == user);
    owned.or_else(|| databases.first()).map(|database| database.name.as_str())
}

#[cfg(test)]
mod tests {
    use crate::golden::{problems, refused};

    #[test]
    fn a_user_name_cannot_claim_a_system_database() {
        for (kind, user) in [("mariadb", "muster"), ("mariadb", "sys"), ("postgres", "template1")] {
            let with = |rest: &str| format!(r#"{{"kind":"{kind}","users":[{{"name":"{user}"}}]{rest}}}"#);
            refused(&with(""), "databases");
            assert_eq!(problems(&with(r#","databases":[{"name":"shop"}]"#), &[]), []);
        }
    }
}
