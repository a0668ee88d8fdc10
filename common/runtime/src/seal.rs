//! Encryption of secrets at rest, with XChaCha20-Poly1305 and a private key file. Associated data binds each value to its
//! name.

use std::path::Path;

use chacha20poly1305::aead::{Aead, KeyInit, Payload};
use chacha20poly1305::{XChaCha20Poly1305, XNonce};

use crate::secret::Secret;
use crate::state_dir::{self, PRIVATE, StateError};

/// The version byte that starts every sealed value, so that the scheme can change.
const VERSION: u8 = 1;
const NONCE: usize = 24;

/// Why something cannot be sealed or opened.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// The key file.
    #[error(transparent)]
    State(#[from] StateError),
    /// The random number generator fails.
    #[error("cannot generate random bytes: {0}")]
    Random(std::io::Error),
    /// The value is truncated, modified, of another version, or was sealed with another key or context.
    #[error(
        "cannot decrypt sealed data: it was modified, or sealed with a different key or for a different \
         name"
    )]
    Refused,
}

/// The key that seals. Has no `Debug`: it is a secret.
#[derive(Clone)]
pub struct SealKey(Secret<[u8; 32]>);

impl SealKey {
    /// A new random key.
    ///
    /// # Errors
    /// The random number generator fails.
    pub fn generate() -> Result<Self, SealError> {
        Ok(Self(Secret::random().map_err(SealError::Random)?))
    }

    /// Wraps an existing key, such as the one that a joining coordinator receives.
    #[must_use]
    pub const fn from_secret(key: Secret<[u8; 32]>) -> Self {
        Self(key)
    }

    /// The key itself, to hand to another coordinator.
    #[must_use]
    pub const fn secret(&self) -> &Secret<[u8; 32]> {
        &self.0
    }

    /// Reads a key file.
    ///
    /// # Errors
    /// It is missing, accessible to others, or not 32 bytes in hex.
    pub fn load(path: &Path) -> Result<Self, SealError> {
        let content = state_dir::read_private(path)?;
        let mut key = [0_u8; 32];
        hex::decode_to_slice(content.expose().trim_ascii(), &mut key)
            .map_err(|_| StateError::invalid(path, "is not 64 hex digits"))?;
        Ok(Self(Secret::new(key)))
    }

    /// Writes the key file with mode 0600. It never overwrites a key, because the data sealed with that would be lost.
    ///
    /// # Errors
    /// There is one already, or it cannot be written.
    pub fn store_new(&self, path: &Path) -> Result<(), SealError> {
        if path.exists() {
            return Err(StateError::invalid(path, "already exists").into());
        }
        let text = Secret::new(hex::encode(self.0.expose()));
        Ok(state_dir::write_atomic(path, text.expose().as_bytes(), PRIVATE)?)
    }

    /// Encrypts `plain` with `context` as associated data. Decryption requires the same context.
    ///
    /// # Errors
    /// The random number generator fails.
    pub fn seal(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, SealError> {
        let mut nonce = [0_u8; NONCE];
        getrandom::fill(&mut nonce).map_err(|e| SealError::Random(std::io::Error::other(e)))?;
        let payload = Payload { msg: plain, aad: context };
        let sealed = self.cipher().encrypt(&XNonce::from(nonce), payload).map_err(|_| SealError::Refused)?;
        Ok([&[VERSION][..], &nonce, &sealed].concat())
    }

    /// Decrypts the output of [`Self::seal`].
    ///
    /// # Errors
    /// Decryption fails. The error does not reveal why.
    pub fn open(&self, sealed: &[u8], context: &[u8]) -> Result<Secret<Vec<u8>>, SealError> {
        let (nonce, body) = sealed
            .strip_prefix(&[VERSION])
            .and_then(|rest| rest.split_first_chunk::<NONCE>())
            .ok_or(SealError::Refused)?;
        let payload = Payload { msg: body, aad: context };
        let plain = self.cipher().decrypt(&XNonce::from(*nonce), payload);
        plain.map(Secret::new).map_err(|_| SealError::Refused)
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(self.0.expose().into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn opens_only_unchanged_with_the_same_key_and_context() {
        let key = SealKey::generate().unwrap();
        let sealed = key.seal(b"hunter2", b"h1/pg").unwrap();
        assert_eq!(key.open(&sealed, b"h1/pg").unwrap().expose(), b"hunter2");
        assert_ne!(key.seal(b"hunter2", b"h1/pg").unwrap(), sealed);
        assert!(!sealed.windows(7).any(|window| window == b"hunter2"));
        assert!(key.open(&sealed, b"h2/pg").is_err());
        assert!(SealKey::generate().unwrap().open(&sealed, b"h1/pg").is_err());
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert!(key.open(&changed, b"h1/pg").is_err(), "byte {at}");
            assert!(key.open(&sealed[..at], b"h1/pg").is_err(), "cut at {at}");
        }
    }

    #[test]
    fn the_key_file_is_private_and_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seal.key");
        let key = SealKey::generate().unwrap();
        key.store_new(&path).unwrap();
        assert!(SealKey::generate().unwrap().store_new(&path).is_err());
        let sealed = key.seal(b"x", b"").unwrap();
        assert_eq!(SealKey::load(&path).unwrap().open(&sealed, b"").unwrap().expose(), b"x");
        state_dir::write_atomic(&path, b"x", 0o644).unwrap();
        assert!(matches!(SealKey::load(&path), Err(SealError::State(StateError::Exposed { .. }))));
    }
}
