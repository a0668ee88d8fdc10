//! Bytes of formats that have landed: what older programs wrote, for today's to read.

use std::path::Path;

/// The committed bytes of one format. `MUSTER_BLESS=1` writes them where they are missing, and never anew.
///
/// # Panics
/// They are missing, or cannot be written.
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
    fn what_is_missing_is_noticed_or_written_and_what_has_landed_stays() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("format");
        assert!(std::panic::catch_unwind(|| read(&file, false, || b"1".to_vec())).is_err());
        assert_eq!(read(&file, true, || b"1".to_vec()), b"1");
        assert_eq!(read(&file, true, || b"2".to_vec()), b"1");
    }
}
