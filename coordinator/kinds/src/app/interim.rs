//! What an application's spec shows of how it logs in, and the interim logins of its members.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::spec::ServiceSpec;

use super::settings::Settings;
use crate::kind::overlap::{InterimLogin, interim_user};

const USER_PARTS: [&str; 2] = ["user", "access-key"];
const PASSWORD_PARTS: [&str; 2] = ["password", "secret-key"];
/// What follows the common prefix in the names of a login's two variables, such as `DB_USER` and `DB_PASSWORD`.
const USER_SUFFIXES: [&str; 5] = ["USER", "USERNAME", "USER_NAME", "ACCESS_KEY", "ACCESS_KEY_ID"];
const PASSWORD_STEMS: [&str; 3] = ["PASS", "PWD", "SECRET"];

/// Where an application gets the user name that it sends with a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UserSource {
    /// From a URL, a reference, a connection file or a literal that Muster can replace.
    Replaceable,
    /// From somewhere else: the spec names only the password.
    Fixed,
    /// The spec names no part of the login, so the program opens the connection files itself.
    Unknown,
}

/// Where the application gets the name of `user` at `service`.
#[must_use]
pub fn user_source(spec: &ServiceSpec, service: &Name, user: &str) -> UserSource {
    let settings = Settings::of(spec);
    if reads_user(settings, service, user) {
        UserSource::Replaceable
    } else if texts(settings).any(|text| names_part(text, service, PASSWORD_PARTS)) {
        UserSource::Fixed
    } else if texts(settings).any(|text| names_url(text, service)) {
        UserSource::Replaceable
    } else {
        UserSource::Unknown
    }
}

/// The interim logins of a member that is rendered with these versions.
#[must_use]
pub fn interim_logins(spec: &ServiceSpec, secret_versions: &BTreeMap<String, u64>) -> Vec<InterimLogin> {
    let login =
        |key: &String| InterimLogin::of(key, |service, user| reads_user(Settings::of(spec), service, user));
    secret_versions.keys().filter_map(login).collect()
}

/// A file's content, or the value of `variable`, with the interim users in place of the literal user names.
pub(super) fn with_interim_users(
    settings: &Settings,
    logins: &[InterimLogin],
    variable: Option<&str>,
    text: &str,
) -> String {
    logins.iter().fold(text.to_owned(), |text, InterimLogin { service, user, .. }| {
        if text == *user && variable.is_some_and(|name| is_user_variable(settings, service, name)) {
            interim_user(user)
        } else {
            in_urls(&text, service, user)
        }
    })
}

fn texts(settings: &Settings) -> impl Iterator<Item = &String> {
    let words = settings.command.iter().chain(settings.container.entrypoint.iter().flatten());
    settings.env.values().chain(words).chain(settings.files.iter().map(|file| &file.content))
}

/// Whether a text names one of these parts of the connection to `service`, as a reference or as a file.
fn names_part(text: &str, service: &Name, parts: [&str; 2]) -> bool {
    parts.iter().any(|part| {
        text.contains(&format!("${{uses:{service}.{part}}}"))
            || text.contains(&format!("/muster/{service}/{part}"))
    })
}

/// Whether a text names a connection string of `service`, which has both the user and the password.
fn names_url(text: &str, service: &Name) -> bool {
    let is_url = |rest: &str| {
        let part = rest.split(|c: char| !c.is_ascii_alphanumeric() && c != '-').next().unwrap_or_default();
        part.contains("url") || matches!(part, "write" | "read")
    };
    [format!("${{uses:{service}."), format!("/muster/{service}/")]
        .iter()
        .any(|it| text.split(it).skip(1).any(is_url))
}

fn reads_user(settings: &Settings, service: &Name, user: &str) -> bool {
    texts(settings).any(|text| names_part(text, service, USER_PARTS) || in_urls(text, service, user) != *text)
        || settings.env.iter().any(|(name, value)| value == user && is_user_variable(settings, service, name))
}

/// Whether a variable is named as the counterpart of one that has the password of `service`.
fn is_user_variable(settings: &Settings, service: &Name, name: &str) -> bool {
    // Without a database name, libpq connects to the database that has the user's name.
    if name == "PGUSER" && !settings.env.contains_key("PGDATABASE") {
        return false;
    }
    let name = name.to_ascii_uppercase();
    let has_password = |prefix: &str| {
        settings.env.iter().any(|(other, value)| {
            let other = other.to_ascii_uppercase();
            let rest = other.strip_prefix(prefix).unwrap_or_default();
            PASSWORD_STEMS.iter().any(|stem| rest.starts_with(stem))
                && names_part(value, service, PASSWORD_PARTS)
        })
    };
    USER_SUFFIXES.iter().filter_map(|suffix| name.strip_suffix(suffix)).any(has_password)
}

/// Replaces the user in each `://USER:${uses:SERVICE.password}@HOST/DATABASE`.
fn in_urls(text: &str, service: &Name, user: &str) -> String {
    let login = |user: &str| format!("://{user}:${{uses:{service}.password}}@");
    let own = login(user);
    let mut pieces = text.split(&own);
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |text, rest| {
        let url = rest.split(|c: char| c.is_whitespace() || c == '?').next().unwrap_or_default();
        let has_database = url.split_once('/').is_some_and(|(_, path)| !path.is_empty());
        text + &if has_database { login(&interim_user(user)) } else { own.clone() } + rest
    })
}
