//! The format of a manifest, and the rules that need no template engine.

use std::collections::BTreeMap;

use muster_model::ids::Name;
use muster_model::view::Diagnostic;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::schema::{Schema, Type};
use super::{COMMON_FIELDS, ManifestError};
use crate::parse::{parse_document, typed_at};
use crate::places::Places;

/// The format that this version reads.
pub const MANIFEST_FORMAT: u32 = 1;

const FILES_MAX: usize = 64;
const SECRETS_MAX: usize = 16;
const SIGNALS: [&str; 4] = ["SIGHUP", "SIGUSR1", "SIGUSR2", "SIGWINCH"];

/// How Muster runs one program.
#[derive(Debug, Clone, JsonSchema, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// See [`MANIFEST_FORMAT`].
    pub manifest: u32,
    /// The value of `kind:` in a spec.
    pub name: Name,
    /// The manifest's own version.
    pub version: u32,
    /// One line about the program.
    pub summary: String,
    /// The program's web site.
    pub homepage: Option<String>,
    /// Whether the manifest was tested with the program.
    pub tested: Option<Tested>,
    /// What the program is for the platform.
    pub role: Option<Role>,
    /// The settings as written; see [`Self::schema`].
    #[serde(default)]
    pub settings: BTreeMap<String, Value>,
    /// The settings that a spec must write.
    #[serde(default)]
    pub required: Vec<String>,
    /// Generated secrets.
    #[serde(default)]
    pub secrets: Vec<Secret>,
    /// The roles that its templates see.
    #[serde(default)]
    pub wants: Vec<Role>,
    /// What its templates see of all services.
    #[serde(default)]
    pub collects: Vec<Collected>,
    /// A file of macros for all templates.
    pub macros: Option<String>,
    /// Template of what other manifests see of it.
    pub exports: Option<String>,
    /// Template of its settings as an application.
    pub service: String,
    /// Template of the services that it adds.
    pub companions: Option<String>,
    /// Template of each member's command.
    pub command: Option<String>,
    /// Each member's files.
    #[serde(default)]
    pub files: Vec<File>,
    /// How the program reloads its files.
    pub reload: Option<Reload>,
    /// A template file of requests that configure the running program.
    pub setup: Option<String>,
    /// The schema of all settings, as one mapping.
    #[serde(skip)]
    pub schema: Schema,
    /// The lines of its fields.
    #[serde(skip)]
    pub places: Places,
}

/// The evidence for a manifest.
#[derive(Debug, Clone, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tested {
    /// Whether the program itself was run.
    pub run: bool,
    /// What was run, or checked instead.
    #[serde(default)]
    pub note: String,
}

/// What a program is for the platform. At most one service has each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    Oidc,
    Login,
    Metrics,
    Alerts,
    Logs,
    Traces,
    Dashboards,
}

impl Role {
    /// As it is written.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Oidc => "oidc",
            Self::Login => "login",
            Self::Metrics => "metrics",
            Self::Alerts => "alerts",
            Self::Logs => "logs",
            Self::Traces => "traces",
            Self::Dashboards => "dashboards",
        }
    }
}

/// What a manifest can collect from all services: their `oidc` settings, or their routes with `login`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Collected {
    Oidc,
    Login,
}

/// A generated secret.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Secret {
    /// It is stored as `SERVICE/NAME`.
    pub name: Name,
    /// Its number of hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub length: Option<u32>,
    /// False if the program keeps the first value, so that it cannot be rotated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotate: Option<bool>,
}

/// A file in each member's container.
#[derive(Debug, Clone, JsonSchema, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// Its path in the container.
    pub path: String,
    /// The file in the manifest's folder that has its template.
    pub template: Option<String>,
    /// Its template.
    pub content: Option<String>,
    /// What a change of its content needs.
    #[serde(default)]
    pub on_change: OnChange,
    /// Its mode in octal digits.
    pub mode: Option<String>,
    /// An expression; the file exists only if it is true.
    pub when: Option<String>,
    /// The text is not a template.
    #[serde(default)]
    pub verbatim: bool,
}

impl File {
    /// Its mode; `None` if it is invalid.
    #[must_use]
    pub fn mode(&self) -> Option<u32> {
        let digits = self.mode.as_deref().unwrap_or("0444");
        u32::from_str_radix(digits.trim_start_matches("0o"), 8).ok().filter(|mode| *mode <= 0o777)
    }
}

