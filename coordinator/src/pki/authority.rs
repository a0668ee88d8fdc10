//! The platform's CA and its encrypted secrets. They are decrypted with this node's seal key and never written in plain text.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_core::kind::CA_SECRET;
use muster_core::plan::certificates::CertificateNeed;
use muster_core::state::command::{Caller, Command, CommandKind, NewCa};
use muster_core::state::{CertificateNote, State};
use muster_model::ca::mark;
use muster_model::time::{Millis, Timestamp};
use muster_runtime::ca::{Ca, Issued, LEAF_LIFETIME, SERIAL_LEN};
use muster_runtime::certificate::{CaFacts, PeerCertificate};
use muster_runtime::clock::SharedClock;
use muster_runtime::identity::Identity;
use muster_runtime::keys::CaDigest;
use muster_runtime::seal::SealKey;
use muster_runtime::secret::Secret;
use sha2::{Digest as _, Sha256};

use crate::cluster::proposer::Proposer;
use crate::cluster::replica::Replica;
use crate::pki::certificate_life;

pub use muster_core::state::CA_KEY;

/// The secret that holds the CA certificates from before a rebuild, which members continue to trust.
pub const FORMER_CA: &str = "/ca-former";

/// Bytes of a generated password before encoding: 192 bits.
const PASSWORD_BYTES: usize = 24;

/// An issued certificate, and the CAs that its holder must trust.
pub struct IssuedChain {
    pub certificate: PeerCertificate,
    /// The certificate as PEM. During a rotation, the new CA's cross-signed certificate follows it.
    pub pem: String,
    /// The trusted CAs as PEM, starting with the issuer.
    pub ca_pem: String,
}

/// Generates, encrypts and decrypts secrets, and signs certificates.
#[derive(Clone)]
pub struct Authority {
    ca_pem: Arc<str>,
    seal: Arc<SealKey>,
    replica: Replica,
    proposer: Proposer,
    clock: SharedClock,
}

impl Authority {
    #[must_use]
    pub fn new(
        ca_pem: &str,
        seal: SealKey,
        replica: Replica,
        proposer: Proposer,
        clock: SharedClock,
    ) -> Self {
        Self { ca_pem: Arc::from(ca_pem), seal: Arc::new(seal), replica, proposer, clock }
    }

    /// The trusted CAs as PEM, starting with the current issuer.
    #[must_use]
    pub fn ca_pem(&self) -> String {
        self.trusted(&self.replica.state())
    }

    fn trusted(&self, state: &State) -> String {
        state.ca.as_ref().map_or_else(|| self.ca_pem.to_string(), |ca| ca.bundle())
    }

    /// The key that decrypts all secrets. It may be sent only to a joining coordinator.
    #[must_use]
    pub fn seal_key(&self) -> &Secret<[u8; 32]> {
        self.seal.secret()
    }

    /// Decrypts a secret. The name `CA_SECRET` returns the trusted CA certificates instead.
    ///
    /// # Errors
    /// It does not exist, or was sealed with another key.
    pub fn open(&self, state: &State, name: &str) -> Result<Secret<Vec<u8>>> {
        if name == CA_SECRET {
            let former = former_cas(state, &self.seal, self.clock.now_ms())?;
            return Ok(Secret::new([self.trusted(state).as_bytes(), former.expose()].concat()));
        }
        decrypt(state, &self.seal, name)
    }

    /// Encrypts a secret and encodes it as the state stores it.
    ///
    /// # Errors
    /// Sealing failed.
    pub fn sealed(&self, name: &str, plain: &[u8]) -> Result<String> {
        Ok(STANDARD.encode(self.seal.seal(plain, bound_to(name))?))
    }

    /// The command that stores a secret which must not exist yet.
    ///
    /// # Errors
    /// Sealing failed.
    pub fn seal(&self, name: &str, plain: &[u8]) -> Result<CommandKind> {
        let sealed = self.sealed(name, plain)?;
        Ok(CommandKind::PutSecret { name: name.to_owned(), sealed, replaces: 0, certificate: None })
    }

