//! Connects an application to the databases that became Muster's kinds, with the logins that Muster creates.

use std::ops::Range;

use super::database::{bucket_name, grant};
use super::scan::{self, Edit, Url};
use super::vocabulary::{self, Role};
use super::{Context, catalog, peers};
use crate::import::marks;
use crate::import::model::{App, Database, Engine, File, Place, Text, Use};
use crate::import::report::{Level, Origin};

/// The user of the kinds that have no databases.
const DEFAULT_USER: &str = "app";

/// `is_only_app`: nothing else in the project can be what the databases are for.
pub fn connect(cx: &mut Context<'_>, app: &mut App, servers: &mut [Database], is_only_app: bool) {
    let engines: Vec<Engine> = servers.iter().map(|server| server.engine).collect();
    for server in servers {
        // With a second server of this sort, a name such as DB_USER could belong to either.
        let is_rival =
            |engine: &&Engine| **engine == server.engine || engine.is_sql() && server.engine.is_sql();
        let is_alone = engines.iter().filter(is_rival).count() == 1;
        Link { cx, server, login: None, has_user: false, has_password: false, is_alone }
            .connect(app, is_only_app);
    }
}

/// One application's connection to one server.
struct Link<'a, 'b> {
    cx: &'b mut Context<'a>,
    server: &'b mut Database,
    login: Option<Use>,
    /// The application has been given the user, and the password.
    has_user: bool,
    has_password: bool,
    is_alone: bool,
}

impl Link<'_, '_> {
    fn connect(mut self, app: &mut App, is_only_app: bool) {
        let mut stems = Vec::new();
        let mut mention = None;
        for (place, text) in app.texts_mut().filter(|(_, text)| !text.value.is_empty()) {
            let key = if place == Place::File { "" } else { text.name.as_str() };
            if !scan::hosts(key, &text.value)
                .iter()
                .any(|host| self.is_server(&text.value[host.name.clone()]))
            {
                continue;
            }
            mention.get_or_insert_with(|| text.origin.clone());
            if place == Place::Variable {
                stems.extend(vocabulary::stem(&text.name).map(|stem| (text.name.clone(), stem)));
            }
        }
        let dependency =
            peers::dependencies(self.cx, app).into_iter().find(|(name, _)| *name == self.server.name);
        let shared = app.env.iter().find(|text| self.is_its_password(text)).map(|text| text.origin.clone());
        let has_secret =
            app.secrets.iter().find(|file| self.server.declared.password_secrets.contains(&file.source));
        let is_named = mention.is_some();
        let found = mention
            .or_else(|| Some(dependency?.1.origin.clone()))
            .or(shared)
            .or_else(|| Some(has_secret?.origin.clone()));
        let Some(origin) = found.or_else(|| is_only_app.then(|| app.origin.clone())) else { return };

        // A URL states its own login. The variables beside it come first if they name the user.
        let variables = self.variables(app, &stems, is_named);
        if variables.iter().any(|(_, role)| *role == Role::User) {
            self.grant_from(app, &variables, &origin);
        }
        for (place, text) in app.texts_mut() {
            self.rewrite_urls(place, text, variables.iter().any(|(_, role)| *role == Role::Password));
        }
        let (user, database) = self.grant_from(app, &variables, &origin);
        self.rewrite_variables(app, &variables, &user, database.as_deref());
        self.complete(app, &stems, &user, database.as_deref());
        self.rewrite_the_rest(app, &user);
        self.report(app, &origin, &user);
        let is_default = |name: &String| self.server.is_default(name);
        app.uses.extend(self.login.map(|login| Use { database: login.database.filter(is_default), ..login }));
        // A managed database takes longer to start than a container did.
        if !app.depends_on.contains(&self.server.name) {
            app.depends_on.push(self.server.name.clone());
        }
    }

    fn is_server(&self, host: &str) -> bool {
        self.cx.names.resolve(host) == Some(&self.server.name)
    }

    fn part(&self, part: &str) -> String {
        marks::uses(&self.server.name, part)
    }

    fn password(&mut self) -> String {
        self.has_password = true;
        self.part("password")
    }

    /// An access key is treated as a secret, so it is written as a reference.
    fn user_value(&mut self, user: &str) -> String {
        self.has_user = true;
        if self.server.engine == Engine::S3 { self.part("user") } else { user.to_owned() }
    }

    fn is_declared_password(&self, value: &str) -> bool {
        !value.is_empty() && self.server.declared.passwords.iter().any(|known| known == value)
    }

