//! The agent's `identity/` directory: its key, certificate and platform. It exists once the host has joined.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use muster_model::ids::{HostId, Name};
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::clock::SharedClock;
use muster_runtime::dial::Endpoints;
use muster_runtime::keys::{KeyDigest, NodeKey};
use muster_runtime::state_dir::{self, PRIVATE, StateError};
use muster_runtime::tls::{Credentials, PinnedKeys, Tls, Trust};
use serde::{Deserialize, Serialize};

use crate::state::mesh_key;

const FORMAT: u32 = 1;

/// Facts about this host and its platform.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// Format of this file.
    pub format: u32,
    /// The platform's random id.
    pub platform_id: String,
    pub platform_name: String,
    pub host: HostId,
    pub name: Name,
    pub coordinators: Vec<Coordinator>,
    /// The host joined with `--adopt`. Sent with each session until a plan is accepted.
    #[serde(default)]
    pub adopted: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coordinator {
    /// `host:port`.
    pub address: String,
    /// The digest of its key. `None` if the coordinator is known only from a heartbeat acknowledgement.
    #[serde(default)]
    pub key: Option<KeyDigest>,
}

/// The directory with the host's key, certificates and record.
#[derive(Debug, Clone)]
pub struct IdentityDir {
    path: PathBuf,
}

/// The endpoints and credentials for connecting to coordinators.
pub struct Link {
    pub endpoints: Arc<Endpoints>,
    pub tls: Tls,
    /// Identifies the set of CAs that the leader trusts; empty until the leader sends it.
    ca: Mutex<String>,
    /// Where changes are written.
    pub dir: IdentityDir,
    /// The host's name.
    pub name: Name,
}

impl IdentityDir {
    /// `state` is the agent's state directory.
    #[must_use]
    pub fn new(state: &Path) -> Self {
        Self { path: state.join("identity") }
    }

    /// Whether the host joined a platform.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// The host's key.
    ///
    /// # Errors
    /// The file is missing, damaged, or accessible to other users.
    pub fn key(&self) -> anyhow::Result<NodeKey> {
        Ok(NodeKey::load(&self.path.join("key.pem"))?)
    }

    /// The path of the CA certificate.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.path.join("ca.pem")
    }

    /// Reads `host.json`.
    ///
    /// # Errors
    /// The file is missing or damaged.
    pub fn record(&self) -> Result<Record, StateError> {
        let path = self.path.join("host.json");
        let text = state_dir::read_text(&path)?;
        let record: Record = serde_json::from_str(&text).map_err(|e| StateError::invalid(&path, e))?;
        if record.format != FORMAT {
            return Err(StateError::invalid(
                &path,
                format!("unsupported format {} (expected {FORMAT})", record.format),
            ));
        }
        Ok(record)
    }

    /// Builds the directory under a temporary name, then renames it. An existing one is kept as `identity.before`.
    ///
    /// # Errors
    /// It cannot be written or renamed.
    pub fn create(
        &self,
        key: &NodeKey,
        record: &Record,
        certificate_pem: &str,
        ca_pem: &str,
    ) -> anyhow::Result<()> {
        let fresh = Self { path: self.path.with_extension("new") };
        if fresh.exists() {
            fs::remove_dir_all(&fresh.path)?;
        }
        state_dir::create_private_dir(&fresh.path)?;
        key.store(&fresh.path.join("key.pem"))?;
        fresh.store_certificate(certificate_pem, ca_pem)?;
        fresh.store_record(record)?;
        if self.exists() {
            let before = self.path.with_extension("before");
            if before.exists() {
                fs::remove_dir_all(&before)?;
            }
            fs::rename(&self.path, &before)?;
        }
        fs::rename(&fresh.path, &self.path)?;
        // The join token is used up, so the rename must survive a power cut.
        Ok(fs::File::open(self.path.join(".."))?.sync_all()?)
    }

    /// Restores the previous identity if [`Self::create`] was interrupted between its two renames.
    ///
    /// # Errors
    /// It cannot be renamed.
    pub fn undo_interrupted(&self) -> std::io::Result<()> {
        let [before, new] = ["before", "new"].map(|extension| self.path.with_extension(extension));
        if !self.exists() && before.exists() && new.exists() {
            fs::rename(before, &self.path)?;
        }
        Ok(())
    }

    /// Replaces certificate and CA.
    ///
    /// # Errors
    /// They cannot be written.
    pub fn store_certificate(&self, certificate_pem: &str, ca_pem: &str) -> Result<(), StateError> {
        state_dir::write_atomic(&self.path.join("certificate.pem"), certificate_pem.as_bytes(), PRIVATE)?;
        state_dir::write_atomic(&self.path.join("ca.pem"), ca_pem.as_bytes(), PRIVATE)
    }

    /// Replaces the record.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn store_record(&self, record: &Record) -> Result<(), StateError> {
        let path = self.path.join("host.json");
        let text = serde_json::to_vec_pretty(record).map_err(|e| StateError::invalid(&path, e))?;
        state_dir::write_atomic(&path, &text, PRIVATE)
    }

    /// Loads the credentials and endpoints.
    ///
    /// # Errors
    /// Something in the directory is missing or damaged.
    pub fn link(&self, clock: SharedClock) -> anyhow::Result<Link> {
        let record = self.record()?;
        let certificate_pem = state_dir::read_text(&self.path.join("certificate.pem"))?;
        let ca_pem = state_dir::read_text(&self.path.join("ca.pem"))?;
        let credentials = Credentials::new(&self.key()?, &certificate_pem, &ca_pem)?;
        let platform = PeerCertificate::from_pem(&certificate_pem)?.identity.platform;
        let trust = Arc::new(Trust::new(platform, &[&ca_pem])?);
        let pins = record.coordinators.iter().filter_map(|coordinator| coordinator.key.clone());
        let tls = Tls::new(Some(credentials), trust, Arc::new(PinnedKeys::new(pins)), clock);
        let addresses = record.coordinators.iter().map(|coordinator| coordinator.address.clone());
        let ca = Mutex::default();
        Ok(Link { endpoints: Endpoints::new(addresses), tls, ca, dir: self.clone(), name: record.name })
    }
}

