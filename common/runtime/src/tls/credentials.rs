//! What we show to others: our certificate, our key, and the CA that a joiner checks against its token.

use std::fmt;
use std::sync::Arc;

use muster_model::ca::mark;
use rustls::sign::CertifiedKey;

use crate::certificate::{self, CaFacts, CertificateError, PeerCertificate};
use crate::keys::{KeyError, NodeKey};

/// Why a certificate cannot be used as ours.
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

/// A certificate of ours with its key, ready for handshakes.
#[derive(Clone)]
pub struct Credentials {
    pub(super) certified: Arc<CertifiedKey>,
    pub(super) certificate: Arc<PeerCertificate>,
    pub(super) ca: String,
}

impl Credentials {
    /// Puts a certificate, its key and the platform's CAs together (all PEM).
    ///
    /// # Errors
    /// One of them is malformed, or the certificate is for another key.
    pub fn new(key: &NodeKey, certificate_pem: &str, ca_pem: &str) -> Result<Self, CredentialsError> {
        let leaf = certificate::der_from_pem(certificate_pem)?;
        let certificate = PeerCertificate::from_der(&leaf)?;
        if certificate.key != key.digest() {
            return Err(CredentialsError::OtherKey(certificate.identity.to_string()));
        }
        // A CA that another one vouches for comes with that word; a joiner looks for the one that its token pins.
        let mut chain = certificate::ders_from_pem(certificate_pem)?;
        chain.extend(certificate::ders_from_pem(ca_pem)?);
        Ok(Self {
            certified: Arc::new(CertifiedKey::new(chain, key.tls_key()?)),
            ca: follows(&certificate, ca_pem)?,
            certificate: Arc::new(certificate),
        })
    }

    /// Mark of the platform's CAs as we have them; empty = another one than the first of them signed our certificate.
    #[must_use]
    pub fn ca(&self) -> &str {
        &self.ca
    }

    /// What our certificate says.
    #[must_use]
    pub fn certificate(&self) -> &PeerCertificate {
        &self.certificate
    }
}

fn follows(certificate: &PeerCertificate, ca_pem: &str) -> Result<String, CertificateError> {
    let cas = CaFacts::all(ca_pem)?;
    let signed = cas.first().is_some_and(|first| first.key == certificate.issuer);
    Ok(if signed { mark(ca_pem) } else { String::new() })
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credentials({})", self.certificate.identity)
    }
}