    /// An example such as `changeme` is shared by accident, unless the name points at the server.
    fn is_its_password(&self, text: &Text) -> bool {
        let is_distinct =
            !self.cx.secrets.is_placeholder(&text.value) && !text.name.to_ascii_uppercase().contains("ADMIN");
        self.is_alone
            && self.is_declared_password(&text.value)
            && vocabulary::is_secret(&text.name)
            && (is_distinct || vocabulary::mentions(&text.name, self.server.engine))
    }

    /// The variables that hold parts of the login, by index.
    fn variables(&self, app: &App, stems: &[(String, String)], is_named: bool) -> Vec<(usize, Role)> {
        let own = stems.iter().map(|(_, stem)| stem.as_str()).filter(|stem| !stem.is_empty());
        // A stem with a host variable of its own belongs to the server that this names.
        let is_free = |stem: &&str| {
            let mut hosts =
                app.env.iter().filter(|text| vocabulary::stem(&text.name).as_deref() == Some(*stem));
            let is_specific = !["DB", "DATABASE", "SQL"].contains(stem);
            match *stem {
                "AWS" => is_named,
                _ => {
                    hosts.all(|text| marks::plain(&text.value).is_empty())
                        && (self.is_alone || is_specific || !is_named)
                }
            }
        };
        let all: Vec<&str> =
            own.chain(vocabulary::stems(self.server.engine).iter().copied().filter(is_free)).collect();
        let role = |text: &Text| {
            let role = all.iter().find_map(|stem| vocabulary::role(&text.name, stem));
            // Beside SHOP_DB_HOST, SHOP_PASSWORD counts only if it has the server's value.
            let mut short = stems
                .iter()
                .filter_map(|(_, stem)| stem.strip_suffix("DATABASE").or_else(|| stem.strip_suffix("DB")));
            let is_beside = short.any(|stem| vocabulary::role(&text.name, stem) == Some(Role::Password));
            let is_password =
                self.is_its_password(text) || is_beside && self.is_declared_password(&text.value);
            let role = role.or_else(|| is_password.then_some(Role::Password))?;
            (!marks::has_reference(&text.value) && (role != Role::Database || self.server.engine.is_sql()))
                .then_some(role)
        };
        app.env.iter().enumerate().filter_map(|(index, text)| Some((index, role(text)?))).collect()
    }

