//! Moves passwords and keys out of the text, into declared secrets.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::purposes::Purposes;
use super::scan::{self, Edit};
use super::vocabulary::{self, Role};
use super::{Context, image_of, names};
use crate::import::compose::Project;
use crate::import::compose::node::Node;
use crate::import::marks;
use crate::import::model::{App, Database, File, Place, Platform, Secret, SecretFile, SecretSource, Text};
use crate::import::report::{Level, Origin, Report};

/// Shorter values are too likely to occur by chance to be replaced wherever they occur.
const DISTINCT_LEN_MIN: usize = 6;
/// The same for example values, which consist of common words.
const DISTINCT_EXAMPLE_LEN_MIN: usize = 24;
/// In these files, only a quoted value is a literal.
const CODE_ENDINGS: [&str; 9] = [".py", ".js", ".mjs", ".ts", ".php", ".rb", ".lua", ".go", ".exs"];

#[derive(Default)]
pub struct Secrets {
    declared: BTreeMap<String, (Secret, Origin)>,
    /// Names of the secrets, by value.
    by_value: BTreeMap<String, String>,
    /// Names of the secrets that replace each example value.
    examples: BTreeMap<String, Vec<String>>,
    purposes: Purposes,
    project_words: Vec<String>,
    /// The passwords of MinIO containers.
    store_keys: Vec<String>,
    generate_all: bool,
}

/// A value that must not be in the spec.
pub struct Found<'a> {
    /// The variable, key or file after which the secret is named.
    pub name: &'a str,
    /// With marks; empty if there is none.
    pub value: &'a str,
    /// A random value cannot replace it.
    pub foreign: bool,
    /// The apps that may have the same secret in a variable, the most likely first.
    pub peers: &'a [String],
    pub origin: &'a Origin,
}

impl Secrets {
    pub fn new(project: &Project, services: &[&Node], generate_all: bool) -> Self {
        let mut words = vec![project.name.clone(), "postgres".to_owned(), "mysql".to_owned()];
        for service in services {
            let image = image_of(service);
            let path = muster_model::image::reference::Reference::parse(&image).path;
            words.extend(path.split('/').chain([service.origin.service.as_str()]).map(str::to_owned));
            let is_name = |name: &str| {
                let last = vocabulary::words(name).pop().unwrap_or_default();
                ["USER", "USERNAME", "DB", "DATABASE"].contains(&last.as_str())
            };
            words.extend(
                service
                    .peek_entries("environment")
                    .iter()
                    .filter(|(name, _)| is_name(name))
                    .map(|(_, value)| value.text()),
            );
        }
        let project_words = words.iter().map(|word| vocabulary::words(word).concat()).collect();
        let variables = services.iter().flat_map(|service| service.peek_entries("environment"));
        let store_keys = variables
            .filter(|(name, _)| ["MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY"].contains(&name.as_str()));
        let store_keys = store_keys.filter_map(|(_, value)| value.raw().map(str::to_owned)).collect();
        Self { project_words, store_keys, generate_all, ..Self::default() }
    }

    pub fn is_placeholder(&self, value: &str) -> bool {
        !marks::has_marks(value) && vocabulary::is_placeholder(value, &self.project_words)
    }

    pub fn stands_for(&self, value: &str) -> bool {
        self.by_value.contains_key(value)
    }

    /// Whether the text is just a secret that is reported at its place.
    pub fn is_first_use(&self, text: &Text) -> bool {
        let name = text.value.trim_matches('\0').strip_prefix("secret:");
        name.and_then(|name| self.declared.get(name)).is_some_and(|(_, origin)| *origin == text.origin)
    }

    /// What makes two uses the same secret. An example value is shared only for one purpose.
    fn identity(&self, found: &Found<'_>) -> String {
        if self.is_placeholder(found.value.trim_end()) {
            marks::reference(&self.purposes.of(found.peers, found.name, found.value)) + found.value
        } else {
            found.value.to_owned()
        }
    }

