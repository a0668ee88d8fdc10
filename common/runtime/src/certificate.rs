//! Parses certificates. Verification is in `tls`.

use std::time::Duration;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, GeneralName, ParsedExtension, X509Certificate};

use crate::identity::{Identity, IdentityError};
use crate::keys::{CaDigest, KeyDigest, Sha256Hex};

/// How far certificates are backdated, to tolerate clock skew.
pub const BACKDATED: Duration = Duration::from_secs(3600);
/// Largest certificate in bytes; ours have about 600.
const DER_MAX: usize = 8 * 1024;

/// Why a certificate cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    /// Not a certificate.
    #[error("not an X.509 certificate: {0}")]
    Malformed(String),
    /// It has no valid identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// It has no extended key usage, so it could be used for anything.
    #[error("certificate has no extended key usage")]
    NoUsage,
}

/// The facts in a leaf certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    pub identity: Identity,
    /// Serial number, lower-case hex.
    pub serial: String,
    /// Digest of the public key.
    pub key: KeyDigest,
    /// First second of validity, unix seconds.
    pub not_before: u64,
    /// Last second of validity, unix seconds.
    pub not_after: u64,
    /// Its extended key usage.
    pub usage: Usage,
    /// The authority key identifier in hex, or empty. It helps to find the issuing CA, and proves nothing.
    pub issuer: String,
}

/// The parsed fields of a CA certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaFacts {
    /// SHA-256 of its certificate: what join tokens pin.
    pub digest: CaDigest,
    /// The subject key identifier in hex, which matches [`PeerCertificate::issuer`].
    pub key: String,
    /// First second of validity, unix seconds.
    pub not_before: u64,
    /// Last second of validity, unix seconds.
    pub not_after: u64,
    /// The certificate as PEM.
    pub pem: String,
}

impl CaFacts {
    /// Reads every certificate of a PEM text.
    ///
    /// # Errors
    /// There is none, or one is malformed.
    pub fn all(pem: &str) -> Result<Vec<Self>, CertificateError> {
        const END: &str = "-----END CERTIFICATE-----";
        let texts = pem.split_inclusive(END).filter(|text| text.ends_with(END));
        let all: Vec<Self> = texts.map(Self::one).collect::<Result<_, _>>()?;
        if all.is_empty() {
            return Err(CertificateError::Malformed("no certificate found in the PEM data".to_owned()));
        }
        Ok(all)
    }

    fn one(pem: &str) -> Result<Self, CertificateError> {
        let der = der_from_pem(pem)?;
        let (_, cert) =
            X509Certificate::from_der(&der).map_err(|e| CertificateError::Malformed(e.to_string()))?;
        let key = cert.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(key) => Some(hex::encode(key.0)),
            _ => None,
        });
        Ok(Self {
            digest: Sha256Hex::of(&der),
            key: key.unwrap_or_default(),
            not_before: seconds(cert.validity().not_before.timestamp()),
            not_after: seconds(cert.validity().not_after.timestamp()),
            pem: format!("{}\n", pem.trim()),
        })
    }
}

/// Which side of a connection a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    pub server: bool,
    pub client: bool,
}

impl PeerCertificate {
    /// Reads a leaf certificate.
    ///
    /// # Errors
    /// It is malformed, or does not carry exactly one identity.
    pub fn from_der(der: &[u8]) -> Result<Self, CertificateError> {
        let malformed = |reason: String| CertificateError::Malformed(reason);
        if der.len() > DER_MAX {
            return Err(malformed(format!("longer than {DER_MAX} bytes")));
        }
        let (rest, cert) = X509Certificate::from_der(der).map_err(|e| malformed(e.to_string()))?;
        if !rest.is_empty() {
            return Err(malformed("trailing bytes".to_owned()));
        }
        let usage = cert.extended_key_usage().map_err(|e| malformed(e.to_string()))?;
        let usage = usage.ok_or(CertificateError::NoUsage)?.value;
        Ok(Self {
            identity: identity(&cert)?,
            serial: hex::encode(cert.raw_serial()),
            key: Sha256Hex::of(cert.public_key().raw),
            not_before: seconds(cert.validity().not_before.timestamp()),
            not_after: seconds(cert.validity().not_after.timestamp()),
            usage: Usage { server: usage.server_auth, client: usage.client_auth },
            issuer: issuer(&cert),
        })
    }

    /// Reads the first certificate of a PEM text.
    ///
    /// # Errors
    /// As [`Self::from_der`].
    pub fn from_pem(pem: &str) -> Result<Self, CertificateError> {
        Self::from_der(&der_from_pem(pem)?)
    }

    /// Whether it has expired at `now_ms`, in Unix milliseconds.
    #[must_use]
    pub const fn expired(&self, now_ms: u64) -> bool {
        now_ms / 1000 > self.not_after
    }

    /// When renewal is due, in Unix milliseconds: after a third of its lifetime, not counting the backdating.
    #[must_use]
    pub fn renew_at_ms(&self) -> u64 {
        let issued = self.not_before + BACKDATED.as_secs();
        (issued * 1000).saturating_add(self.not_after.saturating_sub(issued) * 1000 / 3)
    }
}

/// Decodes all certificates of a PEM text.
pub(crate) fn ders_from_pem(pem: &str) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    all.map_err(|e| CertificateError::Malformed(e.to_string()))
}

/// Decodes the first certificate of a PEM text.
pub(crate) fn der_from_pem(pem: &str) -> Result<CertificateDer<'static>, CertificateError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| CertificateError::Malformed(e.to_string()))
}

fn identity(cert: &X509Certificate<'_>) -> Result<Identity, CertificateError> {
    let malformed = |e: x509_parser::error::X509Error| CertificateError::Malformed(e.to_string());
    let san = cert.subject_alternative_name().map_err(malformed)?.ok_or(IdentityError::Missing)?;
    let [GeneralName::URI(uri)] = san.value.general_names.as_slice() else {
        return Err(match san.value.general_names.len() {
            0 | 1 => IdentityError::Missing.into(),
            many => IdentityError::NotOne(many).into(),
        });
    };
    let mut names = cert.subject().iter_common_name();
    let (Some(name), None) = (names.next(), names.next()) else {
        return Err(CertificateError::Malformed("expected exactly one common name".to_owned()));
    };
    Ok(Identity::from_uri(uri, name.as_str().map_err(malformed)?)?)
}

fn issuer(cert: &X509Certificate<'_>) -> String {
    let authority = cert.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(authority) => authority.key_identifier.as_ref(),
        _ => None,
    });
    authority.map(|key| hex::encode(key.0)).unwrap_or_default()
}

/// A time before 1970 counts as 1970.
fn seconds(timestamp: i64) -> u64 {
    u64::try_from(timestamp).unwrap_or_default()
}
