//! The fingerprint by which agents and coordinators report which CAs they trust.

use sha2::{Digest, Sha256};

/// The fingerprint of an ordered list of CA certificates (PEM): a prefix of its SHA-256, in hex. A client with the same
/// fingerprint as the coordinators is up to date with CA rotations.
#[must_use]
pub fn mark(pem: &str) -> String {
    let mut sum = Sha256::new();
    for line in pem.lines().map(str::trim).filter(|line| !line.is_empty()) {
        sum.update(line);
        sum.update("\n");
    }
    hex::encode(&sum.finalize()[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_ignores_whitespace_but_not_order() {
        assert_eq!(mark("a\nb\n"), mark(" a\r\n\nb"));
        assert_ne!(mark("a\nb\n"), mark("b\na\n"));
        assert_ne!(mark("ab"), mark("a\nb"));
        assert_eq!(mark("a").len(), 16);
    }
}