    /// The secrets of the spec. Tells the user how each gets its value.
    pub fn into_declared(self, report: &mut Report, are_stored: bool) -> Vec<Secret> {
        for (Secret { name, source, .. }, origin) in self.declared.values() {
            match source {
                SecretSource::Generate { .. } => report.changed(
                    origin,
                    format!("replaced by the generated secret `{name}`; if existing data depends on the old value, make it `external`"),
                ),
                SecretSource::External(Some(_)) if are_stored => report.changed(origin, format!("moved to the secret `{name}`")),
                SecretSource::External(Some(_)) => {
                    let message = format!("store this value with `muster secret set {name}`, or import with --store-secrets");
                    report.todo(origin, message);
                }
                SecretSource::External(None) => report.todo(origin, format!("has no usable value; set it with `muster secret set {name}`")),
            }
        }
        for names in self.examples.values() {
            let mut secrets = names.iter().filter_map(|name| self.declared.get(name));
            let Some((first, place)) = secrets.next() else { continue };
            for (_, origin) in secrets {
                let level = if origin.service == place.service { Level::Changed } else { Level::Todo };
                let message = format!(
                    "had the same example value as the secret `{}`, and now differs; if they must match, use one secret",
                    first.name
                );
                report.note(level, origin, message);
            }
        }
        self.declared.into_values().map(|(secret, _)| secret).collect()
    }
}

/// Declares a secret, or finds the one with the same value, and returns its name.
pub fn declare(cx: &mut Context<'_>, found: &Found<'_>) -> String {
    let is_example = cx.secrets.is_placeholder(found.value.trim_end());
    let is_gap = found.value.is_empty() || marks::has_marks(found.value) || is_example;
    // Empty values are the same secret only under the same name, and so are examples for outside accounts.
    let by_name = found.value.is_empty() || is_example && found.foreign;
    let identity = if by_name { marks::unset(found.name) } else { cx.secrets.identity(found) };
    let source = if !found.foreign && (is_gap || cx.secrets.generate_all) {
        // A key of 32 characters, like Laravel's APP_KEY, often must have that length, and some servers limit the length of passwords.
        let bytes = if vocabulary::is_password(found.name)
            || found.name == "APP_KEY"
            || found.value.len() == 32 && !marks::has_marks(found.value)
        {
            16
        } else {
            32
        };
        SecretSource::Generate { bytes, base64: found.name.ends_with("VAULT_KEY") }
    } else {
        SecretSource::External((!is_gap).then(|| found.value.to_owned()))
    };
    insert(cx, identity, found, source)
}

/// Declares an external secret with exactly this value, even if it looks like an example.
pub fn keep(cx: &mut Context<'_>, name: &str, value: &str, origin: &Origin) -> String {
    keep_found(cx, &Found { name, value, foreign: true, peers: &[], origin })
}

fn keep_found(cx: &mut Context<'_>, found: &Found<'_>) -> String {
    if found.value.is_empty() || marks::has_marks(found.value) {
        return declare(cx, found);
    }
    insert(cx, cx.secrets.identity(found), found, SecretSource::External(Some(found.value.to_owned())))
}

fn insert(cx: &mut Context<'_>, identity: String, found: &Found<'_>, source: SecretSource) -> String {
    let (hint, origin) = (found.name, found.origin);
    let store = &mut cx.secrets;
    if let Some(name) = store.by_value.get(&identity) {
        return name.clone();
    }
    let is_taken = |name: &str| cx.names.is_taken(name) || store.declared.contains_key(name);
    let mut name = names::valid(&vocabulary::words(hint).join("-"), "secret");
    if is_taken(&name) || !name.contains('-') {
        name = names::valid(&format!("{}-{name}", origin.service), "secret");
    }
    let name = names::unique(&name, is_taken);
    if store.is_placeholder(found.value) && !matches!(source, SecretSource::External(None)) {
        store.examples.entry(found.value.to_owned()).or_default().push(name.clone());
    }
    store.by_value.insert(identity, name.clone());
    store.declared.insert(
        name.clone(),
        (Secret { name: name.clone(), source, place: origin.to_string() }, origin.clone()),
    );
    name
}

