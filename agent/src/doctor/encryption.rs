//! Reports whether the data directory is encrypted. Encryption is optional, so no result is a warning.

use std::path::Path;

use muster_model::observed::Encryption;

use super::Finding;
use crate::storage::encryption::of_state_dir;

pub(super) fn check(state: &Path) -> Finding {
    const EXCLUDED: &str = "; services with `place.encrypted` are not placed here";
    let (found, effect) = match of_state_dir(state) {
        Encryption::Encrypted => ("is on dm-crypt", ""),
        Encryption::NotEncrypted => ("is not on dm-crypt", EXCLUDED),
        Encryption::Unknown => ("is on storage whose encryption cannot be determined", EXCLUDED),
    };
    Finding::ok("encryption", format!("{} {found}{effect}", state.display()))
}
