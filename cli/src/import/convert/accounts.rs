//! The users and databases that stand for the project's logins.

use super::vocabulary::{self, Role};
use super::{Context, names, scan};
use crate::import::model::{App, Database, Engine, Platform, Text};

/// The user of a Redis client that sends only a password.
pub const REDIS_USER: &str = "default";
const FALLBACK: &str = "app";
/// Reserved names.
const USERS: [&str; 6] = ["postgres", "public", "none", "root", "mysql", "mariadb_sys"];
const DATABASES: [&str; 9] = [
    "postgres",
    "template0",
    "template1",
    "mysql",
    "information_schema",
    "performance_schema",
    "sys",
    "muster",
    "root",
];

/// The name as Muster accepts it, unless it is reserved.
fn identifier(written: &str, reserved: &[&str]) -> Option<String> {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' };
    let name: String = written.chars().take(60).map(plain).collect();
    let needs_prefix = name.starts_with(|c: char| c.is_ascii_digit())
        || name.starts_with("pg_")
        || name.starts_with("muster_");
    let name = if needs_prefix { format!("x_{name}") } else { name };
    (!name.is_empty() && !reserved.contains(&name.as_str())).then_some(name)
}

/// Finds the servers whose declared user is in use, so that no other user becomes the owner of its database.
pub fn find_used(cx: &Context<'_>, platform: &mut Platform) {
    for server in &mut platform.databases {
        let user = server.declared.user.as_str();
        let logs_in = |app: &App, text: &Text| {
            let is_beside = |stem: String| {
                app.env.iter().any(|other| {
                    other.value == user && vocabulary::role(&other.name, &stem) == Some(Role::User)
                })
            };
            cx.names.services_in(text).contains(&server.name.as_str())
                && (scan::urls(&text.value).into_iter().any(|url| text.value[url.user] == *user)
                    || vocabulary::stem(&text.name).is_some_and(is_beside))
        };
        server.declared.is_used =
            platform.apps.iter().any(|app| app.env.iter().any(|text| logs_in(app, text)));
    }
}

pub fn is_superuser(server: &Database, user: &str) -> bool {
    match server.engine {
        Engine::Postgres => user == "postgres" || user == server.declared.user,
        Engine::Mariadb => user == "root",
        _ => false,
    }
}

/// Creates the user and the database of a login, and returns their names. `current` is the user that the app already has.
pub fn grant(
    server: &mut Database,
    user: Option<&str>,
    database: Option<&str>,
    current: Option<&str>,
) -> (String, Option<String>) {
    let (name, database) = match server.engine {
        Engine::S3 => return (FALLBACK.to_owned(), None),
        Engine::Redis | Engine::Nats => {
            let is_redis = server.engine == Engine::Redis;
            let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_-".contains(c);
            let name = match user.or(current) {
                None if is_redis => REDIS_USER.to_owned(),
                Some(user) if !user.starts_with("muster") && user != "system" && user.len() <= 32 => {
                    if is_redis && user.chars().all(is_valid) {
                        user.to_owned()
                    } else {
                        names::valid(user, FALLBACK)
                    }
                }
                _ => FALLBACK.to_owned(),
            };
            (name, None)
        }
        Engine::Postgres | Engine::Mariadb => {
            let mut names = database.into_iter().chain(Some(server.declared.database.as_str()));
            let database =
                names.find_map(|name| identifier(name, &DATABASES)).unwrap_or_else(|| FALLBACK.to_owned());
            (sql_user(server, user, &database, current), Some(database))
        }
    };
    let createdb = is_superuser(server, user.or(current).unwrap_or(&server.declared.user));
    *server.users.entry(name.clone()).or_default() |= createdb;
    (name, database)
}

/// A user keeps its name unless that is reserved. A database without an owner gets one.
fn sql_user(server: &mut Database, user: Option<&str>, database: &str, current: Option<&str>) -> String {
    let kept = user.or(current).and_then(|user| identifier(user, &USERS));
    if let Some(owner) = server.owner(database) {
        return kept.unwrap_or_else(|| owner.to_owned());
    }
    let declared = &server.declared;
    let main = identifier(&declared.user, &USERS)
        .or_else(|| identifier(database, &USERS))
        .unwrap_or_else(|| FALLBACK.to_owned());
    let is_claimed = declared.is_used
        && kept.is_some()
        && user.is_some()
        && identifier(&declared.database, &DATABASES).as_deref() == Some(database);
    let name = kept.or_else(|| current.map(str::to_owned)).unwrap_or_else(|| main.clone());
    let owner = if is_claimed { main } else { name.clone() };
    server.users.entry(owner.clone()).or_default();
    server.owners.push((database.to_owned(), owner));
    name
}