pub fn extract(cx: &mut Context<'_>, platform: &mut Platform) {
    cx.secrets.purposes = Purposes::find(cx, &platform.apps);
    // Variables first: they give the secrets the best names.
    for app in &mut platform.apps {
        reused_passwords(cx, app, &platform.databases);
        variables(cx, app);
        files(cx, app);
    }
    for app in &mut platform.apps {
        let own: Vec<String> =
            std::iter::once(&app.name).chain(app.uses.iter().map(|used| &used.service)).cloned().collect();
        for (place, text) in app.texts_mut() {
            if place == Place::File {
                redact_comments(cx, text);
            }
            let named = cx.names.services_in(text).into_iter().map(str::to_owned);
            let peers: Vec<String> = named.chain(own.iter().cloned()).collect();
            embedded(cx, place, text, &peers);
        }
    }
    let examples = cx
        .secrets
        .examples
        .iter()
        .filter(|(value, names)| value.len() >= DISTINCT_EXAMPLE_LEN_MIN && names.len() == 1);
    let examples: Vec<_> = examples.map(|(value, names)| (value.clone(), marks::secret(&names[0]))).collect();
    let old_passwords = platform.databases.iter().flat_map(|database| &database.declared.passwords);
    let mut known: Vec<String> = cx.secrets.by_value.keys().chain(old_passwords).cloned().collect();
    known.retain(|value| {
        value.len() >= DISTINCT_LEN_MIN
            && !marks::has_marks(value)
            && !cx.secrets.is_placeholder(value.trim_end())
    });
    known.sort_by_key(|value| std::cmp::Reverse(value.len()));
    for app in &mut platform.apps {
        empty_variables(cx, app);
        let used = platform
            .databases
            .iter()
            .filter(|database| app.used(&database.name).is_some())
            .collect::<Vec<_>>();
        for (place, text) in app.texts_mut() {
            for (value, secret) in &examples {
                stray(cx, text, value, Some(secret.clone()));
            }
            for value in &known {
                // Only next to the server's name, or as a client's `-p`, is the value a login.
                let is_login = |server: &str| {
                    text.value
                        .split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
                        .any(|word| word == server)
                        || place == Place::Argument
                            && (text.value.contains(&format!("-p{value}")) || text.name == "-a")
                };
                let server = used
                    .iter()
                    .find(|database| database.declared.passwords.contains(value) && is_login(&database.name));
                stray(cx, text, value, server.map(|database| marks::uses(&database.name, "password")));
            }
            text.value = cx.project.fill(&text.value);
            keep_literal(cx, text);
        }
    }
}

/// Muster has no escape for text that spells a reference, so its `$` comes from a secret.
fn keep_literal(cx: &mut Context<'_>, text: &mut Text) {
    let found = ["${secret:", "${uses:"].into_iter().flat_map(|start| text.value.match_indices(start));
    let places: Vec<usize> = found.map(|(at, _)| at).collect();
    if !places.is_empty() {
        let dollar = marks::secret(&keep(cx, "dollar-sign", "$", &text.origin));
        cx.report.changed(
            &text.origin,
            "this text looks like a reference; its `$` comes from a secret, so that it stays text",
        );
        text.value =
            scan::edit(&text.value, places.into_iter().map(|at| (at..at + 1, dollar.clone())).collect());
    }
}

