//! The source's evidence that a last pass has read everything in a member's directory (ADR 60).

use std::fs::{self, Metadata};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use muster_model::ids::MemberId;
use muster_model::plan::{CopyStamp, Quarantined, SealedDirectory};
use muster_model::time::Timestamp;
use muster_runtime::state_dir::{PRIVATE, write_atomic};

use super::Volumes;
use super::quarantine::volumes_in;
use crate::container::profile::data_dir;
use crate::storage::copy::store::Store;

/// In a member's directory: the stamp of its latest last pass.
const SEALED: &str = "sealed.json";

impl Volumes {
    /// Records that the member is stopped, and that this last pass starts.
    ///
    /// # Errors
    /// The file system returns an error.
    pub fn begin_seal(&self, member: MemberId, seal: u64, now: Timestamp) -> io::Result<()> {
        let directory = self.of(member);
        // An earlier attempt may be the one that counts.
        if read(&directory).is_some_and(|stamp| stamp.seal == Some(seal)) {
            return Ok(());
        }
        let stamp = serde_json::to_vec(&CopyStamp { taken: now, seal: Some(seal) })?;
        write_atomic(&directory.join(SEALED), &stamp, PRIVATE).map_err(io::Error::other)
    }

    /// See [`Quarantined::seal`]. This examines every file.
    #[must_use]
    pub fn seal_of(&self, found: &Quarantined) -> Option<u64> {
        verified(&self.quarantine.join(found.directory()))?.seal
    }

    /// Turns a sealed directory into the copy of `member`, unless that has one. Returns whether it did.
    ///
    /// # Errors
    /// The file system returns an error. The directory is then either in the quarantine or a complete copy.
    pub fn reuse(&self, old: SealedDirectory, member: MemberId) -> io::Result<bool> {
        let directory = self.quarantine.join(format!("{}-{}", old.member, old.since.0));
        let Some(stamp) = verified(&directory).filter(|stamp| stamp.seal == Some(old.seal)) else {
            return Ok(false);
        };
        Store::open(&Store::path(&self.copies, member))?.adopt(&directory, stamp.taken)
    }
}

fn read(directory: &Path) -> Option<CopyStamp> {
    serde_json::from_slice(&fs::read(directory.join(SEALED)).ok()?).ok()
}

/// The stamp of a directory that has nothing but what that pass has read.
fn verified(directory: &Path) -> Option<CopyStamp> {
    let (stamp, sealed) = (read(directory)?, changed(&fs::metadata(directory.join(SEALED)).ok()?));
    is_covered(directory, sealed).ok()?.then_some(stamp)
}

fn changed(metadata: &Metadata) -> (i64, i64) {
    (metadata.ctime(), metadata.ctime_nsec())
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

/// A pass reads only the volumes' data directories. It skips sockets, which hold nothing, and devices.
fn is_covered(directory: &Path, sealed: (i64, i64)) -> io::Result<bool> {
    let (volumes, mut open) = (volumes_in(directory), Vec::new());
    if entries(directory)?.len() != volumes.len() + 1 {
        return Ok(false);
    }
    for (name, volume) in volumes {
        let data = data_dir(directory, name.as_str());
        if entries(&volume)?.iter().any(|path| *path != data && !path.is_file()) {
            return Ok(false);
        }
        open.push(data);
    }
    while let Some(path) = open.pop() {
        let metadata = fs::symlink_metadata(&path)?;
        let kind = metadata.file_type();
        if changed(&metadata) > sealed || kind.is_block_device() || kind.is_char_device() {
            return Ok(false);
        }
        if kind.is_dir() {
            open.extend(entries(&path)?);
        }
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;
    use crate::storage::copy::scan::TIMESTAMP_STEP;
    use crate::storage::copy::store::Pending;
    use crate::storage::volumes::tests::here;

    const OLD: SealedDirectory = SealedDirectory { member: MemberId(1), since: Timestamp(5), seal: 40 };
    const NEW: MemberId = MemberId(2);

    /// Seals and quarantines a volume. `later` changes the member's directory after the pass has started.
    fn moved(later: fn(&Path) -> io::Result<()>) -> (tempfile::TempDir, Volumes, Option<u64>) {
        let (dir, volumes, plan) = here();
        volumes.prepare(&plan, &plan.members[0], None).unwrap();
        let own = volumes.of(OLD.member);
        fs::write(own.join("data/data/rows"), "old").unwrap();
        UnixListener::bind(own.join("data/data/socket")).unwrap();
        volumes.begin_seal(OLD.member, OLD.seal, Timestamp(3)).unwrap();
        std::thread::sleep(TIMESTAMP_STEP);
        later(&own).unwrap();
        volumes.begin_seal(OLD.member, OLD.seal, Timestamp(4)).unwrap();
        volumes.move_to_quarantine(OLD.member, OLD.since).unwrap();
        let seal = volumes.seal_of(&volumes.quarantined(&plan.platform)[0]);
        (dir, volumes, seal)
    }

    fn store(volumes: &Volumes) -> Store {
        Store::open(&Store::path(volumes.copies(), NEW)).unwrap()
    }

    #[test]
    fn a_sealed_directory_becomes_a_complete_copy_as_of_its_pass() {
        let (dir, volumes, seal) = moved(|_| Ok(()));
        assert_eq!(seal, Some(OLD.seal));
        assert!(!volumes.reuse(SealedDirectory { seal: 41, ..OLD }, NEW).unwrap());
        assert!(volumes.reuse(OLD, NEW).unwrap());
        assert_eq!(store(&volumes).stamp().unwrap(), Some(CopyStamp { taken: Timestamp(3), seal: None }));
        assert_eq!(fs::read(store(&volumes).volumes().unwrap()[0].1.join("rows")).unwrap(), b"old");
        assert!(entries(&dir.path().join("quarantine")).unwrap().is_empty());
    }

    #[test]
    fn what_the_pass_has_not_read_keeps_a_directory() {
        let changes: [fn(&Path) -> io::Result<()>; 5] = [
            |own| fs::write(own.join("data/data/rows"), "new"),
            |own| fs::remove_file(own.join("data/data/rows")),
            |own| fs::create_dir(own.join("data/data.saved")),
            |own| fs::write(own.join("notes.txt"), "kept"),
            |own| fs::create_dir_all(own.join("added/data")),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let (_dir, volumes, seal) = moved(change);
            assert_eq!((seal, volumes.reuse(OLD, NEW).unwrap()), (None, false), "change {number}");
        }
    }

    #[test]
    fn a_complete_copy_is_not_replaced() {
        let (dir, volumes, _) = moved(|_| Ok(()));
        fs::create_dir_all(store(&volumes).trees().join("current")).unwrap();
        store(&volumes).commit(CopyStamp { taken: Timestamp(9), seal: None }, Pending::default()).unwrap();
        assert!(!volumes.reuse(OLD, NEW).unwrap() && dir.path().join("quarantine/1-5").exists());
    }

    #[test]
    fn a_crash_before_the_rename_leaves_no_empty_copy_that_counts_as_complete() {
        let (dir, volumes, _) = moved(|_| Ok(()));
        assert!(store(&volumes).adopt(&dir.path().join("absent"), Timestamp(3)).is_err());
        fs::create_dir(store(&volumes).trees().join("current")).unwrap();
        assert_eq!(store(&volumes).stamp().unwrap(), None);
        assert!(volumes.reuse(OLD, NEW).unwrap());
    }
}
