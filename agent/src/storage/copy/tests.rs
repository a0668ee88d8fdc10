//! Scans, streams and the store together, on real directories.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::Ordering;

use muster_model::plan::{CopyProblem, CopyStamp};
use muster_model::time::Timestamp;
use proptest::prelude::*;
use rustix::fs::{FallocateFlags, XattrFlags, fallocate, getxattr, setxattr};

use super::attributes::Attributes;
use super::decode::decode;
use super::encode::{self, Encoder, Meter};
use super::scan::{Known, Scan, Scope, TIMESTAMP_STEP};
use super::space::Reserve;
use super::store::{Pending, Store};
use super::stream::{Content, Names, Record};
use crate::container::writers::{OpenFiles, add_open_files};

const STAMP: CopyStamp = CopyStamp { taken: Timestamp(1), seal: None };

/// What becomes of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Confirmed,
    ReplyLost,
    Lost,
}

/// The cost of a transfer, in bytes.
#[derive(Debug)]
struct Cost {
    read: u64,
    sent: usize,
}

struct Pair {
    dir: tempfile::TempDir,
    known: Known,
    pending: Pending,
    /// The process whose open files count.
    writer: Option<u32>,
}

impl Pair {
    fn with(files: &[&str]) -> Self {
        // Memory, so that the test does not depend on the free space of a disk.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let pair = Self { dir, known: Known::default(), pending: Pending::default(), writer: None };
        fs::create_dir(pair.source("")).unwrap();
        files.iter().for_each(|file| pair.write(file, "old"));
        pair
    }

    fn source(&self, file: &str) -> PathBuf {
        self.dir.path().join("volume").join(file)
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        fs::create_dir_all(self.source(file).parent().unwrap()).unwrap();
        fs::write(self.source(file), content).unwrap();
    }

    fn open(&self, file: &str) -> File {
        File::options().write(true).open(self.source(file)).unwrap()
    }

    fn store(&self) -> Store {
        Store::open(&self.dir.path().join("copy")).unwrap()
    }

    fn copied(&self, file: &str) -> PathBuf {
        self.store().trees().join("current/volume").join(file)
    }

    fn scan(&mut self) -> Scan {
        let mut open = OpenFiles::new();
        self.writer.iter().for_each(|process| add_open_files(&mut open, &process.to_string()));
        self.known.scan(self.dir.path(), &["volume".into()], Scope::Changed, || Ok(open)).unwrap()
    }

    fn transfer(&mut self, fate: Fate) -> Cost {
        // A file that has just changed would be sent again in any case.
        std::thread::sleep(TIMESTAMP_STEP);
        let (scan, store, meter, mut stream) = (self.scan(), self.store(), Meter::default(), Vec::new());
        let mut encoder = Encoder::new(self.dir.path(), &self.known.digests, &meter, &mut stream).unwrap();
        encoder.add(&scan.changes, None).unwrap();
        let encoded = encoder.finish().unwrap();
        assert!(encoded.skipped.is_empty());
        self.known.digests.doubt(&encoded.contents);
        encode::end(&mut stream, self.known.volumes(), true).unwrap();
        if fate != Fate::Lost {
            store.prepare(0, 0, Reserve::Minimal).unwrap();
            let decoded = decode(&mut &stream[..], &store.incoming(), Reserve::Minimal).unwrap();
            store.accept_stream(&mut self.pending, decoded).unwrap();
        }
        if fate == Fate::Confirmed {
            self.known.digests.confirm(encoded.contents);
            self.known.sent(scan.changes.iter(), true);
        }
        Cost { read: meter.done.load(Ordering::Relaxed), sent: stream.len() }
    }

    /// Also checks the copy.
    fn pass(&mut self) -> Cost {
        let cost = self.transfer(Fate::Confirmed);
        self.store().commit(STAMP, std::mem::take(&mut self.pending)).unwrap();
        assert_same(&self.source(""), &self.copied(""));
        cost
    }
}

