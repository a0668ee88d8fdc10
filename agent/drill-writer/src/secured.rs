//! TLS settings for all engines. The server's certificate must be from the CA in the connection string, and match the
//! address that was dialled.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// A configuration that trusts only the CAs in a PEM file.
pub fn trusting(ca: &Path) -> anyhow::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(ca).with_context(|| ca.display().to_string())? {
        roots.add(certificate?)?;
    }
    ensure!(!roots.is_empty(), "{}: no certificate found", ca.display());
    let versions = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    Ok(versions.with_root_certificates(roots).with_no_client_auth())
}

/// The cryptography of every TLS connection.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but it cross-compiles without a C library"
)]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Accepts any certificate. Only for requests to a gateway's private address: they carry no secret, and a route's certificate
/// may come from any CA.
pub fn unverified() -> anyhow::Result<ClientConfig> {
    let provider = provider();
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let versions = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(versions.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth())
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

/// The CAs as PEM, for a client that parses them itself.
pub fn read(ca: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(ca).with_context(|| ca.display().to_string())
}

/// Takes the value of a parameter out of a URL's query.
pub fn take(url: &str, parameter: &str) -> (String, Option<String>) {
    let Some((front, query)) = url.split_once('?') else { return (url.to_owned(), None) };
    let is_it = |pair: &&str| pair.split('=').next() == Some(parameter);
    let value = query.split('&').find(is_it).map(|pair| pair.split_once('=').map_or("", |(_, value)| value));
    let rest: Vec<&str> = query.split('&').filter(|pair| !is_it(pair)).collect();
    (format!("{front}?{}", rest.join("&")), value.map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_is_taken_out_and_the_others_stay() {
        let (rest, value) = take("postgresql://h/d?a=1&sslmode=verify-full&b=2", "sslmode");
        assert_eq!((rest.as_str(), value.as_deref()), ("postgresql://h/d?a=1&b=2", Some("verify-full")));
        assert_eq!(take("postgresql://h/d?a=1", "sslmode").1, None);
        assert_eq!(take("postgresql://h/d", "sslmode").1, None);
    }

    #[test]
    fn a_file_without_a_certificate_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        assert!(trusting(&path).is_err());
        std::fs::write(&path, "nothing").unwrap();
        assert!(trusting(&path).is_err());
    }
}