/// What a changed file needs: a new container, the manifest's `reload`, or nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnChange {
    #[default]
    Restart,
    Reload,
    None,
}

/// How a program reloads its files. Exactly one field is set.
#[derive(Debug, Clone, JsonSchema, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Reload {
    /// A signal to the container's first process.
    pub signal: Option<String>,
    /// A request to the member.
    pub http: Option<HttpReload>,
    /// A command in the container.
    pub exec: Option<Vec<String>>,
}

/// The request that reloads a program.
#[derive(Debug, Clone, JsonSchema, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HttpReload {
    /// `POST` by default.
    pub method: Option<String>,
    /// The port.
    pub port: u16,
    /// The path.
    pub path: String,
}

impl Manifest {
    /// Whether a service's field is one that every service has, and not a setting of this manifest.
    #[must_use]
    pub fn is_common_field(&self, key: &str) -> bool {
        COMMON_FIELDS.contains(&key) && !self.settings.contains_key(key)
    }

    /// Reads and validates the text of `manifest.yaml`.
    ///
    /// # Errors
    /// The first error.
    pub fn parse(text: &str) -> Result<Self, ManifestError> {
        let first = |found: Vec<Diagnostic>| {
            let mut error =
                found.into_iter().next().unwrap_or_else(|| Places::default().diagnostic("", "", ""));
            error.help = error.help.replace("spec.md", "manifest.md").replace("`muster: 1`", "`manifest: 1`");
            ManifestError::from(error)
        };
        // A later format has fields that this version does not know.
        if let Ok((document, places)) = parse_document::<Value>(text)
            && document["manifest"].as_u64().is_some_and(|format| format != u64::from(MANIFEST_FORMAT))
        {
            let message = format!("format {} is not supported by this version", document["manifest"]);
            return Err(places
                .diagnostic("manifest", message, "write `manifest: 1`, or upgrade Muster")
                .into());
        }
        let (mut manifest, places) = parse_document::<Self>(text).map_err(first)?;
        let mut properties = BTreeMap::new();
        for (name, schema) in &manifest.settings {
            properties.insert(name.clone(), typed_at(schema, &places, &format!("settings.{name}"))?);
        }
        manifest.schema = Schema {
            types: vec![Type::Object],
            properties,
            required: manifest.required.clone(),
            ..Schema::default()
        };
        manifest.places = places;
        match manifest.check() {
            Ok(()) => Ok(manifest),
            Err((path, message, help)) => Err(manifest.places.diagnostic(&path, message, help).into()),
        }
    }

    /// The files that it names, each with the field that names it.
    #[must_use]
    pub fn template_files(&self) -> Vec<(String, &str)> {
        let files =
            self.files.iter().enumerate().map(|(at, file)| (format!("files.{at}.template"), &file.template));
        let others = [("macros".to_owned(), &self.macros), ("setup".to_owned(), &self.setup)];
        files.chain(others).filter_map(|(field, path)| Some((field, path.as_deref()?))).collect()
    }

    /// The default image, unless the template computes it.
    #[must_use]
    pub fn image(&self) -> Option<&str> {
        let image = self.service.lines().find_map(|line| line.strip_prefix("image:"))?;
        Some(image.trim().trim_matches(['"', '\''])).filter(|image| !image.contains('{'))
    }

    /// Why users cannot rely on it, if the program was not run.
    #[must_use]
    pub fn not_run(&self) -> Option<&str> {
        self.tested.as_ref().filter(|tested| !tested.run).map(|tested| tested.note.as_str())
    }