/// Compares names, types, modes, times, links, and the first and last MiB of each file.
pub fn assert_same(source: &Path, copy: &Path) {
    fn describe(path: &Path, at: &Path, all: &mut BTreeMap<PathBuf, (String, Vec<u8>)>) {
        let it = fs::symlink_metadata(path).unwrap();
        let mut content = Vec::new();
        if it.is_dir() {
            for entry in fs::read_dir(path).unwrap().map(Result::unwrap) {
                describe(&entry.path(), &at.join(entry.file_name()), all);
            }
        } else if it.is_file() {
            let (file, part) = (File::open(path).unwrap(), it.len().min(1 << 20));
            content = vec![0; 2 * part as usize];
            let (first, last) = content.split_at_mut(part as usize);
            file.read_exact_at(first, 0).and_then(|()| file.read_exact_at(last, it.len() - part)).unwrap();
        }
        let file = it.is_file().then(|| (it.len(), it.nlink(), it.mtime()));
        all.insert(
            at.to_owned(),
            (format!("{:o} {file:?} {:?}", it.mode(), fs::read_link(path).ok()), content),
        );
    }
    let [source, copy] = [source, copy].map(|root| {
        let mut all = BTreeMap::new();
        describe(root, Path::new(""), &mut all);
        all
    });
    assert_eq!(Vec::from_iter(source.keys()), Vec::from_iter(copy.keys()));
    for ((path, original), copied) in source.iter().zip(copy.values()) {
        assert_eq!(original.0, copied.0, "{path:?}");
        assert!(original.1 == copied.1, "the content of {path:?} differs");
    }
}

/// Bytes in which no two blocks are equal.
pub fn pattern(length: usize) -> Vec<u8> {
    let mut bytes = vec![1; length];
    for (part, n) in bytes.as_chunks_mut::<512>().0.iter_mut().zip(1_u32..) {
        part[..4].copy_from_slice(&n.to_le_bytes());
    }
    bytes
}

#[test]
fn a_rewrite_with_the_same_size_and_modification_time_is_found() {
    for watch_limit in [None, Some(0)] {
        let mut pair = Pair::with(&["a", "b"]);
        pair.known.watch_limit = watch_limit;
        // Without inotify, files that changed in the last second are always sent again.
        std::thread::sleep(std::time::Duration::from_millis(watch_limit.map_or(0, |_| 1_200)));
        pair.pass();
        let idle = pair.scan();
        assert_eq!((idle.changes.len(), idle.is_watched), (0, watch_limit.is_none()));
        let modified = fs::metadata(pair.source("a")).unwrap().modified().unwrap();
        pair.write("a", "new");
        pair.open("a").set_modified(modified).unwrap();
        assert_eq!(pair.scan().changes.len(), 1);
        pair.pass();
    }
}

#[test]
fn among_10_000_files_a_pass_examines_and_sends_only_what_has_changed() {
    let mut pair = Pair::with(&["log"]);
    (0..10_000).for_each(|number| pair.write(&number.to_string(), "old"));
    pair.pass();
    let idle = pair.scan();
    assert_eq!((idle.files, idle.examined, idle.changes.len()), (10_002, 1, 0));
    pair.write("log", "new");
    pair.write("created", "new");
    fs::remove_file(pair.source("17")).unwrap();
    assert!(pair.scan().examined < 10);
    assert!(pair.pass().sent < 500);
}

#[test]
fn changes_are_found_after_the_queue_of_events_has_overflowed() {
    let mut pair = Pair::with(&["a", "b", "last/file"]);
    pair.pass();
    let capacity = fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
    let files = [pair.open("a"), pair.open("b")];
    for file in files.iter().cycle().take(capacity.trim().parse::<usize>().unwrap() + 1) {
        file.write_all_at(b"x", 0).unwrap();
    }
    pair.write("last/file", "new");
    pair.write("new/file", "new");
    pair.pass();
    pair.write("new/file", "newer");
    assert!(pair.scan().examined < 4);
    pair.pass();
}

#[test]
fn a_volume_that_outgrows_the_watch_limit_is_scanned() {
    let mut pair = Pair::with(&["a/file"]);
    pair.known.watch_limit = Some(2);
    assert!(pair.scan().is_watched);
    pair.pass();
    pair.write("b/file", "new");
    pair.pass();
    pair.write("b/file", "newer");
    assert!(!pair.scan().is_watched);
    pair.pass();
}

#[test]
fn renamed_directories_stay_watched() {
    let mut pair = Pair::with(&["a/inner/file", "b/inner/other"]);
    pair.pass();
    for (from, to) in [("a", "c"), ("b", "a"), ("c", "b")] {
        fs::rename(pair.source(from), pair.source(to)).unwrap();
    }
    pair.pass();
    pair.write("a/inner/other", "new");
    pair.write("b/inner/file", "new");
    pair.pass();
}

