//! The platform's certificate authority. It issues certificates; its callers authorize the requests.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use muster_model::ids::Name;
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType,
    SerialNumber,
};
use time::OffsetDateTime;

use crate::certificate::{self, BACKDATED, CertificateError, PeerCertificate};
use crate::identity::{Identity, Role};
use crate::keys::{CaDigest, KeyDigest, KeyError, NodeKey, Sha256Hex};
use crate::secret::Secret;
use crate::state_dir::{self, StateError};

/// The default lifetime of a leaf certificate.
pub const LEAF_LIFETIME: Duration = Duration::from_secs(30 * 24 * 3600);
const CA_LIFE: Duration = Duration::from_secs(10 * 366 * 24 * 3600);
/// Largest signing request in bytes; ours have about 500.
const CSR_MAX: usize = 4 * 1024;
/// Bytes of a certificate's serial.
pub const SERIAL_LEN: usize = 16;
const CERT_FILE: &str = "ca.pem";
const KEY_FILE: &str = "ca.key";

/// Why the CA could not be loaded or could not sign.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The request is malformed, or its signature is wrong: the sender does not hold the key.
    #[error("signing request refused: {0}")]
    Request(String),
    /// The CA's own files.
    #[error(transparent)]
    State(#[from] StateError),
    /// The CA's own key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The CA's own certificate.
    #[error("CA certificate: {0}")]
    Certificate(#[from] CertificateError),
    /// Signing failed.
    #[error("signing failed: {0}")]
    Signing(#[from] rcgen::Error),
    /// The validity period is out of range.
    #[error("time out of range")]
    Time,
}

/// A newly issued certificate.
#[derive(Debug, Clone)]
pub struct Issued {
    pub pem: String,
    /// Its parsed fields. The caller must record the serial in the replicated state.
    pub certificate: PeerCertificate,
}

/// A service's TLS server certificate and private key.
pub struct ServiceCertificate {
    /// The key as PKCS#8 PEM and, after it, the certificate as PEM.
    pub pem: Secret<String>,
    /// When renewal is due, in Unix milliseconds.
    pub renew: u64,
    /// When it expires, in Unix milliseconds.
    pub expires: u64,
}

/// A CA certificate and its private key, which can issue any identity on the platform.
pub struct Ca {
    pem: String,
    digest: CaDigest,
    issuer: Issuer<'static, KeyPair>,
}

impl Ca {
    /// Creates a self-signed CA that is valid for ten years.
    ///
    /// # Errors
    /// The random number generator fails.
    pub fn create(platform: &Name, now_ms: u64) -> Result<Self, CaError> {
        let key = NodeKey::generate()?;
        let pair = key.into_pair();
        let pem = ca_params(platform, now_ms)?.self_signed(&pair)?.pem();
        Self::new(pem, pair)
    }

    /// Cross-signs the key of the next CA, so that a peer that trusts only this CA accepts the next one's certificates. Both
    /// CAs have the same name, so the cross-certificate does not count towards the path length (RFC 5280, self-issued).
    ///
    /// # Errors
    /// Signing failed.
    pub fn cross_sign(&self, next: &Self, platform: &Name, now_ms: u64) -> Result<String, CaError> {
        let mut params = ca_params(platform, now_ms)?;
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(next.issuer.key(), &self.issuer)?.pem())
    }

    /// Loads a CA from its certificate and key.
    ///
    /// # Errors
    /// One of them is malformed, or they do not belong together.
    pub fn from_pem(certificate: &str, key: &Secret<String>) -> Result<Self, CaError> {
        Self::new(certificate.to_owned(), NodeKey::from_pem(key.expose())?.into_pair())
    }

    fn new(pem: String, pair: KeyPair) -> Result<Self, CaError> {
        use rcgen::PublicKeyData;
        use x509_parser::prelude::{FromDer, X509Certificate};
        let der = certificate::der_from_pem(&pem)?;
        let (_, parsed) =
            X509Certificate::from_der(&der).map_err(|e| CertificateError::Malformed(e.to_string()))?;
        if parsed.public_key().raw != pair.subject_public_key_info() {
            return Err(CertificateError::Malformed("it does not match the CA key".to_owned()).into());
        }
        Ok(Self { digest: Sha256Hex::of(&der), issuer: Issuer::from_ca_cert_der(&der, pair)?, pem })
    }

    /// Writes `ca.pem` and `ca.key` (0600) into a directory.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn store(&self, dir: &Path) -> Result<(), CaError> {
        state_dir::create_private_dir(dir)?;
        state_dir::write_atomic(&dir.join(KEY_FILE), self.key_pem().expose().as_bytes(), state_dir::PRIVATE)?;
        Ok(state_dir::write_atomic(&dir.join(CERT_FILE), self.pem.as_bytes(), 0o644)?)
    }

    /// Reads what [`Self::store`] wrote.
    ///
    /// # Errors
    /// A file is missing, accessible to others, or malformed.
    pub fn load(dir: &Path) -> Result<Self, CaError> {
        let pem = state_dir::read_text(&dir.join(CERT_FILE))?;
        let key = NodeKey::load(&dir.join(KEY_FILE))?;
        Self::new(pem, key.into_pair())
    }

    /// The CA's public certificate.
    #[must_use]
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// The private key, for another coordinator only.
    #[must_use]
    pub fn key_pem(&self) -> Secret<String> {
        Secret::new(self.issuer.key().serialize_pem())
    }

    /// The certificate's digest, which join tokens pin.
    #[must_use]
    pub const fn digest(&self) -> &CaDigest {
        &self.digest
    }

    /// Signs a certificate for the key of a signing request (PEM). Everything but the key comes from `identity`.
    ///
    /// # Errors
    /// The request is malformed, not for a P-256 key, or not signed by that key.
    pub fn issue(
        &self,
        csr: &str,
        identity: &Identity,
        life: Duration,
        now_ms: u64,
    ) -> Result<Issued, CaError> {
        self.issue_numbered(csr, identity, life, now_ms, random_serial()?)
    }

    /// Like [`Self::issue`] with a given serial, so that a retry with the same arguments yields the same certificate fields.
    /// `serial` must be unpredictable, and unique to one certificate.
    ///
    /// # Errors
    /// As [`Self::issue`].
    pub fn issue_numbered(
        &self,
        csr: &str,
        identity: &Identity,
        life: Duration,
        now_ms: u64,
        serial: [u8; SERIAL_LEN],
    ) -> Result<Issued, CaError> {
        if csr.len() > CSR_MAX {
            return Err(CaError::Request(format!("longer than {CSR_MAX} bytes")));
        }
        let request = CertificateSigningRequestParams::from_pem(csr)
            .map_err(|error| CaError::Request(error.to_string()))?;
        if request.public_key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(CaError::Request("its key is not ECDSA P-256".to_owned()));
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(identity.name.as_str());
        params.subject_alt_names = vec![SanType::URI(identity.uri().try_into()?)];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages(identity.role);
        params.serial_number = Some(positive(serial));
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = validity(now_ms, life)?;
        let signed = params.signed_by(&request.public_key, &self.issuer)?;
        Ok(Issued { certificate: PeerCertificate::from_der(signed.der())?, pem: signed.pem() })
    }
}

