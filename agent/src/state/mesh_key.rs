//! WireGuard keys: generating one and deriving its public key.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_runtime::secret::Secret;

/// A private key in the format of `wg genkey`, clamped as RFC 7748 describes.
pub fn generate() -> io::Result<Secret<String>> {
    let random: Secret<[u8; 32]> = Secret::random().map_err(io::Error::other)?;
    let mut key = *random.expose();
    key[0] &= 0b1111_1000;
    key[31] = key[31] & 0b0111_1111 | 0b0100_0000;
    Ok(Secret::new(STANDARD.encode(key) + "\n"))
}

/// The public key, which is the same whether or not the private key is clamped; `None` if the text is not a key.
pub fn public(private: &[u8]) -> Option<String> {
    let key: [u8; 32] = STANDARD.decode(private.trim_ascii()).ok()?.try_into().ok()?;
    let secret = x25519_dalek::StaticSecret::from(key);
    Some(STANDARD.encode(x25519_dalek::PublicKey::from(&secret).as_bytes()))
}