/// Replaces a known secret where no name or syntax gave it away.
fn stray(cx: &mut Context<'_>, text: &mut Text, value: &str, reference: Option<String>) {
    let masked = marks::mask(&text.value);
    let is_word = |c: char| c.is_ascii_alphanumeric();
    let stands_alone = |at: usize| {
        let (before, after) = (&masked[..at], &masked[at + value.len()..]);
        (!before.ends_with(is_word) || before.ends_with("-p")) && !after.starts_with(is_word)
    };
    let places: Vec<usize> =
        masked.match_indices(value).map(|(at, _)| at).filter(|at| stands_alone(*at)).collect();
    if !places.is_empty() {
        let found = Found { name: "password", value, foreign: true, peers: &[], origin: &text.origin };
        let reference = reference.unwrap_or_else(|| marks::secret(&declare(cx, &found)));
        text.value = scan::edit(
            &text.value,
            places.iter().map(|at| (*at..at + value.len(), reference.clone())).collect(),
        );
    }
}

fn is_switch(value: &str) -> bool {
    vocabulary::is_boolean(value)
        || ["on", "off", "0", "1", "none", "null"].contains(&value.to_ascii_lowercase().as_str())
}

fn variables(cx: &mut Context<'_>, app: &mut App) {
    let all = app.env.clone();
    let paths = app.clone();
    for text in app.env.iter_mut().filter(|text| {
        vocabulary::holds_secret(&text.name, &text.value) && !marks::has_reference(&text.value)
    }) {
        let value = marks::plain(&text.value);
        let is_path = value.starts_with('/')
            && (paths.mounts(&value)
                || [".pem", ".key", ".json"].iter().any(|ending| value.ends_with(ending)));
        if vocabulary::is_boolean(&value)
            || (is_switch(&value) || is_path) && !vocabulary::must_be_secret(&text.name)
        {
            continue;
        }
        let is_for_outside = is_for_outside(cx, &text.name, &all);
        let is_required = marks::unset_variables(&text.value).any(|name| cx.project.required.contains(name));
        // The catalog adds, at the image's place, the secrets without which an image does not start.
        let is_wanted = text.origin.key == "image"
            || cx.secrets.generate_all
                && marks::has_marks(&text.value)
                && !is_for_outside
                && vocabulary::is_mandatory(&text.name);
        if value.is_empty() && !is_required && !is_wanted {
            continue;
        }
        // An S3 key is the project's own if its object store is part of it.
        let is_own_key = ["S3", "AWS"].iter().any(|word| text.name.contains(word))
            && cx.secrets.store_keys.contains(&text.value);
        let foreign = is_for_outside
            || vocabulary::is_foreign(&text.name) && !is_own_key
            || is_switch(&value)
            || is_path;
        let found = Found {
            name: &text.name,
            value: &text.value,
            foreign,
            peers: std::slice::from_ref(&app.name),
            origin: &text.origin,
        };
        text.value = marks::secret(&declare(cx, &found));
    }
}

/// An empty secret can turn a feature off, so it stays empty, unless its variable became a secret elsewhere.
fn empty_variables(cx: &mut Context<'_>, app: &mut App) {
    let written = cx.service(&app.origin).peek("environment");
    app.env.retain_mut(|text| {
        if !vocabulary::is_secret(&text.name) || !cx.project.fill(&text.value).is_empty() {
            return true;
        }
        if let Some(secret) = cx.secrets.by_value.get(&text.value) {
            text.value = marks::secret(secret);
            return true;
        }
        if vocabulary::is_mandatory(&text.name) {
            let option = if text.value.is_empty() { "" } else { ", or import with --generate-secrets" };
            cx.report.todo(
                &text.origin,
                format!("has no value, as under Compose; if the app needs one, refer to a secret{option}"),
            );
        }
        written.is_some_and(|variables| variables.peek(&text.name).is_some())
    });
}