impl Ca {
    /// Generates a key and a TLS server certificate for a service's names and addresses. The certificate has no role, so it
    /// is not an identity on the platform.
    ///
    /// # Errors
    /// A name is invalid, or the random number generator fails.
    pub fn issue_service(
        &self,
        service: &Name,
        names: &BTreeSet<String>,
        life: Duration,
        now_ms: u64,
    ) -> Result<ServiceCertificate, CaError> {
        let key = NodeKey::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(service.as_str());
        let san = |name: &String| match name.parse::<IpAddr>() {
            Ok(address) => Ok(SanType::IpAddress(address)),
            Err(_) => name.as_str().try_into().map(SanType::DnsName),
        };
        params.subject_alt_names = names.iter().map(san).collect::<Result<_, _>>()?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.serial_number = Some(positive(random_serial()?));
        params.use_authority_key_identifier_extension = true;
        (params.not_before, params.not_after) = validity(now_ms, life)?;
        let key_pem = key.pem();
        let signed = params.signed_by(&key.into_pair(), &self.issuer)?;
        let life_ms = u64::try_from(life.as_millis()).map_err(|_| CaError::Time)?;
        Ok(ServiceCertificate {
            pem: Secret::new([key_pem.expose().as_str(), signed.pem().as_str()].concat()),
            renew: now_ms.saturating_add(life_ms / 3),
            expires: now_ms.saturating_add(life_ms),
        })
    }
}

