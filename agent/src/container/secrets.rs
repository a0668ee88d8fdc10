//! Secret values, and their substitution into files, variables and requests. Pure.

use std::collections::BTreeMap;

use muster_runtime::secret::Secret;

const OPENING: &str = "${secret:";

/// Secrets by full name.
pub type SecretMap = BTreeMap<String, Secret<Vec<u8>>>;

/// The text with every `${secret:NAME}` replaced.
///
/// # Errors
/// The name of the first missing secret.
pub fn fill_in(text: &str, secrets: &SecretMap) -> Result<Secret<Vec<u8>>, String> {
    let mut parts = text.split(OPENING);
    let mut filled = Secret::new(parts.next().unwrap_or_default().as_bytes().to_vec());
    for part in parts {
        let Some((name, rest)) = part.split_once('}') else {
            // Without a closing brace, this is literal text.
            filled = Secret::new([filled.expose(), OPENING.as_bytes(), part.as_bytes()].concat());
            continue;
        };
        let secret = secrets.get(name).ok_or_else(|| name.to_owned())?;
        filled = Secret::new([filled.expose(), secret.expose().as_slice(), rest.as_bytes()].concat());
    }
    Ok(filled)
}