/// Reports the variables that have a database's password and were not recognized as its login.
fn reused_passwords(cx: &mut Context<'_>, app: &App, databases: &[Database]) {
    for text in app.env.iter().filter(|text| !text.value.is_empty()) {
        let is_secret = vocabulary::is_secret(&text.name) || !cx.secrets.is_placeholder(&text.value);
        for Database { name, .. } in
            databases.iter().filter(|one| is_secret && one.declared.passwords.contains(&text.value))
        {
            let level = if vocabulary::is_password(&text.name) { Level::Todo } else { Level::Changed };
            let message = format!(
                "no longer equals the password of `{name}`; if it is a login to that server, write ${{uses:{name}.password}}"
            );
            cx.report.note(level, &text.origin, message);
        }
    }
}

/// A secret in a comment is not needed, but must not be in the spec either.
fn redact_comments(cx: &mut Context<'_>, text: &mut Text) {
    let pairs = scan::pairs(&text.value).into_iter().filter(|pair| is_secret_pair(Place::File, text, pair));
    let passwords = scan::urls(&text.value).into_iter().filter_map(|url| url.password);
    let found = pairs.map(|pair| pair.value).chain(passwords).filter(|range| {
        let line = text.value[..range.start].rsplit('\n').next().unwrap_or_default().trim_start();
        // In .npmrc, `//HOST/:_authToken` is a setting.
        ["#", "//", ";", "-- "].iter().any(|start| line.starts_with(start))
            && !line.starts_with("#define")
            && !line.contains(":_")
            && is_literal(&text.value[range.clone()])
    });
    let edits: Vec<Edit> = found.map(|range| (range, "<removed>".to_owned())).collect();
    if !edits.is_empty() {
        cx.report.changed(
            &text.origin,
            format!("passwords and keys in the comments of {} are removed", text.name),
        );
        text.value = scan::edit(&text.value, edits);
    }
}

/// Whether a password stands beside a host that is not part of the project.
fn is_for_outside(cx: &Context<'_>, name: &str, variables: &[Text]) -> bool {
    variables.iter().any(|host| {
        let is_beside = vocabulary::stem(&host.name)
            .is_some_and(|stem| !stem.is_empty() && vocabulary::role(name, &stem) == Some(Role::Password));
        is_beside && vocabulary::is_password(name) && {
            let hosts = scan::hosts(&host.name, &host.value);
            !hosts.is_empty()
                && !hosts.iter().any(|found| cx.names.is_internal(&host.value[found.name.clone()]))
        }
    })
}

fn files(cx: &mut Context<'_>, app: &mut App) {
    // A file that a variable such as DB_PASSWORD_FILE names is secret as a whole.
    for variable in &app.env {
        let Some(name) = variable.name.strip_suffix("_FILE").filter(|name| vocabulary::is_secret(name))
        else {
            continue;
        };
        let is_named =
            |file: &mut File| file.text.name == variable.value && !marks::has_reference(&file.text.value);
        for File { text, mode } in app.files.extract_if(.., is_named) {
            let (source, value) = (name.to_owned(), Some(text.value));
            app.secrets.push(SecretFile { source, target: text.name, mode, value, origin: text.origin });
        }
    }
    for file in &mut app.secrets {
        let content = file.value.as_deref().unwrap_or_default();
        let line = content.trim_end_matches(['\r', '\n']);
        let value = if line.contains('\n') { content } else { line };
        // A secret that cannot be read exists somewhere else.
        let is_unread = file.value.is_none() && !cx.secrets.generate_all;
        let foreign = is_unread || value.contains('\n') || vocabulary::is_foreign(&file.source);
        file.source = declare(
            cx,
            &Found {
                name: &file.source,
                value,
                foreign,
                peers: std::slice::from_ref(&app.name),
                origin: &file.origin,
            },
        );
    }
}

