//! Decides which uses of an example value, such as `changeme`, must still be equal once it is generated.
//!
//! Those are the variables of one name, and a client's password or key and its server's. A purpose is named after one of its variables.

use super::vocabulary::{self, has_word, is_password, words};
use super::{Context, catalog};
use crate::import::model::App;

const DATABASE_PORTS: [u16; 5] = [5432, 3306, 27017, 1433, 8123];
const DATABASE_WORDS: [&str; 14] = [
    "DB",
    "DATABASE",
    "DBPASS",
    "DATASOURCE",
    "PG",
    "PGPASSWORD",
    "POSTGRES",
    "POSTGRESQL",
    "MYSQL",
    "MARIADB",
    "MONGO",
    "MONGODB",
    "SA",
    "CLICKHOUSE",
];

/// A variable or secret file with an example value.
struct Holder {
    app: String,
    name: String,
    words: Vec<String>,
    value: String,
    purpose: String,
}

#[derive(Default)]
pub struct Purposes(Vec<Holder>);

impl Purposes {
    pub fn find(cx: &Context<'_>, apps: &[App]) -> Self {
        let mut all = Self::default();
        for app in apps {
            let variables = app.env.iter().filter(|text| vocabulary::holds_secret(&text.name, &text.value));
            let files =
                app.secrets.iter().filter_map(|file| Some((&file.source, file.value.as_deref()?.trim_end())));
            let named = variables.map(|text| (&text.name, text.value.as_str())).chain(files);
            all.0.extend(named.filter(|(_, value)| cx.secrets.is_placeholder(value)).map(|(name, value)| {
                Holder {
                    app: app.name.clone(),
                    name: name.clone(),
                    words: words(name),
                    value: value.to_owned(),
                    purpose: name.clone(),
                }
            }));
        }
        for index in 0..all.0.len() {
            let (equal, value) = (all.equal_to(cx, apps, &all.0[index]), all.0[index].value.clone());
            // The purpose of a server's option is also found by its name, so that name must remain.
            let Some(merged) = equal.iter().min_by_key(|purpose| !purpose.starts_with('-')) else { continue };
            for holder in all.0.iter_mut().filter(|one| one.value == value && equal.contains(&one.purpose)) {
                holder.purpose.clone_from(merged);
            }
        }
        all
    }

    /// The purposes that are the same as the holder's.
    fn equal_to(&self, cx: &Context<'_>, apps: &[App], holder: &Holder) -> Vec<String> {
        let mut equal = vec![holder.purpose.clone()];
        let Some(app) = apps.iter().find(|app| app.name == holder.app) else { return equal };
        // As in JWT_SECRET and AUTH_JWT_SECRET, unless one app has both.
        let same = || self.0.iter().filter(|one| one.value == holder.value);
        let shorter = same().filter(|one| {
            (2..holder.words.len()).contains(&one.words.len())
                && holder.words.ends_with(&one.words)
                && app.variable(&one.name).is_none()
        });
        equal.extend(shorter.map(|one| one.purpose.clone()));
        let is_for_database = |name: &str| is_password(name) && has_word(name, &DATABASE_WORDS);
        let name = holder.words.concat();
        let hosts = app.env.iter().filter(|text| {
            vocabulary::stem(&text.name).is_some_and(|stem| !stem.is_empty() && name.starts_with(&stem))
        });
        let beside: Vec<&str> = hosts.flat_map(|text| cx.names.services_in(text)).collect();
        for server in apps.iter().filter(|server| server.name == app.name || app.used(&server.name).is_some())
        {
            if is_for_database(&holder.name) && DATABASE_PORTS.contains(&catalog::of(&server.image).port) {
                equal.extend(
                    same()
                        .filter(|one| one.app == server.name && is_for_database(&one.name))
                        .map(|one| one.purpose.clone()),
                );
            } else if server.name != app.name
                && (beside.contains(&server.name.as_str()) || name.contains(&words(&server.name).concat()))
            {
                let options = server.command.iter().chain(server.files.iter().map(|file| &file.text));
                let is_option = options.into_iter().any(|text| text.value.contains(&holder.value));
                let found = self.closest(&server.name, &holder.name, &holder.value);
                equal.extend(found.or_else(|| is_option.then(|| of_option(&holder.name))));
            }
        }
        equal
    }

    /// The purpose of the app's variable with this value whose name is most similar. A password never matches a key.
    fn closest(&self, app: &str, name: &str, value: &str) -> Option<String> {
        let wanted = words(name);
        let same = self.0.iter().filter(|one| {
            one.app == app && one.value == value && is_password(&one.name) == is_password(name)
        });
        let best = same.max_by_key(|one| {
            (one.name == name, one.words.iter().filter(|word| wanted.contains(word)).count())
        });
        best.map(|one| one.purpose.clone())
    }

    /// The purpose of a value under this name. It is looked for in `apps`, in order.
    pub fn of(&self, apps: &[String], name: &str, value: &str) -> String {
        apps.iter().find_map(|app| self.closest(app, name, value)).unwrap_or_else(|| of_option(name))
    }
}

/// The purpose of a value that is in no variable of its server.
fn of_option(name: &str) -> String {
    if is_password(name) { "-password" } else { "-key" }.to_owned()
}
