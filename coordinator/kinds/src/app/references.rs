//! References in an application's `env` and `files`: `${secret:NAME}`, `${uses:SERVICE.PART}` and `${oidc:PART}`.
//!
//! The agent replaces every `${secret:STORED_NAME}` in rendered text with that secret, whoever owns it. So rendered text
//! may contain only the placeholders that are produced here, and never one that the spec's own text spells.

use std::collections::{BTreeMap, BTreeSet};

use muster_model::ids::Name;
use muster_model::spec::{PlatformSpec, ServiceSpec, declared_secret};
use muster_state::state::secret_is_of;

use super::oidc::{self, Oidc};
use super::settings::Use;
use crate::kind;
use crate::kind::connection::Connection;
use crate::kind::overlap::InterimLogin;
use crate::kind::tls;

const SECRET: &str = "${secret:";
const USES: &str = "${uses:";
/// Begins a reference only in an application that has `oidc`.
pub const OIDC: &str = "${oidc:";
/// Longest part of a wrong reference that an error message repeats, in characters.
const SHOWN_MAX: usize = 80;

/// Whether a text contains a reference, valid or not.
pub fn has_reference(text: &str) -> bool {
    text.contains(SECRET) || text.contains(OIDC) || text.split(USES).skip(1).any(begins_with_name)
}

/// Whether a command appears to contain a reference, and not only shell syntax such as `${secret:-none}`.
pub fn command_has_reference(word: &str) -> bool {
    [SECRET, USES, OIDC].iter().any(|opening| word.split(opening).skip(1).any(begins_with_name))
}

/// Tells the rest of a reference from a shell's `${uses:-default}` or `${uses:0:3}`.
fn begins_with_name(rest: &str) -> bool {
    rest.starts_with(|c: char| c.is_ascii_alphabetic())
        || rest.split_once('.').is_some_and(|(name, _)| Name::new(name).is_ok())
}

/// The services that a text names after `${uses:`. Only those that are listed in `uses` make a reference.
pub fn referenced_services(text: &str) -> impl Iterator<Item = Name> {
    text.split(USES).skip(1).filter_map(service_of)
}

fn service_of(rest: &str) -> Option<Name> {
    Name::new(rest.split(['.', '}']).next()?).ok().filter(|_| begins_with_name(rest))
}

/// The placeholder that the agent replaces with a secret.
pub fn placeholder(stored_name: &str) -> String {
    format!("{SECRET}{stored_name}}}")
}

/// An invalid reference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    pub message: String,
    pub help: String,
}

/// A text whose references are resolved.
#[derive(Debug, Default)]
pub struct Resolved {
    /// With a placeholder for each secret.
    pub text: String,
    /// The stored names of those secrets.
    pub secrets: BTreeSet<String>,
    /// A reference produced the path of the CA certificate.
    pub needs_ca: bool,
    /// Invalid references; each is left out of `text`.
    pub mistakes: Vec<Mistake>,
    /// The text since the last placeholder.
    literal: String,
}

impl Resolved {
    fn refuse(&mut self, message: impl Into<String>, help: impl Into<String>) {
        self.mistakes.push(Mistake { message: message.into(), help: help.into() });
    }

    fn push_secret(&mut self, stored_name: String) {
        self.end_literal();
        self.text.push_str(&placeholder(&stored_name));
        self.secrets.insert(stored_name);
    }

    /// Literal pieces are checked after they are joined: `${${uses:db.user}:db/superuser}` spells a placeholder if the user
    /// is called `secret`.
    fn end_literal(&mut self) {
        let literal = std::mem::take(&mut self.literal);
        if literal.contains(SECRET) {
            self.refuse(
                "a reference cannot be built from other references",
                "write `${secret:NAME}` directly",
            );
        } else {
            self.text.push_str(&literal);
        }
    }

    /// A part of a connection may contain the passwords of its own service only.
    fn push_part(&mut self, service: &Name, value: &str) {
        self.needs_ca |= value.contains(tls::CA);
        let value = value.replace(tls::CA, tls::CA_FILE);
        let mut pieces = value.split(SECRET);
        self.literal.push_str(pieces.next().unwrap_or_default());
        for piece in pieces {
            match piece.split_once('}').filter(|(name, _)| secret_is_of(name, service)) {
                Some((name, rest)) => {
                    self.push_secret(name.to_owned());
                    self.literal.push_str(rest);
                }
                None => {
                    self.refuse(
                        format!("`{service}` has an invalid connection string"),
                        "check its settings",
                    );
                }
            }
        }
    }
}

/// What the references of one application can reach.
pub struct Scope {
    connections: BTreeMap<Name, Connection>,
    oidc: Option<oidc::Parts>,
}

impl Scope {
    /// For an application with these `uses`, and this client.
    pub fn new(uses: &[Use], client: Option<&Oidc>, platform: &PlatformSpec) -> Self {
        let connection = |using: &Use| {
            let spec = platform.services.get(&using.service);
            let mut found = spec.and_then(|spec| connection(using, spec)).unwrap_or_default();
            // A used service keeps its name, even if that is this one's name for reads.
            let taken = |host: &str| {
                uses.iter().any(|other| other.service != using.service && other.service.as_str() == host)
            };
            if found.part("read-host").is_some_and(taken) {
                found.parts.retain(|(part, _)| !part.starts_with("read-"));
            }
            (using.service.clone(), found)
        };
        let oidc = client.and_then(|client| client.parts(platform));
        Self { connections: uses.iter().map(connection).collect(), oidc }
    }