impl Link {
    /// Records which CAs the leader trusts.
    pub fn set_leader_ca(&self, mark: &str) {
        let mut known = self.ca.lock().unwrap_or_else(PoisonError::into_inner);
        if *known != mark {
            mark.clone_into(&mut known);
        }
    }

    /// Whether the leader's CAs differ from those of this host's credentials.
    #[must_use]
    pub fn ca_changed(&self) -> bool {
        let said = self.ca.lock().unwrap_or_else(PoisonError::into_inner).clone();
        !said.is_empty() && self.tls.credentials().is_some_and(|own| own.ca() != said)
    }

    /// Replaces the list of coordinators. A known key is kept if the new entry has none.
    ///
    /// # Errors
    /// The record cannot be read or written.
    pub fn learn(&self, coordinators: Vec<Coordinator>) -> Result<(), StateError> {
        if coordinators.is_empty() {
            return Ok(());
        }
        let mut record = self.dir.record()?;
        let merged: Vec<Coordinator> = coordinators
            .into_iter()
            .map(|fresh| {
                let known = record.coordinators.iter().find(|known| known.address == fresh.address);
                let key = fresh.key.or_else(|| known.and_then(|known| known.key.clone()));
                Coordinator { address: fresh.address, key }
            })
            .collect();
        let mut new: Vec<&String> = merged.iter().map(|coordinator| &coordinator.address).collect();
        let listed = self.endpoints.list();
        let mut old: Vec<&String> = listed.iter().collect();
        new.sort();
        old.sort();
        if new != old {
            self.endpoints.replace(new.into_iter().cloned());
        }
        if record.coordinators != merged {
            record.coordinators = merged;
            let pins = record.coordinators.iter().filter_map(|coordinator| coordinator.key.clone());
            self.tls.pins().replace(pins);
            self.dir.store_record(&record)?;
        }
        Ok(())
    }

    /// Clears the adoption flag, once a plan of the new platform has been accepted.
    ///
    /// # Errors
    /// The record cannot be read or written.
    pub fn adoption_done(&self) -> Result<(), StateError> {
        let mut record = self.dir.record()?;
        if record.adopted {
            record.adopted = false;
            self.dir.store_record(&record)?;
        }
        Ok(())
    }
}

/// The host's public WireGuard key. Generates the private key if there is none, as `wg genkey` would, for root only.
///
/// # Errors
/// The key file cannot be read or written.
pub fn mesh_key(state: &Path) -> anyhow::Result<String> {
    let path = mesh_key_path(state);
    if !path.exists() {
        state_dir::write_atomic(&path, mesh_key::generate()?.expose().as_bytes(), PRIVATE)?;
    }
    let text = state_dir::read_private(&path)?;
    mesh_key::public(text.expose())
        .ok_or_else(|| anyhow::anyhow!("{} does not contain a WireGuard key", path.display()))
}

/// The path of the host's WireGuard key.
#[must_use]
pub fn mesh_key_path(state: &Path) -> PathBuf {
    state.join("wg.key")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mesh_key_is_made_once_and_its_public_half_is_what_wg_says() {
        let dir = tempfile::tempdir().unwrap();
        let first = mesh_key(dir.path()).unwrap();
        assert_eq!(mesh_key(dir.path()).unwrap(), first);
        // RFC 7748, section 6.1: Alice's keys.
        let alice = "dwdtCnMYpX08FsFyUbJmRd9ML4frwJkqsXf7pR25LCo=";
        state_dir::write_atomic(&mesh_key_path(dir.path()), alice.as_bytes(), PRIVATE).unwrap();
        assert_eq!(mesh_key(dir.path()).unwrap(), "hSDwCYkwp1R0i33ctD73Wg2/Og0mOBr066SpjqqbTmo=");
    }

    #[test]
    fn a_new_mesh_key_is_clamped() {
        use base64::Engine as _;
        // One random key in 32 is clamped by chance.
        for _ in 0..8 {
            let dir = tempfile::tempdir().unwrap();
            mesh_key(dir.path()).unwrap();
            let text = std::fs::read_to_string(mesh_key_path(dir.path())).unwrap();
            let key = base64::engine::general_purpose::STANDARD.decode(text.trim()).unwrap();
            assert_eq!((key[0] & 0b111, key[31] >> 6), (0, 0b01));
        }
    }
}
