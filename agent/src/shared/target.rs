//! The member that a health check, guard or action addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use muster_model::plan::previous_secret;
use muster_runtime::secret::Secret;

use crate::container::launcher;
use crate::container::secrets::SecretMap;

/// The member that a request is sent to.
#[derive(Clone)]
pub struct Target {
    /// The member's own first address.
    pub address: Option<Ipv4Addr>,
    /// Its container, if there is one.
    pub container: Option<String>,
    /// The container has the launcher.
    pub launcher: bool,
    /// Secrets that requests refer to.
    pub secrets: Arc<SecretMap>,
}

impl Target {
    /// The arguments that run `argv` in the container with all of its variables.
    #[must_use]
    pub fn command(&self, argv: &[String]) -> Vec<String> {
        if self.launcher { launcher::wrap(argv) } else { argv.to_vec() }
    }

    pub(crate) fn at(&self, other: Option<Ipv4Addr>, port: u16) -> Result<SocketAddr, String> {
        let address = other.or(self.address).ok_or("the member has no address")?;
        Ok(SocketAddr::new(IpAddr::V4(address), port))
    }

    /// A secret's previous value, which a server may still expect during a rotation.
    pub(crate) fn previous(&self, name: &str) -> Option<&Secret<Vec<u8>>> {
        self.secrets.get(&previous_secret(name))
    }
}