    /// The same with these logins in place of the users' own.
    pub fn with_interim(mut self, logins: &[InterimLogin]) -> Self {
        for login in logins {
            for (part, value) in
                self.connections.get_mut(&login.service).into_iter().flat_map(|it| &mut it.parts)
            {
                *value = login.part(part, value);
            }
        }
        self
    }

    /// Resolves the references of a text. Whether its secrets are declared is not checked, because a rollback can restore a
    /// reference to a secret that the spec no longer declares.
    pub fn resolve(&self, text: &str) -> Resolved {
        let mut resolved = Resolved::default();
        let mut rest = text;
        while let Some(start) = rest.find("${") {
            resolved.literal.push_str(&rest[..start]);
            rest = &rest[start..];
            let service = rest.strip_prefix(USES).and_then(service_of);
            let uses = service.is_some_and(|name| self.connections.contains_key(&name)).then_some(USES);
            let oidc = self.oidc.as_ref().filter(|_| rest.starts_with(OIDC));
            let Some(opening) =
                rest.starts_with(SECRET).then_some(SECRET).or(uses).or_else(|| oidc.map(|_| OIDC))
            else {
                resolved.literal.push_str("${");
                rest = &rest[2..];
                continue;
            };
            let Some((inner, after)) = rest[opening.len()..].split_once('}') else {
                resolved.refuse(format!("`{opening}` is not closed"), "add `}`");
                rest = "";
                break;
            };
            if opening == SECRET {
                resolve_secret(inner, &mut resolved);
            } else if let Some(oidc) = oidc {
                resolve_client(oidc, inner, &mut resolved);
            } else {
                self.resolve_part(inner, &mut resolved);
            }
            rest = after;
        }
        resolved.literal.push_str(rest);
        resolved.end_literal();
        resolved
    }

    /// The `${uses:...}` references in a text that have no value, in backquotes.
    pub fn without_value(&self, text: &str) -> Vec<String> {
        let empty = |rest: &str| {
            let (inner, _) = rest.split_once('}')?;
            let (connection, (_, part)) =
                self.connections.get(&service_of(inner)?).zip(inner.split_once('.'))?;
            connection.part(part).is_none().then(|| format!("`{USES}{}}}`", shown(inner)))
        };
        text.split(USES).skip(1).filter_map(empty).collect()
    }

    fn resolve_part(&self, inner: &str, resolved: &mut Resolved) {
        let named = inner.split_once('.').and_then(|(service, part)| {
            Some((self.connections.get_key_value(&Name::new(service).ok()?)?, part))
        });
        let Some(((service, connection), part)) = named else {
            let help = "write `${uses:SERVICE.PART}`, for example `${uses:db.url}`";
            return resolved.refuse(format!("invalid reference `{USES}{}}}`", shown(inner)), help);
        };
        match connection.part(part) {
            Some(value) => resolved.push_part(service, value),
            // The entry of `uses` is wrong, and is reported there.
            None if connection.parts.is_empty() => {}
            None => {
                let parts: Vec<&str> = connection.parts.iter().map(|(part, _)| *part).collect();
                let message = format!("the connection to `{service}` has no part `{}`", shown(part));
                resolved.refuse(message, format!("use one of: {}", parts.join(", ")));
            }
        }
    }
}

fn resolve_client(client: &oidc::Parts, part: &str, resolved: &mut Resolved) {
    match client.values.iter().find(|(name, _)| name == part) {
        Some((_, value)) => resolved.push_part(&client.provider, value),
        None => {
            let parts: Vec<&str> = client.values.iter().map(|(name, _)| name.as_str()).collect();
            resolved.refuse(
                format!("`oidc` has no part `{}`", shown(part)),
                format!("use one of: {}", parts.join(", ")),
            );
        }
    }
}

fn resolve_secret(inner: &str, resolved: &mut Resolved) {
    match Name::new(inner) {
        Ok(name) => resolved.push_secret(declared_secret(&name)),
        Err(_) => resolved.refuse(
            format!("`{}` is not the name of a declared secret", shown(inner)),
            "name an entry of the top-level `secrets`; for a used service's password, write `${uses:SERVICE.password}`",
        ),
    }
}

/// Connections do not depend on placement, so no members are passed. A service without users has only a host name.
fn connection(using: &Use, spec: &ServiceSpec) -> Option<Connection> {
    match kind(spec.kind.as_str())?.provider() {
        Some(provider) => {
            provider.connection(&using.service, spec, &[], &BTreeMap::new(), using.user.as_deref())
        }
        None => Some(Connection::default().with("host", &using.service)),
    }
}

/// The error for a secret that the spec does not declare; `None` if it does.
pub fn undeclared(name: &Name, platform: &PlatformSpec) -> Option<Mistake> {
    if platform.secrets.contains_key(name) {
        return None;
    }
    let help = match muster_spec::nearest(name.as_str(), platform.secrets.keys().map(Name::as_str)) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!(
            "add `{name}: {{ generate: 32 }}` or `{name}: {{ external: true }}` to the top-level `secrets`"
        ),
    };
    Some(Mistake { message: format!("secret `{name}` is not declared"), help })
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_MAX).flat_map(char::escape_debug).collect()
}
