//! Validates the certificates and user lists that gateways serve. No error contains a secret's content.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_core::kinds::gateway::routes::covers;
use muster_model::time::Timestamp;
use muster_runtime::secret::Secret;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// Longest result. Sealed and encoded, it must fit the limit of a stored secret.
const LEN_MAX: usize = 40 * 1024;
/// Tolerated difference between this host's clock and the issuer's.
const CLOCK_SKEW_MS: u64 = 3_600_000;
/// The password hashes that Traefik verifies: bcrypt, MD5 and SHA-1.
const HASH_PREFIXES: [&str; 7] = ["$2y$", "$2a$", "$2b$", "$2x$", "$apr1$", "$1$", "{SHA}"];

/// A key and its certificate chain that a server can use.
pub struct ServerCertificate {
    /// The key, the leaf and the rest of the chain, without any other text.
    pub pem: Secret<String>,
    /// The issuer's organization and common name.
    pub issuer: String,
    /// When it becomes valid.
    pub starts: Timestamp,
    /// When it expires.
    pub expires: Timestamp,
}

/// Parses PEM blocks in any order, and checks that they are usable for `host` now.
///
/// # Errors
/// What is wrong, for the operator.
pub fn certificate(pem: &[u8], host: &str, now: Timestamp) -> Result<ServerCertificate> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let mut chain = chain.map_err(|_| anyhow!("it is not valid PEM"))?;
    ensure!(!chain.is_empty(), "it contains no certificate in PEM format");
    ensure!(
        chain.iter().all(|der| X509Certificate::from_der(der).is_ok()),
        "it contains a malformed certificate"
    );
    let key =
        PrivateKeyDer::from_pem_slice(pem).map_err(|_| anyhow!("it contains no unencrypted private key"))?;
    let signer = ring::sign::any_supported_type(&key)
        .map_err(|_| anyhow!("the key is not RSA (2048 to 4096 bits), ECDSA (P-256 or P-384) or Ed25519"))?;
    let matches = |der: &CertificateDer<'static>| {
        CertifiedKey::new(vec![der.clone()], signer.clone()).keys_match().is_ok()
    };
    let leaf = chain.iter().position(matches).context("the private key matches none of the certificates")?;
    chain[..=leaf].rotate_right(1);

    let (_, leaf) =
        X509Certificate::from_der(&chain[0]).map_err(|_| anyhow!("the certificate is malformed"))?;
    let names = dns_names(&leaf);
    if !names.iter().any(|name| covers(name, host)) {
        let names: Vec<&str> = names.iter().take(5).map(String::as_str).collect();
        bail!("the certificate is not valid for {host}; its DNS names are [{}]", names.join(", "));
    }
    let at = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or_default().saturating_mul(1_000));
    let (starts, expires) =
        (at(leaf.validity().not_before.timestamp()), at(leaf.validity().not_after.timestamp()));
    ensure!(expires > now, "the certificate has expired");
    ensure!(starts.0 <= now.0 + CLOCK_SKEW_MS, "the certificate is not valid yet");

    let label = match &key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    let mut text = block(label, key.secret_der());
    text.extend(chain.iter().map(|der| block("CERTIFICATE", der)));
    let pem = Secret::new(text);
    ensure!(pem.expose().len() <= LEN_MAX, "the key and chain are longer than 40 KiB");
    Ok(ServerCertificate { pem, issuer: issuer(&leaf), starts, expires })
}

fn dns_names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|extension| &extension.value.general_names);
    let dns = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        _ => None,
    };
    names.filter_map(dns).collect()
}

fn issuer(certificate: &X509Certificate<'_>) -> String {
    let name = certificate.issuer();
    let parts = name.iter_organization().take(1).chain(name.iter_common_name().take(1));
    let text = parts.filter_map(|part| part.as_str().ok()).collect::<Vec<_>>().join(" ");
    let text: String = text.chars().filter(|c| !c.is_control()).take(100).collect();
    if text.is_empty() { "an unnamed CA".to_owned() } else { text }
}

fn block(label: &str, der: &[u8]) -> String {
    let mut text = format!("-----BEGIN {label}-----\n");
    for line in der.chunks(48) {
        let _ = writeln!(text, "{}", STANDARD.encode(line));
    }
    text + &format!("-----END {label}-----\n")
}

/// Returns the `USER:HASH` lines of an htpasswd file, without comments and blank lines.
///
/// # Errors
/// What is wrong, for the operator.
pub fn users(content: &[u8]) -> Result<Secret<String>> {
    let text = std::str::from_utf8(content).map_err(|_| anyhow!("it is not UTF-8 text"))?;
    let lines =
        text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    let mut users = String::new();
    for (line, number) in lines {
        let is_entry = line.split_once(':').is_some_and(|(user, hash)| {
            let is_known = HASH_PREFIXES.iter().any(|prefix| hash.starts_with(prefix));
            !user.is_empty() && is_known && hash.len() >= 26 && !hash.contains(':')
        });
        ensure!(is_entry, "line {number} is not USER:HASH; create it with `htpasswd -nB USER`");
        let _ = writeln!(users, "{line}");
    }
    ensure!(!users.is_empty(), "it lists no user");
    ensure!(users.len() <= LEN_MAX, "it is longer than 40 KiB");
    Ok(Secret::new(users))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    fn pair(name: &str, last_year: i32) -> (String, String) {
        let key = rcgen::KeyPair::generate().unwrap();
        let mut params = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        (key.serialize_pem(), params.self_signed(&key).unwrap().pem())
    }

    fn error(pem: &str, host: &str) -> String {
        certificate(pem.as_bytes(), host, NOW).err().expect("it is refused").to_string()
    }

    #[test]
    fn blocks_are_put_in_order_and_other_text_is_dropped() {
        let ((key, leaf), (_, ca)) = (pair("*.example.com", 2040), pair("ca.example", 2040));
        let written = format!("subject={{{{ x }}}}\n{ca}{leaf}{key}").replace('\n', "\r\n");
        for host in ["shop.example.com", "*.example.com"] {
            let found = certificate(written.as_bytes(), host, NOW).unwrap();
            assert_eq!(*found.pem.expose(), format!("{key}{leaf}{ca}"));
            assert_eq!(found.expires, Timestamp(2_208_988_800_000));
        }
    }

    #[test]
    fn an_unusable_certificate_is_refused_with_the_cause() {
        let ((key, leaf), (old_key, old)) = (pair("*.example.com", 2040), pair("a.example.com", 2020));
        let host = "a.example.com";
        assert!(error("hunter2", host).contains("no certificate"));
        assert!(error(&leaf, host).contains("no unencrypted private key"));
        assert!(error(&format!("{old_key}{leaf}"), host).contains("matches none"));
        assert!(error(&format!("{old_key}{old}"), host).contains("expired"));
        assert!(error(&format!("{key}{leaf}{}", block("CERTIFICATE", b"junk")), host).contains("malformed"));
        for other in ["example.com", "a.b.example.com", "*.a.example.com"] {
            assert!(error(&format!("{key}{leaf}"), other).contains("not valid for"), "{other}");
        }
    }

    #[test]
    fn a_user_list_needs_hashes_and_its_errors_show_no_content() {
        let line = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=";
        assert_eq!(
            *users(format!("# staff\r\n{line}\r\n\r\n").as_bytes()).unwrap().expose(),
            format!("{line}\n")
        );
        for bad in ["ann:hunter2", "hunter2", ":{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "ann:$2y$hunter2"] {
            let error = users(format!("{line}\n{bad}").as_bytes()).err().unwrap().to_string();
            assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
        }
        assert!(users(b"# nobody\n").is_err());
    }
}