#[test]
fn a_write_through_one_hard_link_reaches_the_others() {
    let mut pair = Pair::with(&["a/file", "b/other"]);
    pair.pass();
    fs::hard_link(pair.source("a/file"), pair.source("b/link")).unwrap();
    pair.pass();
    pair.write("b/link", "new");
    pair.pass();
    pair.write("b/link", "newer");
    fs::remove_file(pair.source("b/link")).unwrap();
    pair.pass();
}

#[test]
fn writes_through_a_mapping_are_found() {
    let mut pair = Pair::with(&[]);
    pair.write("mapped", pattern(64 << 10));
    pair.pass();
    let script = "import mmap, os, sys\nmap = mmap.mmap(os.open(sys.argv[1], os.O_RDWR), 0)\n\
        for line in sys.stdin: map[int(line)] += 1; print(flush=True)";
    let mut command = Command::new("python3");
    command.args(["-c", script]);
    let mut app =
        command.arg(pair.source("mapped")).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut input, mut output) = (app.stdin.take().unwrap(), BufReader::new(app.stdout.take().unwrap()));
    pair.writer = Some(app.id());
    // None of these has an event or, in memory, a new change time.
    for _ in 0..3 {
        writeln!(input, "5000").unwrap();
        assert_eq!(output.read_line(&mut String::new()).unwrap(), 1);
        assert!((4_096..5_000).contains(&pair.pass().sent));
    }
    assert!(pair.pass().sent < 30, "an idle mapping is not sent");
    drop(input);
    app.wait().unwrap();
}

#[test]
fn only_changed_blocks_are_sent_and_written() {
    let mut pair = Pair::with(&[]);
    pair.write("db", pattern(4 << 20));
    pair.pass();
    let inode = fs::metadata(pair.copied("db")).unwrap().ino();
    pair.open("db").write_all_at(b"row", 70_000).unwrap();
    assert!(pair.pass().sent < 5_000);
    assert_eq!(fs::metadata(pair.copied("db")).unwrap().ino(), inode);
}

#[test]
fn only_the_end_of_an_open_log_is_read() {
    let mut pair = Pair::with(&[]);
    pair.write("log", pattern(1 << 20));
    pair.writer = Some(std::process::id());
    let mut log = File::options().append(true).open(pair.source("log")).unwrap();
    pair.pass();
    log.write_all(b"line\n").unwrap();
    assert_eq!(pair.pass().read, 5);
    pair.open("log").write_all_at(b"edited", 0).unwrap();
    assert!(pair.pass().read > 1 << 20);
    log.set_len(0).and_then(|()| log.write_all(&vec![7; 2 << 20])).unwrap();
    assert_eq!(pair.pass().read, 2 << 20);
}

#[test]
fn holes_are_neither_read_nor_sent_nor_allocated() {
    let mut pair = Pair::with(&["sparse"]);
    pair.open("sparse").write_all_at(&pattern(8_192), 8 << 30).unwrap();
    let cost = pair.pass();
    assert!(cost.read <= 12 << 10 && cost.sent < 13 << 10, "{cost:?}");
    assert!(fs::metadata(pair.copied("sparse")).unwrap().blocks() <= 24);
    fallocate(pair.open("sparse"), FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 8 << 30, 4_096)
        .unwrap();
    assert!(pair.pass().sent < 300);
    assert!(fs::metadata(pair.copied("sparse")).unwrap().blocks() <= 16);
}

#[test]
fn the_copy_changes_only_with_a_commit_which_survives_a_crash() {
    let mut pair = Pair::with(&["db", "journal"]);
    pair.pass();
    pair.write("db", "new");
    fs::remove_file(pair.source("journal")).unwrap();
    pair.transfer(Fate::Confirmed);
    let seen = || (fs::read_to_string(pair.copied("db")).unwrap(), pair.copied("journal").exists());
    assert_eq!(seen(), ("old".to_owned(), true));
    // The crash has left a part of the patch.
    fs::write(pair.copied("db"), "ne").unwrap();
    let Pending { listings, patches } = &pair.pending;
    let record =
        serde_json::json!({ "stamp": { "taken": 2, "seal": 7 }, "listings": listings, "patches": patches });
    for _ in 0..2 {
        fs::write(pair.dir.path().join("copy/commit.json"), record.to_string()).unwrap();
        assert_eq!(seen(), ("new".to_owned(), false));
    }
    assert_eq!(pair.store().stamp().unwrap().unwrap().seal, Some(7));
}