    /// The value of a variable, or the content of the secret that its `_FILE` form names.
    fn value_of(app: &App, text: &Text) -> Option<String> {
        let file = app.secrets.iter().find(|file| file.target == text.value);
        let value = if is_file_variable(text) { file?.value.as_deref()? } else { &text.value };
        Some(marks::plain(value).trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn grant_from(
        &mut self,
        app: &App,
        variables: &[(usize, Role)],
        origin: &Origin,
    ) -> (String, Option<String>) {
        let written = |wanted| {
            let mut texts =
                variables.iter().filter(|(_, role)| *role == wanted).map(|(index, _)| &app.env[*index]);
            texts.find_map(|text| Self::value_of(app, text))
        };
        let current = self.login.as_ref().and_then(|login| login.database.clone());
        self.grant(written(Role::User).as_deref(), written(Role::Database).or(current).as_deref(), origin)
    }

    /// The user and database that stand for those written.
    fn grant(
        &mut self,
        user: Option<&str>,
        database: Option<&str>,
        origin: &Origin,
    ) -> (String, Option<String>) {
        let current = self.login.as_ref().and_then(|login| login.user.clone());
        let (owner, name) = if self.server.engine.is_sql() {
            let (owner, name) = grant(self.server, user, database, current.as_deref());
            let was = (
                user.unwrap_or(&self.server.declared.user),
                database.unwrap_or(&self.server.declared.database),
            );
            if current.is_none() && was != (owner.as_str(), name.as_str()) {
                let message = format!(
                    "logs in to `{}` as `{owner}`, the owner of the database `{name}`. Names are in lower case, and there is no superuser",
                    self.server.name
                );
                self.cx.report.changed(origin, message);
            }
            (owner, Some(name))
        } else {
            (DEFAULT_USER.to_owned(), None)
        };
        if current.as_ref().is_some_and(|current| *current != owner) {
            self.cx.report.todo(
                origin,
                format!("an app has one user on each server; grant it access to the databases of `{owner}`"),
            );
        }
        self.login.get_or_insert_with(|| Use {
            service: self.server.name.clone(),
            user: Some(owner.clone()),
            database: name.clone(),
        });
        (current.unwrap_or(owner), name)
    }

    fn rewrite_urls(&mut self, place: Place, text: &mut Text, has_password_variable: bool) {
        let mut edits = Vec::new();
        for url in scan::urls(&text.value)
            .into_iter()
            .filter(|url| self.is_server(&text.value[url.host.clone()]))
            .collect::<Vec<_>>()
        {
            let is_whole = place == Place::Variable && url.whole == (0..text.value.len());
            edits.extend(self.rewrite_url(text, &url, is_whole, has_password_variable));
        }
        text.value = scan::edit(&text.value, edits);
    }

    fn rewrite_url(
        &mut self,
        text: &Text,
        url: &Url,
        is_whole: bool,
        has_password_variable: bool,
    ) -> Vec<Edit> {
        let part = |range: &Range<usize>| {
            Some(marks::plain(&text.value[range.clone()])).filter(|part| !part.is_empty())
        };
        let (scheme, engine) = (part(&url.scheme).unwrap_or_default(), self.server.engine);
        let pairs = scan::pairs(&text.value).into_iter().filter(|pair| url.whole.contains(&pair.key.start));
        let user_option = pairs
            .into_iter()
            .find(|pair| &text.value[pair.key.clone()] == "user")
            .and_then(|pair| part(&pair.value));
        let (user, database) = self.grant(
            part(&url.user).or(user_option).as_deref(),
            part(&url.database).as_deref(),
            &text.origin,
        );
        let options = text.value[url.database.end..url.whole.end].trim_start_matches('?');
        let is_standard = match engine {
            Engine::Postgres => {
                scheme.starts_with("postgres")
                    && !scheme.contains('+')
                    && (options.is_empty() || options.starts_with("sslmode=") && !options.contains('&'))
            }
            Engine::Mariadb => scheme == "mysql" && options.is_empty(),
            Engine::Nats => scheme == "nats" && options.is_empty(),
            Engine::Redis => {
                scheme == "redis"
                    && options.is_empty()
                    && part(&url.database).is_none_or(|number| number == "0")
            }
            Engine::S3 => false,
        };
        // JDBC and S3 clients take the login apart from the URL.
        let takes_login = !url.login.is_empty()
            || !(scheme.starts_with("jdbc")
                || scheme.starts_with("http")
                || engine.is_sql() && has_password_variable);
        self.has_user |= takes_login;
        if is_whole
            && is_standard
            && takes_login
            && self.login.as_ref().is_some_and(|login| login.database == database)
            && database.as_ref().is_none_or(|name| self.server.is_default(name))
        {
            self.has_password = true;
            return vec![(url.whole.clone(), self.part("url"))];
        }
        let mut edits = Vec::new();
        if takes_login {
            edits.push((url.login.clone(), format!("{user}:{}@", self.password())));
        }
        // A shell may fill in the database.
        if let Some(database) = database.filter(|_| !text.value[url.database.end..].starts_with(['$', '{'])) {
            let slash = if text.value[..url.database.start].ends_with('/') { "" } else { "/" };
            edits.push((url.database.clone(), format!("{slash}{database}")));
        }
        edits
    }

    fn rewrite_variables(
        &mut self,
        app: &mut App,
        variables: &[(usize, Role)],
        user: &str,
        database: Option<&str>,
    ) {
        for (index, role) in variables {
            let value = match role {
                Role::User => self.user_value(user),
                Role::Password => self.password(),
                Role::Database => database.unwrap_or_default().to_owned(),
                Role::Port => self.server.engine.port().to_string(),
            };
            let text = app.env[*index].clone();
            if !is_file_variable(&text) {
                app.env[*index].value = value;
            } else if text.value.starts_with('/') {
                replace_file(app, Text::new(text.value, value, &text.origin));
            }
        }
    }

    /// Adds the variables that the application has defaults for, or that Redis did not need before.
    fn complete(&mut self, app: &mut App, stems: &[(String, String)], user: &str, database: Option<&str>) {
        for (name, stem) in stems {
            let Some(host) = app.variable(name).filter(|host| !marks::has_reference(&host.value)).cloned()
            else {
                continue;
            };
            let has =
                |app: &App, role| app.env.iter().any(|text| vocabulary::role(&text.name, stem) == Some(role));
            if let Some(known) = catalog::login_of(&app.image, name) {
                let password = self.password();
                self.has_user = true;
                for (name, value) in [
                    (known.user, Some(user)),
                    (known.password, Some(password.as_str())),
                    (known.database, database),
                ] {
                    if let Some(value) =
                        value.filter(|_| !name.is_empty() && app.variable(&format!("{name}_FILE")).is_none())
                    {
                        app.set_variable(name, value.to_owned(), &host.origin);
                    }
                }
            } else if matches!(self.server.engine, Engine::Redis | Engine::Nats) && !has(app, Role::User) {
                let prefix = name.trim_end_matches(|c: char| c.is_ascii_alphabetic());
                let (user_name, password_name) = (format!("{prefix}USERNAME"), format!("{prefix}PASSWORD"));
                if !prefix.is_empty() {
                    app.set_variable(&user_name, self.user_value(user), &host.origin);
                    if !has(app, Role::Password) {
                        app.set_variable(&password_name, self.password(), &host.origin);
                    }
                    let message = format!(
                        "`{}` needs a user name and a password. Check that the app reads {user_name} and the password beside it; if it cannot log in, import with `--keep {}`",
                        self.server.name, self.server.origin.service
                    );
                    self.cx.report.todo(&host.origin, message);
                }
            }
        }
    }

    /// The old login wherever else it is: in files, connection strings, options and secrets.
    fn rewrite_the_rest(&mut self, app: &mut App, user: &str) {
        let (engine, declared_user) = (self.server.engine, self.server.declared.user.clone());
        let old_database = self.server.declared.database.clone();
        let database = self.login.as_ref().and_then(|login| login.database.clone());
        for (place, text) in app.texts_mut() {
            let key = if place == Place::File { "" } else { text.name.as_str() };
            let hosts: Vec<_> = scan::hosts(key, &text.value)
                .into_iter()
                .filter(|host| self.is_server(&text.value[host.name.clone()]))
                .collect();
            let mut pairs: Vec<(String, Range<usize>)> = scan::pairs(&text.value)
                .into_iter()
                .map(|pair| (text.value[pair.key].to_owned(), pair.value))
                .collect();
            pairs.push((key.to_owned(), 0..text.value.len()));
            let mut edits = Vec::new();
            for (key, range) in pairs {
                let (value, words) = (&text.value[range.clone()], vocabulary::words(&key).concat());
                let is_nested = range.len() < text.value.len();
                let is_related = vocabulary::mentions(&key, engine)
                    || is_nested && !hosts.is_empty()
                    || place == Place::Argument;
                let is_user = ["USER", "USERNAME", "UID", "ACCESSKEY", "ACCESSKEYID"]
                    .iter()
                    .any(|ending| words.ends_with(ending))
                    || key == "Id"
                    || key == "-U";
                if is_related && vocabulary::is_secret(&key) && self.is_declared_password(value) {
                    edits.push((range, self.password()));
                } else if is_user
                    && value == declared_user
                    && (is_related || engine == Engine::S3 && words.contains("ACCESS"))
                {
                    edits.push((range, self.user_value(user)));
                } else if is_related
                    && value == old_database
                    && (words.ends_with("DATABASE") || words.ends_with("DBNAME"))
                {
                    edits.extend(database.clone().map(|database| (range, database)));
                } else if engine == Engine::S3 && words.contains("BUCKET") {
                    self.server.buckets.extend(bucket_name(value));
                }
            }
            for host in hosts.iter().filter(|host| host.port == Some(self.server.declared.port)) {
                let digits = self.server.declared.port.to_string().len();
                edits.push((host.name.end + 1..host.name.end + 1 + digits, engine.port().to_string()));
            }
            text.value = scan::edit(&text.value, edits);
        }
        let shared =
            app.secrets.iter().filter(|file| self.server.declared.password_secrets.contains(&file.source));
        for (target, origin) in
            shared.map(|file| (file.target.clone(), file.origin.clone())).collect::<Vec<_>>()
        {
            replace_file(app, Text::new(target, self.password(), &origin));
        }
    }

    fn report(&mut self, app: &App, origin: &Origin, user: &str) {
        let name = &self.server.name;
        let keep = format!("or import with `--keep {}`", self.server.origin.service);
        if !self.has_password {
            let message = format!(
                "no variable for its login to `{name}` was found. If it connects, give it the user `{user}` and ${{uses:{name}.password}}, {keep}"
            );
            // A container without variables, such as a cron runner, reads the configuration that its twin writes.
            let mut services = self.cx.project.root.peek_entries("services").iter();
            let has_twin = services.any(|(other, service)| {
                *other != app.origin.service && super::image_of(service) == app.image
            });
            let is_configured = has_twin && app.env.is_empty() && !app.volumes.is_empty();
            self.cx.report.note(if is_configured { Level::Changed } else { Level::Todo }, origin, message);
        } else if !self.has_user && user != self.server.declared.user {
            self.cx.report.todo(
                origin,
                format!("no variable for its user on `{name}` was found. Make it log in as `{user}`, {keep}"),
            );
        }
    }
}

fn is_file_variable(text: &Text) -> bool {
    text.name.to_ascii_uppercase().ends_with("_FILE")
}

/// Puts a file in the place of whatever is mounted at its path.
fn replace_file(app: &mut App, text: Text) {
    app.secrets.retain(|file| file.target != text.name);
    app.files.retain(|file| file.text.name != text.name);
    app.files.push(File { text, mode: None });
}
