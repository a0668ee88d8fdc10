//! Checks that the host has enough free space for an archive and the image in it, and cancels work that fills the disk.

use std::convert::Infallible;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use muster_runtime::spool::room as on_disk;

use crate::container::runtime::images::ImageStore;
use crate::storage::disk::{Disk, Fill, inode_reserve, reserve};

/// Between two checks of the disk while Docker adds an image.
pub const WATCH_PERIOD: Duration = Duration::from_millis(250);

/// The containerd store keeps the archive's layers and the unpacked files, which are larger if the layers are compressed.
const fn stored_size(store: &ImageStore, archive: u64) -> u64 {
    if store.keeps_layers { archive.saturating_mul(3) } else { archive }
}

/// The most space that Docker uses while it loads an archive. The classic store extracts it to a temporary directory first.
pub const fn peak_size(store: &ImageStore, archive: u64) -> u64 {
    if store.keeps_layers { stored_size(store, archive) } else { archive.saturating_mul(2) }
}

fn is_same_disk(one: &Path, other: &Path) -> bool {
    let device = |path: &Path| std::fs::metadata(path).map(|meta| meta.dev()).ok();
    device(one).is_some_and(|own| device(other) == Some(own))
}

/// Whether the disk of Docker's store lacks space for `stored` more bytes there and `spooled` more in `spool`.
pub fn is_store_short(spool: &Path, store: &ImageStore, spooled: u64, stored: u64) -> bool {
    let spooled = if is_same_disk(spool, &store.directory) { spooled } else { 0 };
    store.directory.exists() && on_disk(&store.directory, stored.saturating_add(spooled)).is_err()
}

/// Checks that `spool` has space for the rest of an archive, and Docker's store for its content.
///
/// # Errors
/// Space is insufficient or cannot be determined.
pub fn room(spool: &Path, store: &ImageStore, left: u64, size: u64) -> Result<(), String> {
    let (engine, size) = (store.directory.as_path(), stored_size(store, size));
    if is_same_disk(spool, engine) {
        return on_disk(spool, left.saturating_add(size));
    }
    on_disk(spool, left)?;
    // If the directory is not visible to the agent, Docker itself reports a full disk.
    if engine.exists() { on_disk(engine, size) } else { Ok(()) }
}

/// Whether an image must not take more. It may use half of the reserve, because it can be the fix for the app that has
/// filled the disk.
fn is_used_up(fill: Fill) -> bool {
    fill.free < reserve(fill.bytes) / 2 || fill.free_inodes < inode_reserve(fill.inodes) / 2
}

/// Returns the reason once a pull or load must be cancelled. Docker then removes what it has received.
pub async fn until_used_up(store: &Path) -> String {
    let disk = Disk::new(store);
    while !disk.fill().is_ok_and(is_used_up) {
        tokio::time::sleep(WATCH_PERIOD).await;
    }
    format!("stopped, because the disk of {} is full; free some space", store.display())
}

/// Calls `relieve` whenever the disk is under pressure and has lost another percent of its space.
pub async fn on_rising_pressure(store: &Path, relieve: impl Fn()) -> Infallible {
    let (disk, mut free_before) = (Disk::new(store), u8::MAX);
    loop {
        if let Ok(fill) = disk.fill() {
            if fill.is_under_pressure() && fill.free_percent() < free_before {
                relieve();
            }
            free_before = fill.free_percent();
        }
        tokio::time::sleep(WATCH_PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_never_makes_a_host_refuse_work() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore { directory: dir.path().to_owned(), keeps_layers: false };
        assert!(stored_size(&ImageStore { keeps_layers: true, ..store.clone() }, 100) >= 200);
        let why = room(dir.path(), &store, 0, u64::MAX / 4).unwrap_err();
        assert!(why.contains("MiB free") && why.contains("free some space"), "{why}");
        assert_eq!(room(dir.path(), &store, 0, 1), on_disk(dir.path(), 1));
    }

    #[test]
    fn a_spool_on_another_disk_is_no_reason_to_remove_images() {
        let dir = tempfile::tempdir().unwrap();
        let store = ImageStore { directory: dir.path().to_owned(), keeps_layers: false };
        assert!(is_store_short(dir.path(), &store, u64::MAX, 0));
        assert_eq!(is_store_short(Path::new("/proc"), &store, u64::MAX, 0), on_disk(dir.path(), 0).is_err());
    }
}