    /// The command that stores a new key and a certificate for it.
    ///
    /// # Errors
    /// The CA key cannot be decrypted, or signing or encryption failed.
    pub fn make_certificate(&self, need: &CertificateNeed) -> Result<CommandKind> {
        let (life, now, state) = (certificate_life(), self.clock.now_ms(), self.replica.state());
        let made = self.ca(&state)?.issue_service(&need.service, &need.names, life, now)?;
        let mut pem = Secret::new(made.pem.expose().clone());
        // External clients trust only the previous CA until they are given the new one.
        if let Some(ca) = state.ca.as_ref().filter(|ca| outlives(ca.since, now)) {
            pem = Secret::new([pem.expose().as_str(), &ca.vouched].concat());
        }
        let sealed = STANDARD.encode(self.seal.seal(pem.expose().as_bytes(), bound_to(&need.secret))?);
        let note = CertificateNote {
            names: need.names.clone(),
            renew: Timestamp(made.renew),
            expires: Timestamp(made.expires),
            ca: state.ca.as_ref().map(|ca| ca.signer()).unwrap_or_default(),
        };
        let (name, replaces) = (need.secret.clone(), need.replaces);
        Ok(CommandKind::PutSecret { name, sealed, replaces, certificate: Some(note) })
    }

    /// The command that stores a new random password. Letters and digits only: it fits into URLs and quoted files.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn make_password(&self, name: &str) -> Result<CommandKind> {
        let mut bytes = zeroize::Zeroizing::new([0_u8; PASSWORD_BYTES]);
        getrandom::fill(bytes.as_mut()).map_err(std::io::Error::other)?;
        let text = zeroize::Zeroizing::new(hex::encode(bytes.as_ref()));
        self.seal(name, text.as_bytes())
    }

    fn ca(&self, state: &State) -> Result<Ca> {
        let pem = state.ca.as_ref().map_or(&*self.ca_pem, |ca| ca.pem.as_str());
        Ok(Ca::from_pem(pem, &ca_key(state, &self.seal)?)?)
    }

    /// The command that starts a CA rotation. It holds a new CA, cross-signed by the current one.
    ///
    /// # Errors
    /// The platform is not ready, the CA key cannot be decrypted, or the new CA cannot be created.
    pub fn new_ca(&self) -> Result<CommandKind> {
        let (state, now) = (self.replica.state(), self.clock.now_ms());
        let platform = &state.platform.as_ref().context("the platform is not ready")?.name;
        let (former, next) = (self.ca(&state)?, Ca::create(platform, now)?);
        let sealed = self.seal.seal(next.key_pem().expose().as_bytes(), bound_to(CA_KEY))?;
        Ok(CommandKind::BeginCaRotation(Box::new(NewCa {
            pem: next.pem().to_owned(),
            vouched: former.cross_sign(&next, platform, now)?,
            former: former.pem().to_owned(),
            sealed: STANDARD.encode(sealed),
        })))
    }

    /// Signs a certificate; it is recorded in the log before it is handed out.
    ///
    /// # Errors
    /// The CSR is invalid, or the record cannot be committed.
    pub async fn issue(&self, csr_pem: &str, identity: &Identity, actor: &str) -> Result<IssuedChain> {
        let state = self.replica.state();
        let issued = self.ca(&state)?.issue(csr_pem, identity, certificate_life(), self.clock.now_ms())?;
        let chain = with_chain(&state, issued, self.trusted(&state));
        let what = record(&chain.certificate);
        self.proposer.propose(&Command::from_actor(actor, None, what)).await?;
        Ok(chain)
    }

    /// Signs the recent successor of a client's certificate again, if there is one. Each CI job starts from the same stored
    /// context, and would otherwise add a certificate to the state.
    #[must_use]
    pub fn reissue(&self, csr_pem: &str, old: &PeerCertificate) -> Option<Result<IssuedChain>> {
        let (state, life, subject) = (self.replica.state(), certificate_life(), old.identity.uri());
        let of_key = state
            .certificates
            .iter()
            .filter(|(_, row)| row.key_digest == old.key.as_str() && row.subject == subject);
        let (serial, row) =
            of_key.filter(|(serial, _)| **serial != old.serial).max_by_key(|(_, row)| row.expires)?;
        let began = row.expires.0.saturating_sub(Millis::from(life).0);
        let is_recent =
            self.clock.now_ms().checked_sub(began).is_some_and(|age| age < Millis::from(life / 3).0);
        let is_successor = old.identity.role.is_client() && row.expires.0 / 1000 >= old.not_after;
        let serial = hex::FromHex::from_hex(serial).ok().filter(|_| is_recent && is_successor)?;
        let issued = self
            .ca(&state)
            .and_then(|ca| Ok(ca.issue_numbered(csr_pem, &old.identity, life, began, serial)?));
        Some(issued.map(|issued| with_chain(&state, issued, self.trusted(&state))))
    }

    /// Signs a certificate for a request that may be retried, without recording it. The serial number is derived from the
    /// request ID; `expires` reproduces the validity period of the first attempt.
    ///
    /// # Errors
    /// The CSR is invalid.
    pub fn sign_for_call(
        &self,
        csr_pem: &str,
        identity: &Identity,
        actor: &str,
        caller: &Caller,
        expires: Option<Timestamp>,
    ) -> Result<IssuedChain> {
        let known = self.derived(&["certificate", actor, &caller.client, &caller.serial.to_string()]);
        let mut serial = [0; SERIAL_LEN];
        serial.copy_from_slice(&known.expose()[..SERIAL_LEN]);
        let life = certificate_life();
        let began = |end: Timestamp| end.0.saturating_sub(Millis::from(life).0);
        let now_ms = expires.map_or_else(|| self.clock.now_ms(), began);
        let state = self.replica.state();
        let issued = self.ca(&state)?.issue_numbered(csr_pem, identity, life, now_ms, serial)?;
        Ok(with_chain(&state, issued, self.trusted(&state)))
    }

    /// Derives a secret from `parts` and the seal key, so that a retried request gets the same result from every
    /// coordinator.
    #[must_use]
    pub fn derived(&self, parts: &[&str]) -> Secret<[u8; 32]> {
        let mut hasher = Sha256::new();
        for part in parts {
            hasher.update((part.len() as u64).to_be_bytes());
            hasher.update(part);
        }
        let keyed = Sha256::new().chain_update(self.seal.secret().expose()).chain_update(hasher.finalize());
        Secret::new(keyed.finalize().into())
    }

    /// The CA's digest, for tokens.
    ///
    /// # Errors
    /// The CA key cannot be decrypted.
    pub fn ca_digest(&self) -> Result<CaDigest> {
        Ok(self.ca(&self.replica.state())?.digest().clone())
    }

    /// The digests of all trusted CAs. A token may pin any of them.
    ///
    /// # Errors
    /// A certificate cannot be read.
    pub fn ca_digests(&self) -> Result<Vec<CaDigest>> {
        Ok(CaFacts::all(&self.ca_pem())?.into_iter().map(|ca| ca.digest).collect())
    }

    /// The fingerprint of the current CA bundle, which nodes report once they use it. Empty before the first rotation.
    #[must_use]
    pub fn ca_mark(&self) -> String {
        self.replica.state().ca.as_ref().map(|ca| mark(&ca.bundle())).unwrap_or_default()
    }

    /// The wall-clock time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        Timestamp(self.clock.now_ms())
    }
}

