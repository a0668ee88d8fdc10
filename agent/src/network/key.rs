//! Passes a private key to a WireGuard device.

use muster_runtime::secret::Secret;

use crate::network::command::{CommandError, run};

/// Sets the device's private key. The key goes through a pipe: the AppArmor profile of `wg` in Ubuntu 25.04 and later
/// denies all key files outside `/etc/wireguard`.
pub async fn set(device: &str, private: &Secret<String>) -> Result<(), CommandError> {
    run("wg", &["set", device, "private-key", "/dev/stdin"], private.expose()).await.map(drop)
}