#[test]
fn links_are_kept_and_never_followed() {
    let mut pair = Pair::with(&["a", "../outside/kept"]);
    let outside = pair.dir.path().join("outside");
    fs::hard_link(pair.source("a"), pair.source("b")).unwrap();
    symlink(&outside, pair.source("link")).unwrap();
    pair.pass();
    fs::remove_file(pair.source("link")).unwrap();
    fs::create_dir_all(pair.source("link/inner")).unwrap();
    pair.pass();
    assert!(outside.join("kept").exists() && !outside.join("inner").exists());
}

#[test]
fn attributes_and_special_files_are_kept() {
    let mut pair = Pair::with(&["file"]);
    pair.pass();
    rustix::fs::mkfifoat(rustix::fs::CWD, pair.source("fifo"), rustix::fs::Mode::RWXU).unwrap();
    fs::set_permissions(pair.source("file"), fs::Permissions::from_mode(0o4750)).unwrap();
    // Before Linux 6.6, memory has no extended attributes.
    let is_set = setxattr(pair.source("file"), "user.tag", b"x", XattrFlags::empty()).is_ok();
    pair.pass();
    assert_eq!(getxattr(pair.copied("file"), "user.tag", &mut [0; 8][..]).is_ok(), is_set);
}

#[test]
fn a_stream_cannot_write_outside_its_directory() {
    let pair = Pair::with(&["kept"]);
    let outside = || pair.source("").into_os_string().into_encoded_bytes();
    let file = || Content::File { length: 0, base: None };
    let streams = [
        vec![("../volume/new", file())],
        vec![("link", Content::Symlink(outside())), ("link/new", file())],
        vec![("link", Content::Symlink(outside())), ("link", Content::Directory(Names::All(Vec::new())))],
        vec![("link", Content::Symlink(outside())), ("new", Content::HardLink(b"link/kept".to_vec()))],
    ];
    for entries in streams {
        let (incoming, mut stream) = (tempfile::tempdir_in(pair.dir.path()).unwrap(), Vec::new());
        let attributes = Attributes::of(&pair.open("kept")).unwrap();
        for (path, content) in entries {
            Record::Entry { path: path.into(), attributes: attributes.clone(), content }
                .write(&mut stream)
                .unwrap();
        }
        encode::end(&mut stream, Vec::new(), true).unwrap();
        assert!(decode(&mut &stream[..], incoming.path(), Reserve::Minimal).is_err());
        assert_eq!(
            (fs::read_dir(pair.source("")).unwrap().count(), pair.open("kept").metadata().unwrap().nlink()),
            (1, 1)
        );
    }
}

#[test]
fn a_transfer_that_does_not_fit_is_refused() {
    let refused = Pair::with(&[]).store().start_over(Pending::default(), 1 << 60, 1);
    assert!(matches!(refused, Err(CopyProblem::NoSpace { .. })));
}

/// One of few paths, so that operations meet. Many of them fail, as a write to a directory does.
fn any_path() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(&["a", "b", "c"][..]), 1..3).prop_map(|names| names.join("/"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_changes_and_lost_transfers_end_in_an_equal_copy(
        steps in prop::collection::vec((0..24_u8, any_path(), any_path(), 0..20_000_u64, 1..9_000_u64), 80),
    ) {
        let mut pair = Pair::with(&["a/a", "a/b", "b"]);
        for (step, path, other, offset, length) in steps {
            let (path, other) = (pair.source(&path), pair.source(&other));
            let open = || File::options().write(true).create(true).truncate(false).open(&path);
            match step {
                0..=6 => _ = open().and_then(|it| it.write_all_at(&vec![step; length as usize], offset)),
                7 | 8 => _ = open().and_then(|it| it.set_len(offset)),
                9 | 10 => _ = fs::create_dir_all(path),
                11 | 12 => _ = fs::rename(path, other),
                13 => _ = super::remove(&path),
                // See `RESCAN_AFTER` for a link that no scan has seen.
                14 => _ = (fs::hard_link(path, other), pair.scan()),
                15 | 16 => _ = pair.transfer(Fate::Confirmed),
                17 | 18 => _ = pair.transfer(Fate::ReplyLost),
                19 => _ = pair.transfer(Fate::Lost),
                20 => _ = pair.scan(),
                _ => _ = pair.pass(),
            }
        }
        pair.pass();
    }
}
