//! The fields of a database beside its name and owner: its locale, and its further users.

use muster_model::plan::hash_of;

use super::defaults_1;
use super::settings::{Settings, Target};
use crate::kind::Problem;
use crate::kind::settings::Fields;

/// The locales of every image.
const BUILT_IN: [&str; 3] = ["C", "POSIX", "C.utf8"];
/// Those that Muster's images have from PostgreSQL 17 on, each with the suffix `.utf8`.
const GENERATED: [&str; 28] = [
    "cs_CZ", "da_DK", "de_AT", "de_CH", "de_DE", "en_AU", "en_CA", "en_GB", "en_IN", "en_US", "es_ES",
    "es_MX", "fi_FI", "fr_CA", "fr_FR", "it_IT", "ja_JP", "ko_KR", "nb_NO", "nl_NL", "pl_PL", "pt_BR",
    "pt_PT", "ru_RU", "sv_SE", "tr_TR", "uk_UA", "zh_CN",
];
const LOCALE_LEN_MAX: usize = 63;
/// The longest database name that fits into the name of a group.
const GROUP_SUFFIX_MAX: usize = 50;

/// The fields of an entry of `databases`, beside its name and owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// `LC_COLLATE` and `LC_CTYPE`.
    pub locale: Option<String>,
    /// The ICU locale that sorts its text.
    pub icu_locale: Option<String>,
    /// Users that may read all tables.
    pub readers: Vec<String>,
    /// Users that may also change their rows.
    pub writers: Vec<String>,
}

impl Options {
    /// Reads an entry of `databases`.
    pub fn read(database: &mut Fields<'_>, users: &[String], target: &Target<'_>) -> Self {
        let locale = read_locale(database, "locale", "use a locale name, for example en_US.utf8");
        if let Some(help) = locale.as_deref().and_then(|locale| missing_locale(locale, target)) {
            let help = format!("{help}; `icu_locale` sorts by any language, for example en-US");
            database.problem("locale", "the image has no such locale", help);
        }
        let options = Self {
            locale,
            icu_locale: read_locale(database, "icu_locale", "use a language tag, for example de-DE"),
            readers: read_users(database, "readers", users),
            writers: read_users(database, "writers", users),
        };
        defaults_1::refuse_fields(target.defaults, database, &["locale", "icu_locale", "readers", "writers"]);
        options
    }

    /// The kinds of access that some user has, each with the role that holds the privileges, and its members.
    pub fn groups(&self, database: &str) -> impl Iterator<Item = (&'static str, String, &[String])> {
        let suffix = if database.len() > GROUP_SUFFIX_MAX { hash_of(&database) } else { database.to_owned() };
        [("read", &self.readers), ("write", &self.writers)]
            .into_iter()
            .filter(|(_, users)| !users.is_empty())
            .map(move |(access, users)| (access, format!("muster_{access}_{suffix}"), users.as_slice()))
    }
}

fn read_locale(database: &mut Fields<'_>, key: &'static str, help: &str) -> Option<String> {
    let locale: String = database.get(key, help)?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-.@".contains(c);
    if locale.starts_with(|c: char| c.is_ascii_alphabetic())
        && locale.len() <= LOCALE_LEN_MAX
        && locale.chars().all(is_plain)
    {
        return Some(locale);
    }
    database.problem(key, "invalid locale name", help);
    None
}

fn read_users(database: &mut Fields<'_>, key: &'static str, users: &[String]) -> Vec<String> {
    let names: Vec<String> = database.get(key, "use a list of names from `users:`").unwrap_or_default();
    let is_wrong = |(index, name): &(usize, &String)| !users.contains(name) || names[..*index].contains(name);
    if let Some((index, name)) = names.iter().enumerate().find(is_wrong) {
        let (message, help) = match users.contains(name) {
            true => ("this user is listed twice", "remove one of them"),
            false => ("no such user in this service", "add it to `users:`, or name one of them"),
        };
        database.problem(&format!("{key}.{index}"), message, help);
    }
    names
}

/// The spelling of `locale -a`: `en_US.UTF-8` is `en_US.utf8`.
fn normalized(locale: &str) -> String {
    match locale.split_once('.') {
        Some((name, encoding)) => format!("{name}.{}", encoding.replace('-', "").to_ascii_lowercase()),
        None => locale.to_owned(),
    }
}

/// If the image is known to lack this locale, what to use instead.
pub fn missing_locale(locale: &str, target: &Target<'_>) -> Option<String> {
    let locale = normalized(locale);
    let major = target.known_major().filter(|_| !BUILT_IN.contains(&locale.as_str()))?;
    if major < 17 {
        return Some("use C, POSIX or C.UTF-8; further locales come with `version: 17`".to_owned());
    }
    let is_generated = locale.strip_suffix(".utf8").is_some_and(|name| GENERATED.contains(&name));
    (!is_generated).then(|| format!("use C, C.UTF-8, or one of these with `.utf8`: {}", GENERATED.join(", ")))
}

/// Refuses to change a locale that the database is certain to have. Other changes are left to the server: the database
/// may not exist, because its creation can fail with a locale that only the server can validate.
pub fn may_become(present: &Settings, written: &Settings) -> Result<(), Problem> {
    for (index, database) in written.databases.iter().enumerate() {
        let locale = |settings: &Settings| {
            let options = settings.database_options.get(&database.name)?;
            options.locale.as_deref().filter(|_| options.icu_locale.is_none()).map(normalized)
        };
        let Some((old, new)) = locale(present).zip(locale(written)) else { continue };
        if old != new && present.engine.is_ours {
            return Err(Problem::new(
                &format!("databases.{index}.locale"),
                format!("the locale of database `{}` cannot change from {old} to {new}", database.name),
                "keep it, or add a database with the new locale and copy the data; to withdraw the field, remove it",
            ));
        }
    }
    Ok(())
}
