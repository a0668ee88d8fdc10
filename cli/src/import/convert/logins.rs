//! Connects an application to the databases that became Muster's kinds, with the logins that Muster creates.

use std::ops::Range;

use super::accounts::{self, REDIS_USER};
use super::database::bucket_name;
use super::scan::{self, Edit, Url};
use super::vocabulary::{self, Role};
use super::{Context, catalog, peers, secrets};
use crate::import::marks;
use crate::import::model::{App, Database, Engine, File, Place, Text, Use};
use crate::import::report::{Level, Origin};

/// `is_only_app`: nothing else in the project can be what the databases are for.
pub fn connect(cx: &mut Context<'_>, app: &mut App, servers: &mut [Database], is_only_app: bool) {
    let engines: Vec<Engine> = servers.iter().map(|server| server.engine).collect();
    for server in servers {
        // With a second server of this sort, a name such as DB_USER could belong to either.
        let is_rival =
            |engine: &&Engine| **engine == server.engine || engine.is_sql() && server.engine.is_sql();
        let is_alone = engines.iter().filter(is_rival).count() == 1;
        let is_other_host = |text: &&Text| {
            !scan::hosts(&text.name, &text.value).is_empty()
                && !cx.names.services_in(text).contains(&server.name.as_str())
        };
        let other_stems =
            app.env.iter().filter(is_other_host).filter_map(|text| vocabulary::stem(&text.name)).collect();
        Link { cx, server, other_stems, login: None, has_user: false, has_password: false, is_alone }
            .connect(app, is_only_app);
    }
}