/// Passwords in URLs, and the values of secret keys and options.
fn embedded(cx: &mut Context<'_>, place: Place, text: &mut Text, peers: &[String]) {
    let mut edits = url_passwords(cx, place, text);
    let (value, origin) = (text.value.as_str(), &text.origin);
    let mut pairs: Vec<_> = scan::pairs(value)
        .into_iter()
        .filter(|pair| is_secret_pair(place, text, pair))
        .map(|pair| (&value[pair.key], pair.value))
        .collect();
    if place == Place::Argument
        && vocabulary::is_secret(&text.name)
        && is_literal(value)
        && !value.starts_with('/')
        && !is_switch(value)
    {
        pairs.insert(0, (&text.name, 0..value.len()));
    }
    for (name, range) in pairs {
        if edits.iter().any(|(other, _)| other.start < range.end && range.start < other.end) {
            continue;
        }
        // In a file or for a token, nothing says who else knows the value.
        let (value, is_unknown) =
            (&value[range.clone()], place == Place::File || name.to_ascii_lowercase().contains("token"));
        let secret = match is_unknown || vocabulary::is_foreign(name) {
            true => keep_found(cx, &Found { name, value, foreign: true, peers, origin }),
            false => declare(cx, &Found { name, value, foreign: false, peers, origin }),
        };
        edits.push((range, marks::secret(&secret)));
    }
    text.value = scan::edit(value, edits);
}

/// Whether a text is a value, and not a variable of a shell or a template.
fn is_literal(text: &str) -> bool {
    let is_variable = text
        .strip_prefix('$')
        .is_some_and(|name| name.chars().all(|c| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '_'));
    let is_template = ["${", "$(", "$_", "{", "%(", "%env", "<"].iter().any(|start| text.starts_with(start))
        || text == "%s";
    !(text.is_empty() || marks::has_reference(text) || is_variable || is_template)
}

fn url_passwords(cx: &mut Context<'_>, place: Place, text: &Text) -> Vec<Edit> {
    let (value, origin, mut edits) = (text.value.as_str(), &text.origin, Vec::new());
    for url in scan::urls(value) {
        let host = &value[url.host.clone()];
        // A DSN or a repository's URL can have a token in place of the user.
        let token = Some(url.user).filter(|user| user.len() >= 20);
        let Some(range) = url.password.or(token).filter(|range| is_literal(&value[range.clone()])) else {
            continue;
        };
        let (written, foreign) = (&value[range.clone()], !cx.names.is_internal(host));
        let decoded = percent_decode_str(written).decode_utf8_lossy();
        // An encoded password that is kept needs a secret of its own, since references are not encoded.
        let is_generated = !foreign && (cx.secrets.generate_all || cx.secrets.is_placeholder(&decoded));
        let name =
            format!("{}_PASSWORD", if foreign && place == Place::Variable { &text.name } else { host });
        let found = Found {
            name: &name,
            value: if is_generated { &decoded } else { written },
            foreign,
            peers: &[host.to_owned()],
            origin,
        };
        edits.push((range, marks::secret(&declare(cx, &found))));
    }
    edits
}

fn is_secret_pair(place: Place, text: &Text, pair: &scan::Pair) -> bool {
    let (key, value) = (&text.value[pair.key.clone()], &text.value[pair.value.clone()]);
    let is_file =
        |endings: &[&str]| place == Place::File && endings.iter().any(|ending| text.name.ends_with(ending));
    let is_expression = !pair.quoted
        && (is_file(&CODE_ENDINGS)
            || value.contains(['(', '['])
            || value.starts_with(['|', '>', '#', '*', '&', '$']));
    // A bare `key` is more often the key of a mapping.
    let is_vague = ["key", "keys", "pass", "cookie", "seed"].contains(&key.to_ascii_lowercase().as_str())
        && value.len() < 16;
    let is_setting = !(is_expression
        || is_vague
        || is_file(&[".html", ".css", ".md"])
        || text.value[..pair.key.start].ends_with("${"));
    vocabulary::is_secret(key)
        && is_setting
        && is_literal(value)
        && !is_switch(value)
        && !value.starts_with('/')
}
