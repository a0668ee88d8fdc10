//! Scans, the spool and the store together, on real directories.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use muster_model::plan::{CopyProblem, CopyStamp};
use muster_model::time::Timestamp;

use super::scan::{Known, Listings, Scan};
use super::spool;
use super::store::Store;
use crate::container::writers::OpenFiles;

const STAMP: CopyStamp = CopyStamp { taken: Timestamp(1), seal: None };

struct Pair {
    dir: tempfile::TempDir,
    known: Known,
}

impl Pair {
    fn with(files: &[&str]) -> Self {
        // Memory, so that the test does not depend on the free space of a disk.
        let pair = Self { dir: tempfile::tempdir_in("/dev/shm").unwrap(), known: Known::default() };
        for file in files {
            fs::create_dir_all(pair.source(file).parent().unwrap()).unwrap();
            fs::write(pair.source(file), "old").unwrap();
        }
        pair
    }

    fn source(&self, file: &str) -> PathBuf {
        self.dir.path().join("volume").join(file)
    }

    fn store(&self) -> Store {
        Store::open(&self.dir.path().join("copy")).unwrap()
    }

    fn copied(&self, file: &str) -> PathBuf {
        self.store().trees().join("current/volume").join(file)
    }

    fn scan(&self) -> Scan {
        self.known.scan(self.dir.path(), &["volume".into()], &OpenFiles::default()).unwrap()
    }

    /// Saves the changes directly where rsync would put them.
    fn transfer(&mut self) -> Listings {
        let (scan, store) = (self.scan(), self.store());
        store.prepare(0, 0, false).unwrap();
        let deadline = Instant::now() + Duration::from_secs(600);
        spool::save(self.dir.path(), &scan.changes, &store.trees().join("incoming"), deadline).unwrap();
        let listings = scan.listings.clone();
        assert_eq!(self.known.sent(scan, &store.accept(&listings).unwrap(), true), None);
        listings
    }

    fn pass(&mut self) {
        let listings = self.transfer();
        self.store().commit(STAMP, listings).unwrap();
    }
}

#[test]
fn a_rewrite_with_the_same_size_and_modification_time_is_found() {
    let mut pair = Pair::with(&["a", "b"]);
    // Files that changed in the last second are always sent again.
    std::thread::sleep(Duration::from_millis(1_200));
    pair.pass();
    assert!(pair.known.is_current(&pair.scan()));
    let modified = fs::metadata(pair.source("a")).unwrap().modified().unwrap();
    fs::write(pair.source("a"), "new").unwrap();
    File::open(pair.source("a")).unwrap().set_modified(modified).unwrap();
    assert_eq!(pair.scan().changes.len(), 1);
    pair.pass();
    assert_eq!(["a", "b"].map(|it| fs::read_to_string(pair.copied(it)).unwrap()), ["new", "old"]);
}

#[test]
fn the_copy_changes_only_with_a_commit_which_survives_a_crash() {
    let mut pair = Pair::with(&["db", "journal"]);
    pair.pass();
    fs::write(pair.source("db"), "new").unwrap();
    fs::remove_file(pair.source("journal")).unwrap();
    let listings = pair.transfer();
    let seen = || (fs::read_to_string(pair.copied("db")).unwrap(), pair.copied("journal").exists());
    assert_eq!(seen(), ("old".to_owned(), true));
    let record = serde_json::json!({ "stamp": { "taken": 2, "seal": 7 }, "listings": listings });
    fs::write(pair.dir.path().join("copy/commit.json"), record.to_string()).unwrap();
    assert_eq!(seen(), ("new".to_owned(), false));
    assert_eq!(pair.store().stamp().unwrap().unwrap().seal, Some(7));
}

#[test]
fn links_are_kept_and_never_followed() {
    let mut pair = Pair::with(&["a", "../outside/kept"]);
    let outside = pair.dir.path().join("outside");
    fs::hard_link(pair.source("a"), pair.source("b")).unwrap();
    symlink(&outside, pair.source("link")).unwrap();
    pair.pass();
    assert_eq!(fs::read_link(pair.copied("link")).unwrap(), outside);
    assert_eq!(fs::metadata(pair.copied("b")).unwrap().nlink(), 2);
    fs::remove_file(pair.source("link")).unwrap();
    fs::create_dir_all(pair.source("link/inner")).unwrap();
    pair.pass();
    assert!(pair.copied("link/inner").is_dir());
    assert!(outside.join("kept").exists() && !outside.join("inner").exists());
}

#[test]
fn a_transfer_that_does_not_fit_is_refused() {
    assert!(matches!(Pair::with(&[]).store().prepare(1 << 60, 1, true), Err(CopyProblem::NoSpace { .. })));
}
