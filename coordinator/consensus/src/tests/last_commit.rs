//! Recovery from a power failure or a failed sync during the last group commit.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use tokio::sync::watch;

use super::fixtures::LOG;
use super::sim_disk::SimDisk;
use crate::Disk;
use crate::history::{self, Record, WireBody, WireEntry, WireLogId};
use crate::log::{self, Command, Done, Memory, Sizes, Writer};
use crate::types::Payload;

const SIZES: Sizes = Sizes { segment: 4096, reserve: 64 };

fn id(index: u64) -> WireLogId {
    WireLogId { term: 1, node: 1, index }
}

fn entries(range: Range<u64>, size: usize) -> Command {
    let newest = range.end - 1;
    let entry = |index| {
        let payload = Payload(vec![b'x'; size].into());
        Record::Entry(WireEntry { id: id(index), body: WireBody::Normal { at_ms: 1, payload } })
    };
    let bytes = range.map(entry).fold(Vec::new(), |bytes, record| history::put(&record, bytes).unwrap());
    Command::Entries { bytes, newest, done: Done::Nobody }
}

/// An empty log.
fn empty() -> SimDisk {
    let disk = SimDisk::default();
    log::create(&disk, LOG, SIZES, &Memory::default()).unwrap();
    disk
}

fn open(disk: &SimDisk) -> (Memory, Writer) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    log::open(&disk, LOG, SIZES).unwrap().unwrap()
}

/// What a start after a power cut would read.
fn after_power_cut(disk: &SimDisk) -> Memory {
    let cut: Arc<dyn Disk> = Arc::new(disk.after_power_cut());
    log::read(&cut, LOG).unwrap().unwrap()
}

/// Opens a writer with the given commit index.
fn writer_committed_at(disk: &SimDisk, on: u64) -> Writer {
    let (_, writer) = open(disk);
    *writer.gauge().committed.lock().unwrap() = Some(id(on));
    writer
}

/// Runs the writer until it has processed all commands, and returns its error, if any.
fn commit(writer: Writer, commands: Vec<Command>) -> Option<String> {
    let (sender, receiver) = mpsc::channel();
    commands.into_iter().for_each(|command| sender.send(command).unwrap());
    drop(sender);
    let (failure, failed) = watch::channel(None);
    writer.run(&receiver, &failure);
    failed.borrow().clone()
}

#[test]
fn a_new_segment_does_not_count_entries_that_are_not_written_yet() {
    let disk = empty();
    assert_eq!(commit(writer_committed_at(&disk, 1), vec![entries(0..3, 10)]), None);
    // The entries fit in no segment, so the writer rotates and then fails, as if it had lost power at that point.
    let failed = commit(writer_committed_at(&disk, 4), vec![entries(3..5, 4096)]);
    assert!(failed.unwrap().contains("larger than a segment"));
    let memory = after_power_cut(&disk);
    assert_eq!((memory.committed, memory.last()), (Some(id(1)), Some(id(2))));
}

#[test]
fn the_commit_index_is_saved_on_close_but_never_before_its_entry() {
    let disk = SimDisk::default();
    log::create(&disk, LOG, Sizes { segment: 2 << 20, ..SIZES }, &Memory::default()).unwrap();
    // The first entry fills a commit, and the second one fits in no segment.
    let large = vec![entries(0..1, 1 << 20), entries(1..2, 3 << 20)];
    assert!(commit(writer_committed_at(&disk, 1), large).unwrap().contains("larger than a segment"));
    let memory = after_power_cut(&disk);
    assert_eq!((memory.committed, memory.last()), (None, Some(id(0))));
    assert_eq!(commit(writer_committed_at(&disk, 0), Vec::new()), None);
    assert_eq!(after_power_cut(&disk).committed, Some(id(0)));
}

#[test]
fn a_commit_does_not_wait_for_space_that_it_does_not_need() {
    let disk = SimDisk::default();
    let sizes = Sizes { segment: 1 << 20, ..SIZES };
    log::create(&disk, LOG, sizes, &Memory::default()).unwrap();
    let (_, writer) = open(&disk);
    // Make the writer fail instead of hanging if it does wait.
    writer.gauge().stopping.store(true, Ordering::Relaxed);
    disk.fill_after(1);
    // Large enough to trigger zeroing of the next block.
    assert_eq!(commit(writer, vec![entries(0..1, 300 << 10)]), None);
    assert_eq!(after_power_cut(&disk).last(), Some(id(0)));
}

#[test]
fn recovery_rewrites_a_frame_whose_sync_failed() {
    let disk = empty();
    let (_, writer) = open(&disk);
    disk.fail_syncs();
    assert!(commit(writer, vec![entries(0..1, 10)]).unwrap().contains("simulated sync failure"));
    disk.restore_syncs();
    assert_eq!(after_power_cut(&disk).last(), None);
    assert_eq!(open(&disk).0.last(), Some(id(0)), "a restart reads it from memory");
    assert_eq!(after_power_cut(&disk).last(), Some(id(0)));
}