/// One application's connection to one server.
struct Link<'a, 'b> {
    cx: &'b mut Context<'a>,
    server: &'b mut Database,
    /// The stems of the variables that name other hosts.
    other_stems: Vec<String>,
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
            // Beside a SHOP_DSN with a password in it, SHOP_PASSWORD is something else.
            let is_complete = scan::urls(&text.value).iter().any(|url| url.password.is_some());
            if place == Place::Variable
                && (!is_complete || vocabulary::mentions(&text.name, self.server.engine))
            {
                stems.extend(vocabulary::stem(&text.name).map(|stem| (text.name.clone(), stem)));
            }
        }
        let dependency =
            peers::dependencies(self.cx, app).into_iter().find(|(name, _)| *name == self.server.name);
        // A database that stays an app sets its own password.
        let is_client = catalog::of(&app.image).port != self.server.engine.port();
        let shared = app
            .env
            .iter()
            .find(|text| is_client && self.is_its_password(text))
            .map(|text| text.origin.clone());
        let has_secret =
            app.secrets.iter().find(|file| self.server.declared.password_secrets.contains(&file.source));
        let is_named = mention.is_some();
        let found = mention
            .or_else(|| Some(dependency?.1.origin.clone()))
            .or(shared)
            .or_else(|| Some(has_secret?.origin.clone()));
        let Some(origin) = found.or_else(|| (is_only_app && is_client).then(|| app.origin.clone())) else {
            return;
        };

        // A URL states its own login. The variables beside it come first if they name the user.
        let variables = self.variables(app, &stems, is_named);
        if variables.iter().any(|(_, role)| *role == Role::User) {
            self.grant_from(app, &variables, &origin);
        }
        for (_, text) in app.texts_mut() {
            self.rewrite_urls(text, variables.iter().any(|(_, role)| *role == Role::Password));
        }
        let (user, database) = self.grant_from(app, &variables, &origin);
        self.rewrite_variables(app, &variables, &user, database.as_deref());
        self.complete(app, &stems, &user, database.as_deref());
        self.rewrite_the_rest(app, &user);
        self.report(app, &origin, &user);
        let is_default = |name: &String| self.server.is_default(&user, name);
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

    /// Whether the client logs in with a password alone.
    fn is_anonymous(&self, user: &str) -> bool {
        self.server.engine == Engine::Redis && user == REDIS_USER
    }

    fn is_declared_password(&self, value: &str) -> bool {
        !value.is_empty() && self.server.declared.passwords.iter().any(|known| known == value)
    }

    /// An equal value is not enough, since projects use one value for many purposes: the name must point at the server.
    fn is_its_password(&self, text: &Text) -> bool {
        self.is_alone
            && self.is_declared_password(&text.value)
            && vocabulary::is_login_secret(&text.name, self.server.engine)
            && self.is_about_server(&text.name)
    }

    fn is_about_server(&self, name: &str) -> bool {
        vocabulary::mentions(name, self.server.engine)
            && !self.other_stems.iter().any(|stem| vocabulary::role(name, stem).is_some())
    }

    /// The variables that hold parts of the login, by index.
    fn variables(&self, app: &App, stems: &[(String, String)], is_named: bool) -> Vec<(usize, Role)> {
        let own = stems.iter().map(|(_, stem)| stem.as_str()).filter(|stem| !stem.is_empty());
        // A stem with a host variable of its own belongs to the server that this names.
        let is_free = |stem: &&str| {
            let mut hosts =
                app.env.iter().filter(|text| vocabulary::stem(&text.name).as_deref() == Some(*stem));
            let is_specific = !["DB", "DATABASE", "SQL"].contains(stem);
            // Other keys than the object store's belong to an outside account.
            let has_its_key = |text: &Text| {
                vocabulary::role(&text.name, stem) == Some(Role::Password)
                    && (self.is_declared_password(&text.value)
                        || Self::value_of(app, text).is_some_and(|value| self.is_declared_password(&value)))
            };
            let is_ours = !["AWS", "S3"].contains(stem)
                || stems
                    .iter()
                    .any(|(_, own)| own.strip_prefix(stem).is_some_and(|rest| rest.starts_with("ENDPOINT")))
                || app.env.iter().any(has_its_key);
            is_ours
                && hosts.all(|text| marks::plain(&text.value).is_empty())
                && (self.is_alone || is_specific || !is_named)
        };
        let all: Vec<&str> =
            own.chain(vocabulary::stems(self.server.engine).iter().copied().filter(is_free)).collect();
        let role = |text: &Text| {
            let role = all.iter().find_map(|stem| vocabulary::role(&text.name, stem));
            let is_key = all.iter().any(|stem| {
                vocabulary::words(&text.name)
                    .concat()
                    .strip_prefix(stem)
                    .is_some_and(|rest| rest.contains("KEY"))
            });
            if is_key && self.server.engine != Engine::S3 || vocabulary::is_boolean(&text.value) {
                return None;
            }
            // Beside SHOP_DB_HOST, SHOP_PASSWORD counts only if it has the server's value.
            let mut short = stems.iter().filter_map(|(_, stem)| {
                stem.strip_suffix("DATABASE")
                    .or_else(|| stem.strip_suffix("DB"))
                    .or_else(|| stem.is_empty().then_some(""))
            });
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
        // A shell or a template may fill in the user.
        let user = user.filter(|user| !user.contains(['$', '{']));
        let (granted, name) = accounts::grant(self.server, user, database, current.as_deref());
        let (server, declared) = (&self.server.name, &self.server.declared);
        if current.is_none() || user.is_some() {
            let was = user.unwrap_or(&declared.user);
            if accounts::is_superuser(self.server, was) {
                let right =
                    if self.server.engine == Engine::Postgres { "databases" } else { "only test databases" };
                let message = format!(
                    "logs in to `{server}` as `{granted}`, which is not a superuser; it can create {right} (`createdb`)"
                );
                self.cx.report.changed(origin, message);
            } else if was != granted {
                self.cx.report.changed(origin, format!("logs in to `{server}` as `{granted}`"));
            }
        }
        if let Some(name) = &name {
            if name != database.unwrap_or(&declared.database) {
                self.cx.report.changed(origin, format!("its database on `{server}` is now named `{name}`"));
            }
            if let Some(owner) = self.server.owner(name).filter(|owner| *owner != granted) {
                self.cx.report.todo(
                    origin,
                    format!(
                        "`{owner}` owns the database `{name}`; grant `{granted}` the access that it needs"
                    ),
                );
            }
        }
        self.login.get_or_insert_with(|| Use {
            service: server.clone(),
            user: Some(granted.clone()),
            database: name.clone(),
        });
        (granted, name)
    }

    /// `uses` provides one login for each server, so the password of a second user is a secret.
    fn password_of(&mut self, user: &str, origin: &Origin) -> String {
        if self.login.as_ref().is_some_and(|login| login.user.as_deref() == Some(user)) {
            return self.password();
        }
        let server = &self.server.name;
        let secret = secrets::keep(self.cx, &format!("{server}_{user}_PASSWORD"), "", origin);
        let message = format!(
            "an app gets one login to `{server}`. Store the output of `muster conn {server} --user {user} --part password` in the secret `{secret}`, also after each rotation"
        );
        self.cx.report.todo(origin, message);
        marks::secret(&secret)
    }

    fn rewrite_urls(&mut self, text: &mut Text, has_password_variable: bool) {
        let mut edits = Vec::new();
        for url in scan::urls(&text.value)
            .into_iter()
            .filter(|url| self.is_server(&text.value[url.host.clone()]))
            .collect::<Vec<_>>()
        {
            edits.extend(self.rewrite_url(text, &url, has_password_variable));
        }
        text.value = scan::edit(&text.value, edits);
    }

    /// Replaces only the login and the database: `${uses:SERVICE.url}` has options that not every client accepts.
    fn rewrite_url(&mut self, text: &Text, url: &Url, has_password_variable: bool) -> Vec<Edit> {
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
        if needs_tls(&scheme, &text.value[url.database.end..url.whole.end]) {
            let server = &self.server.name;
            let port = if matches!(engine, Engine::Redis | Engine::S3) {
                format!(", and connect to ${{uses:{server}.tls-port}}")
            } else {
                String::new()
            };
            let message = format!(
                "the URL selects TLS, and `{server}` has a new certificate; make the client trust the file ${{uses:{server}.ca}}{port}"
            );
            self.cx.report.todo(&text.origin, message);
        }
        // JDBC and S3 clients take the login apart from the URL.
        let takes_login = !url.login.is_empty()
            || !(scheme.starts_with("jdbc")
                || scheme.starts_with("http")
                || engine.is_sql() && has_password_variable);
        self.has_user |= takes_login;
        let mut edits = Vec::new();
        if takes_login {
            let shown = if self.is_anonymous(&user) && part(&url.user).is_none() { "" } else { &user };
            edits.push((url.login.clone(), format!("{shown}:{}@", self.password_of(&user, &text.origin))));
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
        for (wanted, what) in [(Role::User, "user"), (Role::Database, "database")] {
            let texts =
                variables.iter().filter(|(_, role)| *role == wanted).map(|(index, _)| &app.env[*index]);
            let mut written = texts.filter_map(|text| Some((text, Self::value_of(app, text)?)));
            let Some((first, value)) = written.next() else { continue };
            for (text, _) in written.filter(|(_, other)| *other != value) {
                let message = format!(
                    "named another {what} than {}, and now names the same; if the app needs both, declare the other on `{}`",
                    first.name, self.server.name
                );
                self.cx.report.todo(&text.origin, message);
            }
        }
        for (index, role) in variables {
            let value = match role {
                Role::User if self.is_anonymous(user) => continue,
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
                    (known.user, Some(user).filter(|user| !self.is_anonymous(user))),
                    (known.password, Some(password.as_str())),
                    (known.database, database),
                ] {
                    if let Some(value) =
                        value.filter(|_| !name.is_empty() && app.variable(&format!("{name}_FILE")).is_none())
                    {
                        app.set_variable(name, value.to_owned(), &host.origin);
                    }
                }
            } else if matches!(self.server.engine, Engine::Redis | Engine::Nats) {
                let prefix = name.trim_end_matches(|c: char| c.is_ascii_alphabetic());
                for (role, ending) in [(Role::User, "USERNAME"), (Role::Password, "PASSWORD")] {
                    if prefix.is_empty() || has(app, role) || role == Role::User && self.is_anonymous(user) {
                        continue;
                    }
                    let value = if role == Role::User { self.user_value(user) } else { self.password() };
                    app.set_variable(&format!("{prefix}{ending}"), value, &host.origin);
                    let message = format!(
                        "`{}` needs a login. Check that the app reads {prefix}{ending}; if it cannot log in, import with `--keep {}`",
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
                let is_related =
                    self.is_about_server(&key) || is_nested && !hosts.is_empty() || place == Place::Argument;
                let is_user = ["USER", "USERNAME", "UID", "ACCESSKEY", "ACCESSKEYID"]
                    .iter()
                    .any(|ending| words.ends_with(ending))
                    || key == "Id"
                    || key == "-U";
                if is_related && vocabulary::is_login_secret(&key, engine) && self.is_declared_password(value)
                {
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
        let is_for_root = |text: &&Text| {
            let file = app.files.iter().find(|file| file.text.name == text.value);
            vocabulary::has_word(&text.name, &["ROOT", "SUPERUSER", "ADMIN"])
                && file.map_or(*text, |file| &file.text).value.contains(&marks::uses(name, "password"))
        };
        for text in app.env.iter().filter(is_for_root).filter(|_| self.server.engine.is_sql()) {
            let message = format!(
                "apps get no superuser on `{name}`, so this is now the password of `{user}`. Declare the users and databases that the app would create, {keep}"
            );
            self.cx.report.todo(&text.origin, message);
        }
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
        } else if !self.has_user && !self.is_anonymous(user) && user != self.server.declared.user {
            self.cx.report.todo(
                origin,
                format!("no variable for its user on `{name}` was found. Make it log in as `{user}`, {keep}"),
            );
        }
    }
}

fn needs_tls(scheme: &str, options: &str) -> bool {
    let options = options.to_ascii_lowercase();
    ["rediss", "https", "tls"].contains(&scheme)
        || ["mode=require", "mode=verify", "sslrootcert=", "sslcert=", "ssl=true", "tls=true"]
            .iter()
            .any(|option| options.contains(option))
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