/// During a rotation, appends the cross-signed CA certificate for peers that trust only the previous CA.
fn with_chain(state: &State, issued: Issued, ca_pem: String) -> IssuedChain {
    let rotating = state.ca.as_ref().filter(|ca| ca.rotation.is_some());
    let cross_signed = rotating.map_or("", |ca| ca.vouched.as_str());
    let (certificate, pem) = (issued.certificate, [issued.pem.as_str(), cross_signed].concat());
    IssuedChain { certificate, pem, ca_pem }
}

fn decrypt(state: &State, seal: &SealKey, name: &str) -> Result<Secret<Vec<u8>>> {
    let row = state.secrets.get(name).with_context(|| format!("there is no secret {name}"))?;
    let sealed = STANDARD.decode(&row.sealed).context("a sealed secret is not base64")?;
    Ok(seal.open(&sealed, bound_to(name))?)
}

fn ca_key(state: &State, seal: &SealKey) -> Result<Secret<String>> {
    let key = String::from_utf8(decrypt(state, seal, CA_KEY)?.expose().clone());
    Ok(Secret::new(key.context("the CA key is not text")?))
}

/// The CAs from before a rebuild, for one certificate lifetime after it. Services use their certificates until renewal.
fn former_cas(state: &State, seal: &SealKey, now_ms: u64) -> Result<Secret<Vec<u8>>> {
    match state.secrets.get(FORMER_CA) {
        // Earlier versions stored no timestamp.
        Some(row) if row.changed == Timestamp(0) || outlives(row.changed, now_ms) => {
            decrypt(state, seal, FORMER_CA)
        }
        _ => Ok(Secret::new(Vec::new())),
    }
}

