//! A coordinator's data directory: identity, seal key, Raft log, and the data that `init` left for the first run.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use muster_model::ids::Name;
use muster_runtime::certificate::PeerCertificate;
use muster_runtime::clock::SharedClock;
use muster_runtime::keys::{KeyDigest, NodeKey};
use muster_runtime::seal::SealKey;
use muster_runtime::state_dir::{self, PRIVATE, create_private_dir, read_text, write_atomic};
use muster_runtime::tls::{Credentials, PinnedKeys, Tls, Trust};
use serde::{Deserialize, Serialize};

/// The default data directory.
pub const DEFAULT: &str = "/var/lib/muster/coordinator";

/// A file in the identity directory that marks this coordinator as removed, and holds the reason.
const REMOVED: &str = "removed";

/// The first administrator's certificate, in the bootstrap directory.
const FIRST_OPERATOR: &str = "first-operator.pem";

/// A member of the Raft group, as recorded in the node file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownCoordinator {
    /// Its Raft node ID.
    pub node: u64,
    /// Its advertised address.
    pub endpoint: String,
    /// SHA-256 of its public key, hex.
    pub key_digest: String,
}

/// `identity/node.json`: what a coordinator needs before it can read its log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeFile {
    /// Its Raft node ID.
    pub node: u64,
    pub name: Name,
    /// The platform's random id.
    pub platform_id: String,
    /// The platform's name.
    pub platform: Name,
    /// The address at which other hosts reach it.
    pub advertise: SocketAddr,
    /// The Raft timeout preset: `lan`, `vps` or `wan`.
    pub timings: String,
    /// The last known members of the group, whose keys are pinned.
    pub known: Vec<KnownCoordinator>,
    /// Set once a log exists. From then on, the coordinator refuses to start with an empty one.
    pub has_log: bool,
    /// Starts at 1, and increases with each recovery of the control plane.
    #[serde(default = "first")]
    pub incarnation: u64,
}

const fn first() -> u64 {
    1
}

impl NodeFile {
    /// The Raft group's name. It includes the incarnation, so that nodes from before a recovery cannot reach the new group.
    #[must_use]
    pub fn group(&self) -> String {
        group_name(&self.platform_id, self.incarnation)
    }
}

/// See [`NodeFile::group`].
#[must_use]
pub fn group_name(platform_id: &str, incarnation: u64) -> String {
    if incarnation <= 1 { platform_id.to_owned() } else { format!("{platform_id}.{incarnation}") }
}

