//! The secrets that a member's templates can name.
//!
//! The agent replaces every `${secret:STORED_NAME}` in a file, whoever owns that secret. So templates handle a secret as its
//! name between two marks that no setting can contain. Only these become placeholders; output that spells one is refused.

use std::collections::BTreeSet;

use muster_model::ids::Name;
use muster_model::reason::Reason;
use muster_model::spec::{ServiceSpec, declared_secret};
use muster_state::model::program::{self, Program};
use muster_state::state::secret_is_of;
use serde_json::Value;

use crate::app::references::placeholder;
use crate::kind::rotate::Rotation;
use crate::kind::{Problem, SecretRotation, tls};

/// Unicode noncharacters, which are reserved for a program's internal use.
const OPEN: char = '\u{fdd0}';
const CLOSE: char = '\u{fdd1}';
const PLACEHOLDER: &str = "${secret:";
/// What an application's `env` and `files` would expand.
const REFERENCES: [&str; 3] = [PLACEHOLDER, "${uses:", "${oidc:"];

pub fn is_mark(c: char) -> bool {
    (OPEN..='\u{fdef}').contains(&c)
}

/// The stored name of one of a service's own secrets.
pub fn own_name(service: &Name, secret: &Name) -> String {
    format!("{service}/{secret}")
}

/// The names in the placeholders of a text.
pub fn named_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(PLACEHOLDER).skip(1).map(|rest| rest.split('}').next().unwrap_or(rest))
}

/// Refuses settings that contain a reference or a mark, in a key or a value.
pub fn refuse_references(value: &Value, path: &str) -> Option<Problem> {
    let below = |key: &str| if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") };
    let in_text = |text: &str, path: &str| {
        if text.contains(is_mark) {
            return Some(Problem::new(path, "the text contains a Unicode noncharacter", "remove it"));
        }
        let found = REFERENCES.into_iter().find(|reference| text.contains(reference))?;
        let help = "a setting that takes a secret takes the name of an entry in the top-level `secrets`; see `muster catalog show`";
        Some(Problem::new(path, format!("`{found}...}}` is allowed only in `env`"), help))
    };
    match value {
        Value::String(text) => in_text(text, path),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| refuse_references(item, &below(&index.to_string()))),
        Value::Object(map) => map
            .iter()
            .find_map(|(key, item)| in_text(key, path).or_else(|| refuse_references(item, &below(key)))),
        _ => None,
    }
}

/// The stored names of the secrets that one service's files may contain.
pub struct Access {
    service: Name,
    own: BTreeSet<String>,
    declared: BTreeSet<String>,
    /// Those that were given to the templates as values.
    given: BTreeSet<String>,
}

impl Access {
    pub fn new(service: &Name, program: &Program) -> Self {
        Self {
            service: service.clone(),
            own: program.secrets.iter().map(|secret| own_name(service, &secret.name)).collect(),
            declared: program.declared.iter().map(declared_secret).collect(),
            given: BTreeSet::new(),
        }
    }

    /// A secret as a template's value.
    pub fn give(&mut self, stored_name: &str) -> String {
        self.given.insert(stored_name.to_owned());
        marked(stored_name)
    }

    /// A part of the connection to `service` as a template's value. It can contain only that service's passwords.
    pub fn give_part(&mut self, service: &Name, part: &str) -> String {
        let mut text = part.replace(tls::CA, tls::CA_FILE);
        for name in named_in(part).filter(|name| secret_is_of(name, service)) {
            text = text.replace(&placeholder(name), &self.give(name));
        }
        text
    }

    /// The template function `secret`.
    pub fn own(&self, name: &str) -> Result<String, String> {
        let stored = self.own.get(&format!("{}/{name}", self.service));
        stored
            .map(|stored| marked(stored))
            .ok_or_else(|| format!("`{name}` is not in the manifest's `secrets`"))
    }

    /// The template function `declared_secret`.
    pub fn declared(&self, name: &str) -> Result<String, String> {
        let stored = Name::new(name).ok().and_then(|name| self.declared.get(&declared_secret(&name)));
        stored
            .map(|stored| marked(stored))
            .ok_or_else(|| format!("no setting with `format: secret` names `{name}`"))
    }

    /// A template's output with a placeholder for each secret.
    pub fn with_placeholders(&self, output: &str) -> Result<String, &'static str> {
        if output.contains(PLACEHOLDER) {
            return Err("it contains the text `${secret:`; use the functions `secret` and `declared_secret`");
        }
        let is_allowed =
            |name: &str| [&self.own, &self.declared, &self.given].iter().any(|all| all.contains(name));
        let mut pieces = output.split(OPEN);
        let mut text = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once(CLOSE).filter(|(name, _)| is_allowed(name)).ok_or(ALTERED)?;
            text.extend([&placeholder(name), rest]);
        }
        // A filter such as `urlencode` would have turned the marks into text.
        if text.contains(is_mark) || text.contains("%EF%B7%90") { Err(ALTERED) } else { Ok(text) }
    }
}

const ALTERED: &str = "a filter has altered a secret, whose value is known only on the member's host";

fn marked(stored_name: &str) -> String {
    format!("{OPEN}{stored_name}{CLOSE}")
}

muster_model::reasons! {
    "catalog-secret-fixed" fn secret_fixed(program: &Name) =>
        "the manifest `{program}` does not allow it, because the program keeps the first value";
}

impl SecretRotation for super::Catalog {
    fn rotation(&self, spec: &ServiceSpec, what: &str) -> Result<Rotation, Reason> {
        if let Some(client) = what.strip_prefix("client-") {
            return Ok(Rotation::smooth(&format!(
                "`{client}` gets a rolling update; its logins fail until then"
            )));
        }
        let mut secrets = program::of(spec).into_iter().flat_map(|program| &program.secrets);
        match secrets.any(|secret| secret.name.as_str() == what && secret.rotate == Some(true)) {
            true => Ok(Rotation::smooth("the service gets a rolling update")),
            false => Err(secret_fixed(&program::kind_name(spec))),
        }
    }
}