/// Whether a certificate from a CA that was replaced at this time can still be valid.
fn outlives(replaced: Timestamp, now_ms: u64) -> bool {
    now_ms < replaced.after(LEAF_LIFETIME.into()).0
}

/// Signs a certificate with the state's CA for a stopped coordinator whose `own` CA is older, without recording it. Returns
/// `None` if the state's CA is the older one.
///
/// # Errors
/// The CSR is invalid, or the CA key cannot be decrypted.
pub(crate) fn issue_offline(
    state: &State,
    seal: &SealKey,
    own: &str,
    csr_pem: &str,
    identity: &Identity,
    now_ms: u64,
) -> Result<Option<IssuedChain>> {
    let valid_from = |pem: &str| anyhow::Ok(CaFacts::all(pem)?.first().map(|ca| ca.not_before));
    let Some(present) = &state.ca else { return Ok(None) };
    if valid_from(&present.pem)? < valid_from(own)? {
        return Ok(None);
    }
    let ca = Ca::from_pem(&present.pem, &ca_key(state, seal)?)?;
    let issued = ca.issue(csr_pem, identity, certificate_life(), now_ms)?;
    Ok(Some(with_chain(state, issued, present.bundle())))
}

/// Whether the state's CA is the issuer, that is the first certificate, of the bundle `trusted`.
///
/// # Errors
/// The CA key cannot be decrypted, because the state was encrypted with another seal key.
pub(crate) fn is_issuer(state: &State, seal: &SealKey, trusted: &str) -> Result<bool> {
    if let Some(ca) = &state.ca {
        let same = trusted.starts_with(ca.pem.trim());
        if same {
            // The certificate is public, so also check the seal key. Without it, the coordinator can neither decrypt nor
            // sign.
            ca_key(state, seal)?;
        }
        return Ok(same);
    }
    Ok(!state.secrets.contains_key(CA_KEY) || Ca::from_pem(trusted, &ca_key(state, seal)?).is_ok())
}

/// The associated data for encrypting a secret, which prevents substituting another secret's ciphertext. It omits the `@`
/// suffix, because a next or previous value can become the current one.
pub(crate) fn bound_to(name: &str) -> &[u8] {
    name.split('@').next().unwrap_or(name).as_bytes()
}

/// The command that records a certificate: only what is recorded can be revoked.
#[must_use]
pub fn record(certificate: &PeerCertificate) -> CommandKind {
    CommandKind::RecordCertificate {
        serial: certificate.serial.clone(),
        subject: certificate.identity.uri(),
        key_digest: certificate.key.to_string(),
        expires: Timestamp(certificate.not_after.saturating_mul(1000)),
    }
}

#[cfg(test)]
mod tests {
    use muster_core::state::SecretRow;

    use super::*;

    #[test]
    fn the_ca_before_a_rebuild_is_trusted_for_one_certificate_lifetime() {
        let (seal, mut state) = (SealKey::generate().unwrap(), State::default());
        assert!(former_cas(&state, &seal, 0).unwrap().expose().is_empty());
        let sealed = STANDARD.encode(seal.seal(b"former", bound_to(FORMER_CA)).unwrap());
        let (rebuilt, life) = (1_790_000_000_000, 30 * 86_400_000);
        let row = SecretRow { sealed, version: 1, changed: Timestamp(rebuilt), certificate: None };
        state.secrets.insert(FORMER_CA.to_owned(), row);
        assert_eq!(former_cas(&state, &seal, rebuilt + life - 1).unwrap().expose(), b"former");
        assert!(former_cas(&state, &seal, rebuilt + life).unwrap().expose().is_empty());
    }
}