#[derive(Debug, Clone)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// Does not access the disk.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    #[must_use]
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Whether `init` or `join` has completed.
    #[must_use]
    pub fn is_joined(&self) -> bool {
        self.identity("node.json").exists()
    }

    fn identity(&self, name: &str) -> PathBuf {
        self.0.join("identity").join(name)
    }

    /// Creates the directory if needed, and checks that it is unused.
    ///
    /// # Errors
    /// It already belongs to a coordinator, or cannot be created.
    pub fn ensure_fresh(&self) -> Result<()> {
        if let Ok(node) = self.node() {
            bail!(
                "{} already belongs to coordinator {} of platform {} at {}. To start it, run `systemctl \
                 start muster-coordinator`. To change its address, remove it and join a new one with an \
                 empty directory: docs/guides/coordinators.md",
                self.0.display(),
                node.name,
                node.platform,
                node.advertise
            );
        }
        ensure!(
            !self.is_joined() && !self.path("log").exists(),
            "{} already belongs to a coordinator, but its identity cannot be read",
            self.0.display()
        );
        create_private_dir(&self.0)?;
        Ok(())
    }

    /// Loads this node's private key, or generates it. An interrupted `join` therefore resumes with the same key.
    ///
    /// # Errors
    /// It cannot be read or written.
    pub fn key(&self) -> Result<NodeKey> {
        create_private_dir(&self.0)?;
        Ok(NodeKey::load_or_create(&self.path("node.key"))?)
    }

    /// Stores the coordinator's identity. The node file is written last, because its presence marks the directory as joined.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn store(&self, node: &NodeFile, certificate_pem: &str, ca_pem: &str, seal: &SealKey) -> Result<()> {
        self.store_keys(certificate_pem, ca_pem, seal)?;
        self.store_node(node)
    }

    /// Stores the seal key and the certificates, without marking the directory as joined.
    ///
    /// # Errors
    /// A file cannot be written, or the directory holds a different seal key.
    pub fn store_keys(&self, certificate_pem: &str, ca_pem: &str, seal: &SealKey) -> Result<()> {
        create_private_dir(&self.0.join("identity"))?;
        let path = self.path("seal.key");
        if path.exists() {
            ensure!(
                self.seal_key()?.secret().expose() == seal.secret().expose(),
                "{} is left over from another platform and decrypts only that platform's secrets: move it \
                 away, then run the command again",
                path.display()
            );
        } else {
            seal.store_new(&path)?;
        }
        self.store_certificate(certificate_pem, ca_pem)
    }

    /// Replaces the certificate.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn store_certificate(&self, certificate_pem: &str, ca_pem: &str) -> Result<()> {
        write_atomic(&self.identity("ca.pem"), ca_pem.as_bytes(), 0o644)?;
        write_atomic(&self.identity("certificate.pem"), certificate_pem.as_bytes(), 0o644)?;
        Ok(())
    }

    /// Rewrites the current certificate, to check that the disk is writable before a new one is issued.
    ///
    /// # Errors
    /// A file cannot be read or written.
    pub fn store_certificate_again(&self) -> Result<()> {
        self.store_certificate(&read_text(&self.identity("certificate.pem"))?, &self.ca_pem()?)
    }

    /// Replaces the node file.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn store_node(&self, node: &NodeFile) -> Result<()> {
        write_atomic(&self.identity("node.json"), &serde_json::to_vec_pretty(node)?, PRIVATE)?;
        Ok(())
    }

    /// Reads the node file.
    ///
    /// # Errors
    /// It is missing or malformed.
    pub fn node(&self) -> Result<NodeFile> {
        let path = self.identity("node.json");
        let text = read_text(&path).context(
            "this coordinator is not initialized: run `muster-coordinator init` or `muster-coordinator \
                 join`",
        )?;
        serde_json::from_str(&text)
            .map_err(|error| anyhow::anyhow!(muster_spec::plain(&error.to_string())))
            .with_context(|| format!("{} is malformed", path.display()))
    }

    /// Records that this coordinator was removed, which prevents it from starting again.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn mark_removed(&self, why: &str) -> Result<()> {
        Ok(write_atomic(&self.identity(REMOVED), why.as_bytes(), PRIVATE)?)
    }

    /// The reason for this coordinator's removal, if it was removed.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn removed(&self) -> Result<Option<String>> {
        let path = self.identity(REMOVED);
        if path.exists() { Ok(Some(read_text(&path)?)) } else { Ok(None) }
    }

    /// The key that encrypts the secrets in the state.
    ///
    /// # Errors
    /// It is missing, or accessible to other users.
    pub fn seal_key(&self) -> Result<SealKey> {
        Ok(SealKey::load(&self.path("seal.key"))?)
    }

    /// The platform's CA certificate.
    ///
    /// # Errors
    /// It is missing.
    pub fn ca_pem(&self) -> Result<String> {
        Ok(read_text(&self.identity("ca.pem"))?)
    }

    /// The key and certificate for TLS handshakes.
    ///
    /// # Errors
    /// Key or certificate is missing or malformed.
    pub fn credentials(&self) -> Result<Credentials> {
        let key = NodeKey::load(&self.path("node.key"))?;
        let certificate = read_text(&self.identity("certificate.pem"))?;
        Ok(Credentials::new(&key, &certificate, &self.ca_pem()?)?)
    }

    /// This coordinator's TLS configuration, with the known coordinators' keys pinned.
    ///
    /// # Errors
    /// A file is missing or malformed.
    pub fn tls(&self, node: &NodeFile, clock: SharedClock) -> Result<Tls> {
        let trust = Trust::new(node.platform.clone(), &[self.ca_pem()?])?;
        let pins = node.known.iter().filter_map(|known| known.key_digest.parse::<KeyDigest>().ok());
        Ok(Tls::new(Some(self.credentials()?), Arc::new(trust), Arc::new(PinnedKeys::new(pins)), clock))
    }

    /// Where `init` leaves the CA for the first run.
    #[must_use]
    pub fn bootstrap(&self) -> PathBuf {
        self.path("bootstrap")
    }

    /// The CA that `init` created, until the first run has stored it in the log.
    ///
    /// # Errors
    /// It is malformed.
    pub fn bootstrap_ca(&self) -> Result<Option<muster_runtime::ca::Ca>> {
        let dir = self.bootstrap();
        if dir.exists() { Ok(Some(muster_runtime::ca::Ca::load(&dir)?)) } else { Ok(None) }
    }

    /// Leaves the first operator's certificate for the first run, which records it.
    ///
    /// # Errors
    /// It cannot be written.
    pub fn store_first_operator(&self, certificate_pem: &str) -> Result<()> {
        Ok(write_atomic(&self.bootstrap().join(FIRST_OPERATOR), certificate_pem.as_bytes(), 0o644)?)
    }

    /// The certificates that `init` signed before there was a log: this coordinator's and the first operator's.
    ///
    /// # Errors
    /// One is missing or malformed.
    pub fn first_certificates(&self) -> Result<[PeerCertificate; 2]> {
        let ours = read_text(&self.identity("certificate.pem"))?;
        let operator = read_text(&self.bootstrap().join(FIRST_OPERATOR))?;
        Ok([PeerCertificate::from_pem(&ours)?, PeerCertificate::from_pem(&operator)?])
    }

    /// Deletes the bootstrap directory, which holds the CA key in plain text.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn end_bootstrap(&self) -> Result<()> {
        let (dir, ended) = (self.bootstrap(), self.path("bootstrap.ended"));
        // Rename first: a partly deleted directory would prevent the coordinator from starting.
        if dir.exists() {
            std::fs::rename(&dir, &ended).with_context(|| format!("renaming {}", dir.display()))?;
        }
        if ended.exists() {
            std::fs::remove_dir_all(&ended).with_context(|| format!("removing {}", ended.display()))?;
        }
        Ok(())
    }

    /// Locks the directory for this process.
    ///
    /// # Errors
    /// Another process holds the lock, or other users can read the directory.
    pub fn lock(&self) -> Result<state_dir::StateDir> {
        Ok(state_dir::StateDir::open(&self.0)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leftover_seal_key_of_another_platform_is_refused() {
        let root = std::env::temp_dir().join(format!("muster-home-{}", std::process::id()));
        let (data_dir, seal) = (DataDir::new(&root), SealKey::generate().unwrap());
        create_private_dir(&root).unwrap();
        data_dir.store_keys("certificate", "ca", &seal).unwrap();
        data_dir.store_keys("certificate", "ca", &seal).expect("an interrupted `join` can be said again");
        data_dir.store_certificate_again().unwrap();
        let refused = data_dir.store_keys("certificate", "ca", &SealKey::generate().unwrap()).unwrap_err();
        assert!(refused.to_string().contains("seal.key is left over from another platform"), "{refused}");
        std::fs::remove_dir_all(root).unwrap();
    }
}
