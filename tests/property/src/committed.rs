//! Byte fixtures of stored formats, which earlier versions wrote and this one must read.

use std::path::Path;

/// Reads a fixture. `MUSTER_BLESS=1` creates a missing one, but never overwrites one.
///
/// # Panics
/// The fixture is missing, or cannot be written.
#[must_use]
pub fn committed(file: &Path, written: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    read(file, std::env::var_os("MUSTER_BLESS").is_some(), written)
}

fn read(file: &Path, bless: bool, written: impl FnOnce() -> Vec<u8>) -> Vec<u8> {
    if bless && !file.exists() {
        std::fs::write(file, written()).expect("the source tree can be written");
    }
    let bytes = std::fs::read(file).unwrap_or_default();
    assert!(!bytes.is_empty(), "{} is missing: MUSTER_BLESS=1 writes it", file.display());
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blessing_creates_a_missing_fixture_and_never_overwrites_one() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("format");
        assert!(std::panic::catch_unwind(|| read(&file, false, || b"1".to_vec())).is_err());
        assert_eq!(read(&file, true, || b"1".to_vec()), b"1");
        assert_eq!(read(&file, true, || b"2".to_vec()), b"1");
    }
}