/// The digest of the key in a signing request (PEM). It does not authenticate the sender.
///
/// # Errors
/// The request is malformed or too long.
pub fn request_key(csr: &str) -> Result<KeyDigest, CaError> {
    use rcgen::PublicKeyData;
    if csr.len() > CSR_MAX {
        return Err(CaError::Request(format!("longer than {CSR_MAX} bytes")));
    }
    let request = CertificateSigningRequestParams::from_pem(csr);
    let request = request.map_err(|error| CaError::Request(error.to_string()))?;
    Ok(Sha256Hex::of(&request.public_key.subject_public_key_info()))
}

fn common_name(name: &str) -> DistinguishedName {
    let mut distinguished = DistinguishedName::new();
    distinguished.push(DnType::CommonName, name);
    distinguished
}

fn ca_params(platform: &Name, now_ms: u64) -> Result<CertificateParams, CaError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = common_name(&format!("muster CA {platform}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.serial_number = Some(positive(random_serial()?));
    (params.not_before, params.not_after) = validity(now_ms, CA_LIFE)?;
    Ok(params)
}

/// The extended key usages of a role. Only coordinators act as TLS servers.
fn usages(role: Role) -> Vec<ExtendedKeyUsagePurpose> {
    match role {
        Role::Coordinator => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        Role::Agent | Role::Admin | Role::Operator | Role::Viewer | Role::Deployer => {
            vec![ExtendedKeyUsagePurpose::ClientAuth]
        }
    }
}

fn validity(now_ms: u64, life: Duration) -> Result<(OffsetDateTime, OffsetDateTime), CaError> {
    let now = i64::try_from(now_ms / 1000).map_err(|_| CaError::Time)?;
    let now = OffsetDateTime::from_unix_timestamp(now).map_err(|_| CaError::Time)?;
    let before = now.checked_sub(BACKDATED.try_into().map_err(|_| CaError::Time)?).ok_or(CaError::Time)?;
    let after = now.checked_add(life.try_into().map_err(|_| CaError::Time)?).ok_or(CaError::Time)?;
    Ok((before, after))
}

fn random_serial() -> Result<[u8; SERIAL_LEN], CaError> {
    let mut bytes = [0_u8; SERIAL_LEN];
    getrandom::fill(&mut bytes).map_err(|_| CaError::Signing(rcgen::Error::RingUnspecified))?;
    Ok(bytes)
}

/// Makes a serial positive and free of leading zeros, so that all parsers print it alike.
fn positive(mut bytes: [u8; SERIAL_LEN]) -> SerialNumber {
    bytes[0] = (bytes[0] & 0x7f) | 0x40;
    SerialNumber::from_slice(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_790_000_000_000;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    fn agent() -> Identity {
        Identity { platform: name("shop"), role: Role::Agent, id: name("h1"), name: name("first") }
    }

    #[test]
    fn a_leaf_takes_only_its_key_from_the_request() {
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        let key = NodeKey::generate().unwrap();
        // The request asks for another name.
        let issued =
            ca.issue(&key.csr(&name("admin")).unwrap(), &agent(), Duration::from_secs(9), NOW).unwrap();
        let cert = &issued.certificate;
        assert_eq!((&cert.identity, &cert.key), (&agent(), &key.digest()));
        assert_eq!((cert.not_before, cert.not_after), (NOW / 1000 - 3600, NOW / 1000 + 9));
        assert_eq!((cert.usage.server, cert.usage.client), (false, true));
        assert_eq!(cert.renew_at_ms(), NOW + 3000);
        assert!(!cert.expired(NOW + 9_999) && cert.expired(NOW + 10_000));
        assert_eq!(PeerCertificate::from_pem(&issued.pem).unwrap(), *cert);
    }

    #[test]
    fn a_services_certificate_is_for_its_names_and_is_no_identity() {
        use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        let names = ["orders", "orders-1", "172.31.10.5"].map(str::to_owned).into();
        let made = ca.issue_service(&name("orders"), &names, Duration::from_secs(9), NOW).unwrap();
        assert_eq!((made.renew, made.expires), (NOW + 3_000, NOW + 9_000));
        let key = NodeKey::from_pem(made.pem.expose()).unwrap();
        let der = certificate::der_from_pem(made.pem.expose()).unwrap();
        let (_, cert) = X509Certificate::from_der(&der).unwrap();
        assert_eq!(Sha256Hex::of(cert.public_key().raw), key.digest());
        let san = cert.subject_alternative_name().unwrap().unwrap().value;
        let ip = |name: &GeneralName<'_>| matches!(name, GeneralName::IPAddress([172, 31, 10, 5]));
        assert!(san.general_names.iter().any(ip));
        assert!(san.general_names.contains(&GeneralName::DNSName("orders-1")));
        let usage = cert.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.server_auth && !usage.client_auth && !cert.is_ca());
        // It does not parse as a platform identity.
        assert!(PeerCertificate::from_pem(made.pem.expose()).is_err());
        assert!(ca.issue_service(&name("orders"), &["ö".to_owned()].into(), LEAF_LIFETIME, NOW).is_err());
    }

    #[test]
    fn serials_differ() {
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        let csr = NodeKey::generate().unwrap().csr(&name("x")).unwrap();
        let mut serials: Vec<_> = (0..8)
            .map(|_| ca.issue(&csr, &agent(), LEAF_LIFETIME, NOW).unwrap().certificate.serial)
            .collect();
        serials.sort();
        serials.dedup();
        assert_eq!(serials.len(), 8);
        assert!(serials.iter().all(|serial| serial.len() == 32));
    }

    #[test]
    fn reissuing_with_the_same_serial_and_time_is_idempotent() {
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        let csr = NodeKey::generate().unwrap().csr(&name("x")).unwrap();
        let life = Duration::from_secs(60);
        let issue =
            |now| ca.issue_numbered(&csr, &agent(), life, now, [0xff; SERIAL_LEN]).unwrap().certificate;
        assert_eq!(issue(NOW), issue(NOW));
        assert_eq!(issue(NOW).serial, format!("7f{}", "ff".repeat(SERIAL_LEN - 1)));
        assert_ne!(issue(NOW), issue(NOW + 1_000));
    }

    #[test]
    fn a_request_not_signed_by_its_key_is_refused() {
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        let refused =
            |csr: &str| matches!(ca.issue(csr, &agent(), LEAF_LIFETIME, NOW), Err(CaError::Request(_)));
        let csr = NodeKey::generate().unwrap().csr(&name("x")).unwrap();
        assert!(!refused(&csr));
        // One letter of the signature, which is at the end.
        let end = csr.find("-----END").unwrap() - 10;
        let at = csr[..end].rfind(|c: char| c.is_ascii_lowercase()).unwrap();
        let other = if &csr[at..=at] == "a" { "b" } else { "a" };
        assert!(refused(&[&csr[..at], other, &csr[at + 1..]].concat()));
        assert!(refused("x") && refused("") && refused(&csr.repeat(20)));
    }

    #[test]
    fn stored_and_loaded_it_is_the_same_ca() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Ca::create(&name("shop"), NOW).unwrap();
        ca.store(&dir.path().join("ca")).unwrap();
        assert_eq!(Ca::load(&dir.path().join("ca")).unwrap().digest(), ca.digest());
        let other = Ca::create(&name("shop"), NOW).unwrap();
        assert!(Ca::from_pem(ca.pem(), &other.key_pem()).is_err());
    }
}