    fn check(&self) -> Check {
        let note = self.tested.as_ref().map(|tested| &tested.note);
        for (field, text) in
            [("summary", Some(&self.summary)), ("homepage", self.homepage.as_ref()), ("tested.note", note)]
        {
            let is_line =
                text.is_none_or(|text| text.len() <= 1_000 && !text.trim_end().contains(char::is_control));
            require(is_line, field, "expected one line of at most 1000 bytes", "shorten it")?;
        }
        for (name, schema) in &self.schema.properties {
            let path = format!("settings.{name}");
            // Manifests for 0.2 could use this name.
            let is_own = name == "standby" || !COMMON_FIELDS.contains(&name.as_str());
            require(is_own, &path, "every service has this field already", "choose another name")?;
            schema.check_itself(&path)?;
        }
        for (index, name) in self.required.iter().enumerate() {
            let message = format!("`{name}` is not a setting");
            require(
                self.settings.contains_key(name),
                &format!("required.{index}"),
                &message,
                "add it to `settings`",
            )?;
        }
        require(self.secrets.len() <= SECRETS_MAX, "secrets", "more than 16 secrets", "remove some")?;
        for (index, secret) in self.secrets.iter().enumerate() {
            let path = format!("secrets.{index}");
            let fits = secret.length.is_none_or(|length| (16..=128).contains(&length));
            require(fits, &path, "the length is out of range", "write 16 to 128")?;
            let is_first = self.secrets[..index].iter().all(|other| other.name != secret.name);
            require(is_first, &path, "the secret is listed twice", "remove one of them")?;
            let is_free = !secret.name.as_str().starts_with("client-");
            require(is_free, &path, "names that start with `client-` are reserved", "choose another name")?;
        }
        let may_collect = self.role == Some(Role::Oidc) || !self.collects.contains(&Collected::Oidc);
        require(may_collect, "collects", "only the role `oidc` can collect clients", "add `role: oidc`")?;
        require(self.files.len() <= FILES_MAX, "files", "more than 64 files", "move some into the image")?;
        for (index, file) in self.files.iter().enumerate() {
            self.check_file(&format!("files.{index}"), file)?;
        }
        for (field, name) in self.template_files() {
            require(is_relative(name), &field, "invalid file name", "write a relative path without `..`")?;
        }
        self.reload.as_ref().map_or(Ok(()), check_reload)
    }

    fn check_file(&self, at: &str, file: &File) -> Check {
        let below = |folder: &str| file.path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'));
        let is_free = !["/proc", "/sys", "/dev"].into_iter().any(below) && file.path != "/muster";
        let is_path = is_free && file.path.strip_prefix('/').is_some_and(is_relative);
        let help = "write an absolute path outside /proc, /sys and /dev, for example /muster/app.conf";
        require(is_path, &format!("{at}.path"), "invalid path", help)?;
        let has_one = file.template.is_some() != file.content.is_some();
        require(has_one, at, "a file needs exactly one source", "write `template: FILE` or `content: TEXT`")?;
        let help = "write octal digits, for example 0400";
        require(file.mode().is_some(), &format!("{at}.mode"), "invalid file mode", help)?;
        let field = format!("{at}.on_change");
        let message = "only a file below /muster can change in a running container";
        let is_mutable = file.on_change == OnChange::Restart || below("/muster");
        require(is_mutable, &field, message, "move it there, or write `on_change: restart`")?;
        let can_reload = file.on_change != OnChange::Reload || self.reload.is_some();
        require(can_reload, &field, "the manifest has no `reload`", "add `reload: { signal: SIGHUP }`")
    }
}

/// A field's path, a message and a hint.
pub(super) type Check = Result<(), (String, String, String)>;

pub(super) fn require(holds: bool, path: &str, message: &str, help: &str) -> Check {
    if holds { Ok(()) } else { Err((path.to_owned(), message.to_owned(), help.to_owned())) }
}

fn is_relative(path: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-/+@".contains(c);
    path.len() < 255
        && path.chars().all(is_plain)
        && path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

fn check_reload(Reload { signal, http, exec }: &Reload) -> Check {
    let given = [signal.is_some(), http.is_some(), exec.is_some()].into_iter().filter(|given| *given).count();
    require(
        given == 1,
        "reload",
        "expected exactly one way to reload",
        "write one of signal, http and exec",
    )?;
    let is_known = signal.as_deref().is_none_or(|signal| SIGNALS.contains(&signal));
    require(is_known, "reload.signal", "unsupported signal", &format!("use one of: {}", SIGNALS.join(", ")))?;
    let is_command = |argv: &Vec<String>| {
        !argv.is_empty() && argv.iter().all(|word| !word.contains('\0') && !word.contains("${secret:"))
    };
    let help = "write a list: the executable, then its arguments; secrets are allowed only in files";
    require(exec.as_ref().is_none_or(is_command), "reload.exec", "invalid command", help)?;
    let is_request = |HttpReload { method, port, path }: &HttpReload| {
        let is_path = path.starts_with('/') && path.chars().all(|c| c.is_ascii_graphic() && c != '{');
        is_path
            && *port > 0
            && method.as_deref().is_none_or(|method| ["GET", "POST", "PUT"].contains(&method))
    };
    let help = "write {method: POST, port: 8080, path: /reload}; the methods are GET, POST and PUT";
    require(http.as_ref().is_none_or(is_request), "reload.http", "invalid request", help)
}
