//! Generates the values of secrets.

use anyhow::Result;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_core::state::State;
use muster_core::state::command::CommandKind;
use muster_model::spec::{SecretFormat, SecretSpec, declared_name};
use muster_runtime::secret::Secret;
use zeroize::Zeroizing;

use crate::pki::authority::Authority;

/// The command that stores the first value of a secret: as the spec declares it, or else a password.
pub fn first_value(authority: &Authority, state: &State, name: &str) -> Result<CommandKind> {
    let declared = declared_name(name).and_then(|name| state.spec()?.secrets.get(&name));
    match declared.map(generate).transpose()?.flatten() {
        Some(value) => authority.seal(name, value.expose()),
        None => authority.make_password(name),
    }
}

/// A new random value; `None` for an external secret.
pub fn generate(spec: &SecretSpec) -> Result<Option<Secret<Vec<u8>>>> {
    let Some(length) = spec.generate else { return Ok(None) };
    let mut bytes = Zeroizing::new(vec![0_u8; length as usize]);
    getrandom::fill(&mut bytes).map_err(std::io::Error::other)?;
    let text = match spec.format.unwrap_or_default() {
        SecretFormat::Hex => hex::encode(&bytes),
        SecretFormat::Base64 => STANDARD.encode(&bytes),
    };
    Ok(Some(Secret::new(text.into_bytes())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_declared_length_and_format() {
        let value = |format| {
            let spec = SecretSpec { generate: Some(20), format, external: false };
            generate(&spec).unwrap().unwrap().expose().clone()
        };
        assert_eq!(hex::decode(value(None)).unwrap().len(), 20);
        assert_eq!(STANDARD.decode(value(Some(SecretFormat::Base64))).unwrap().len(), 20);
        assert_ne!(value(None), value(None));
        assert!(generate(&SecretSpec { external: true, ..SecretSpec::default() }).unwrap().is_none());
    }
}
