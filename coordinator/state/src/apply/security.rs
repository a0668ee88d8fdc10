//! Commands about secrets, tokens and certificates.

use muster_model::ids::Name;
use muster_model::plan::{next_secret, previous_secret, retained_secret};
use muster_model::spec::declared_secret;
use muster_model::time::Timestamp;

use super::{Refusal, event, reason, refusals, unfit, unknown};
use crate::state::command::{LogMeta, Rejected};
use crate::state::{Certificate, CertificateNote, SecretRow, State, TokenRole, TokenRow};

/// The maximum number of unexpired join tokens. Used ones count too, because their user may retry.
const TOKENS_MAX: usize = 1_000;
/// The maximum number of secrets.
const SECRETS_MAX: usize = 10_000;
/// Longest sealed secret, in bytes of base64.
const SEALED_LEN_MAX: usize = 64 * 1024;
/// The maximum number of names and addresses in one certificate.
const NAMES_MAX: usize = 1_000;

pub fn put_secret(
    state: &mut State,
    name: &str,
    sealed: &str,
    replaces: u64,
    certificate: Option<&CertificateNote>,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let present = state.secrets.get(name).map_or(0, |row| row.version);
    if present != replaces {
        return Err(unfit(&refusals::secret_version_conflict(name, present, replaces)));
    }
    if sealed.len() > SEALED_LEN_MAX || (present == 0 && state.secrets.len() >= SECRETS_MAX) {
        return Err(unfit(&refusals::secret_limit_exceeded(name)));
    }
    if certificate.is_some_and(|note| note.names.len() > NAMES_MAX) {
        return Err(unfit(&refusals::certificate_name_limit(name, NAMES_MAX)));
    }
    let (version, certificate) = (present + 1, certificate.cloned());
    let row = SecretRow { sealed: sealed.to_owned(), version, changed: meta.at, certificate };
    state.secrets.insert(name.to_owned(), row);
    event(state, meta, name, &reason::secret_stored());
    Ok(())
}

pub fn remove_secret(state: &mut State, name: &Name) -> Result<(), Refusal> {
    state.secrets.remove(&declared_secret(name)).map(drop).ok_or_else(|| unknown("secret", name))
}

/// Makes a secret's next value the current one. The previous value is kept until [`forget_previous`].
pub fn promote_secret(state: &mut State, service: &Name, name: &str, meta: LogMeta) -> Result<(), Refusal> {
    let own = name.split_once('/').is_some_and(|(owner, _)| owner == service.as_str());
    let next = state.secrets.get(&next_secret(name)).filter(|_| own).cloned();
    let next = next.ok_or_else(|| unfit(&refusals::secret_without_next_value(name)))?;
    let present = state.secrets.get_mut(name).ok_or_else(|| unknown("secret", name))?;
    let version = present.version + 1;
    let previous = std::mem::replace(present, SecretRow { version, changed: meta.at, ..next });
    state.secrets.insert(previous_secret(name), previous);
    state.secrets.remove(&next_secret(name));
    event(state, meta, name, &reason::secret_changed(version));
    Ok(())
}

/// Deletes a secret's previous value.
pub fn forget_previous(state: &mut State, name: &str) {
    state.secrets.remove(&previous_secret(name));
}

pub fn retain_secret(state: &mut State, name: &str) -> Result<(), Refusal> {
    let present = state.secrets.get(name).ok_or_else(|| unknown("secret", name))?.clone();
    state.secrets.insert(retained_secret(name), present);
    Ok(())
}

pub fn forget_retained(state: &mut State, names: &[String]) -> Result<(), Refusal> {
    names.iter().try_for_each(|name| {
        state.secrets.remove(&retained_secret(name)).map(drop).ok_or_else(|| unknown("secret", name))
    })
}

pub fn create_token(
    state: &mut State,
    hash: &str,
    role: TokenRole,
    expires: Timestamp,
    meta: LogMeta,
) -> Result<(), Refusal> {
    state.tokens.retain(|_, token| token.expires > meta.at);
    if state.tokens.len() >= TOKENS_MAX {
        return Err(unfit(&refusals::join_token_limit(TOKENS_MAX)));
    }
    if state.tokens.contains_key(hash) {
        return Err(
            Rejected::Exists { what: "token".to_owned(), name: hash.chars().take(8).collect() }.into()
        );
    }
    state.tokens.insert(hash.to_owned(), TokenRow { role, expires, used_by: None });
    Ok(())
}

pub fn use_token(
    state: &mut State,
    hash: &str,
    role: TokenRole,
    user: &str,
    meta: LogMeta,
) -> Result<(), Refusal> {
    let refused = |why: &str| Refusal::from(Rejected::Token { why: why.to_owned() });
    let token = state.tokens.get_mut(hash).ok_or_else(|| refused("is not known"))?;
    if token.role != role {
        return Err(refused(match token.role {
            TokenRole::Host => "is for a host",
            TokenRole::Coordinator => "is for a coordinator",
        }));
    }
    if token.expires <= meta.at {
        return Err(refused("has expired"));
    }
    match &token.used_by {
        Some(first) if first != user => Err(refused("was used already")),
        Some(_) => Ok(()),
        None => {
            token.used_by = Some(user.to_owned());
            Ok(())
        }
    }
}

pub fn record_certificate(
    state: &mut State,
    serial: &str,
    subject: &str,
    key_digest: &str,
    expires: Timestamp,
    meta: LogMeta,
) -> Result<(), Refusal> {
    // Keep expired certificates while they are renewable, and revoked ones permanently.
    state
        .certificates
        .retain(|_, c| c.revoked.is_some() || c.expires.0.saturating_add(RENEWABLE_MS) > meta.at.0);
    if state.certificates.contains_key(serial) {
        return Err(Rejected::Exists { what: "certificate".to_owned(), name: serial.to_owned() }.into());
    }
    let row = Certificate {
        subject: subject.to_owned(),
        key_digest: key_digest.to_owned(),
        expires,
        revoked: None,
    };
    state.certificates.insert(serial.to_owned(), row);
    Ok(())
}

/// How long after its expiry a certificate can be renewed: one year.
const RENEWABLE_MS: u64 = 365 * 86_400_000;

pub fn revoke(state: &mut State, serial: &str, why: &str, meta: LogMeta) -> Result<(), Refusal> {
    let row = state.certificates.get_mut(serial).ok_or_else(|| unknown("certificate", serial))?;
    row.revoked = Some(why.to_owned());
    let subject = row.subject.clone();
    event(state, meta, &subject, &reason::certificate_revocation_recorded(serial, why));
    Ok(())
}

/// Also forgets the grants of keys that have no certificate any more.
pub fn grant(state: &mut State, key_digest: &str, grant: &muster_model::view::Grant) {
    state.grants.retain(|key, _| state.certificates.values().any(|row| row.key_digest == *key));
    state.grants.insert(key_digest.to_owned(), grant.clone());
}
