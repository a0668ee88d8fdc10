//! This process's TLS credentials: its key, its certificate, and the CAs that a joining node checks against its token.

use std::fmt;
use std::sync::Arc;

use muster_model::ca::mark;
use rustls::sign::CertifiedKey;

use crate::certificate::{self, CaFacts, CertificateError, PeerCertificate};
use crate::keys::{KeyError, NodeKey};

/// Why a certificate and key cannot be used as credentials.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// It cannot be read.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The key cannot sign.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// It is for another key.
    #[error("certificate of {0} does not match the private key")]
    OtherKey(String),
}

/// A certificate chain and its key, ready for handshakes.
#[derive(Clone)]
pub struct Credentials {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) certificate: Arc<PeerCertificate>,
    pub(super) ca: String,
}

impl Credentials {
    /// Combines a key with its certificate and the platform's CAs, both as PEM.
    ///
    /// # Errors
    /// One of them is malformed, or the certificate is for another key.
    pub fn new(key: &NodeKey, certificate_pem: &str, ca_pem: &str) -> Result<Self, CredentialsError> {
        let leaf = certificate::der_from_pem(certificate_pem)?;
        let certificate = PeerCertificate::from_der(&leaf)?;
        if certificate.key != key.digest() {
            return Err(CredentialsError::OtherKey(certificate.identity.to_string()));
        }
        // Send any cross-certificate and the CAs too: a joining node looks for the CA that its token pins.
        let mut chain = certificate::ders_from_pem(certificate_pem)?;
        chain.extend(certificate::ders_from_pem(ca_pem)?);
        Ok(Self {
            certified: Arc::new(CertifiedKey::new(chain, key.tls_key()?)),
            ca: ca_fingerprint(&certificate, ca_pem)?,
            certificate: Arc::new(certificate),
        })
    }

    /// The fingerprint of the trusted CAs; empty unless the first of them issued this certificate.
    #[must_use]
    pub fn ca(&self) -> &str {
        &self.ca
    }

    /// The parsed leaf certificate.
    #[must_use]
    pub fn certificate(&self) -> &PeerCertificate {
        &self.certificate
    }
}

fn ca_fingerprint(certificate: &PeerCertificate, ca_pem: &str) -> Result<String, CertificateError> {
    let cas = CaFacts::all(ca_pem)?;
    let signed = cas.first().is_some_and(|first| first.key == certificate.issuer);
    Ok(if signed { mark(ca_pem) } else { String::new() })
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.certificate.identity)
    }
}
