//! The thread that owns the segments: group commit, rotation and deletion. A frame is acknowledged only once it is
//! durable. A failed fsync stops the writer permanently; on a full disk it waits. Must not interpret entries.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_runtime::simulated::World;
use openraft::storage::IOFlushed;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::disk::{Disk, DiskFile, is_full};
use crate::history::{self, Record, WireLogId, WireVote};
use crate::log::frame::{self, HEADER, Header};
use crate::log::recover::Sizes;
use crate::types::Types;

const SPARE: &str = "spare.seg";
/// A group commit is written when it reaches this size or the queue is empty.
const GROUP: usize = 1 << 20;
/// The retry interval on a full disk, and the longest delay before the commit index is persisted.
const IDLE: Duration = Duration::from_millis(250);
/// The size of the blocks that are zeroed ahead of the frames.
const ZERO_BLOCK: u64 = 256 << 10;

/// A request from the store. Requests are processed in order.
pub(crate) enum Command {
    Entries { bytes: Vec<u8>, newest: u64, done: Done },
    Vote(WireVote, Done),
    Truncate { after: Option<u64>, done: Done },
    Purge(WireLogId),
}

/// The recipient of the notification that a command is durable.
pub(crate) enum Done {
    Nobody,
    Raft(IOFlushed<Types>),
    Waiter(oneshot::Sender<io::Result<()>>),
}

impl Done {
    fn notify(self, result: io::Result<()>) {
        match self {
            Self::Nobody => {}
            Self::Raft(flushed) => flushed.io_completed(result),
            // The waiter may have been cancelled.
            Self::Waiter(waiter) => drop(waiter.send(result)),
        }
    }
}

/// State shared by the store and the writer, outside the command queue.
#[derive(Debug, Default)]
pub(crate) struct Gauge {
    /// The last committed entry, which has already been queued. Persisted lazily with the next frame.
    pub committed: Mutex<Option<WireLogId>>,
    /// Bytes that can be written without allocating more space.
    pub free_bytes: AtomicU64,
    /// Bytes of entries that wait to be written.
    pub queued: AtomicU64,
    /// The next segment could not be allocated.
    pub short: AtomicBool,
    pub stopping: AtomicBool,
}

/// A segment that is only read at the next start.
pub(super) struct Sealed {
    pub segment: u64,
    /// Greatest index of its entries.
    pub newest: Option<u64>,
}

/// The segment that is being written.
pub(super) struct Tail {
    pub segment: u64,
    pub file: Arc<dyn DiskFile>,
    pub offset: u64,
    pub chain: u32,
    pub newest: Option<u64>,
    pub length: u64,
}

impl Tail {
    pub fn seal(&self) -> Sealed {
        Sealed { segment: self.segment, newest: self.newest }
    }
}

pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    log: [u8; 16],
    sizes: Sizes,
    sealed: VecDeque<Sealed>,
    tail: Tail,
    spare: Option<Arc<dyn DiskFile>>,
    gauge: Arc<Gauge>,
    vote: Option<WireVote>,
    /// The persisted commit index. The entry that it refers to is also on disk.
    committed: Option<WireLogId>,
    purged: Option<WireLogId>,
}

/// A group commit being assembled.
#[derive(Default)]
struct Group {
    body: Vec<u8>,
    done: Vec<Done>,
    newest: Option<u64>,
    queued: u64,
    /// The commit index, if it has not been persisted yet.
    committed: Option<WireLogId>,
    purge: bool,
}

impl Writer {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        log: [u8; 16],
        sizes: Sizes,
        sealed: Vec<Sealed>,
        tail: Tail,
        checkpoint: Record,
    ) -> Self {
        let (vote, committed, purged) = match checkpoint {
            Record::Checkpoint { vote, committed, purged } => (vote, committed, purged),
            _ => (None, None, None),
        };
        let mut writer = Self {
            disk,
            log,
            sizes,
            sealed: sealed.into(),
            tail,
            spare: None,
            gauge: Arc::new(Gauge::default()),
            vote,
            committed,
            purged,
        };
        writer.prepare_spare();
        writer
    }

    pub fn gauge(&self) -> Arc<Gauge> {
        Arc::clone(&self.gauge)
    }

    /// Runs until the last sender is gone. `failure` gets the reason when the disk fails.
    pub fn run(mut self, commands: &Receiver<Command>, failure: &watch::Sender<Option<String>>) {
        while self.process_batch(commands.recv_timeout(IDLE), commands, failure) {}
    }

    /// Like [`Self::run`], but as a task on a simulated host. Each commit takes simulated time, and a power failure
    /// loses the commands not yet written.
    pub async fn run_simulated(
        mut self,
        world: &'static dyn World,
        commands: Receiver<Command>,
        failure: watch::Sender<Option<String>>,
    ) {
        let mut last = Instant::now();
        loop {
            sleep(world.commit_time()).await;
            let first = match commands.try_recv() {
                Ok(command) => Ok(command),
                Err(TryRecvError::Disconnected) => Err(RecvTimeoutError::Disconnected),
                Err(TryRecvError::Empty) if last.elapsed() < IDLE => continue,
                Err(TryRecvError::Empty) => Err(RecvTimeoutError::Timeout),
            };
            last = Instant::now();
            if !self.process_batch(first, &commands, &failure) {
                return;
            }
        }
    }

    /// Writes one batch of queued commands. Returns false when the writer must stop.
    fn process_batch(
        &mut self,
        first: Result<Command, RecvTimeoutError>,
        commands: &Receiver<Command>,
        failure: &watch::Sender<Option<String>>,
    ) -> bool {
        self.serve(first, commands).unwrap_or_else(|error| {
            let reason = error.to_string();
            tracing::error!(reason, "the log is no longer writable");
            failure.send_if_modified(|known| {
                let first = known.is_none();
                known.get_or_insert(reason);
                first
            });
            false
        })
    }

    fn serve(
        &mut self,
        first: Result<Command, RecvTimeoutError>,
        commands: &Receiver<Command>,
    ) -> io::Result<bool> {
        // Read the commit index before draining the queue, so that its entries are on disk or in this group.
        let committed = *self.gauge.committed.lock().unwrap_or_else(PoisonError::into_inner);
        let disconnected = matches!(first, Err(RecvTimeoutError::Disconnected));
        let mut group = Group::default();
        match first {
            Ok(command) => self.collect(command, &mut group)?,
            Err(RecvTimeoutError::Timeout) => self.prepare_spare(),
            Err(RecvTimeoutError::Disconnected) => {}
        }
        while group.body.len() < GROUP
            && let Ok(command) = commands.try_recv()
        {
            self.collect(command, &mut group)?;
        }
        // If the group is full, some committed entries may still be queued.
        if group.body.len() < GROUP && committed != self.committed {
            group.committed = committed;
        }
        if group.done.is_empty() && group.committed.is_none() {
            return Ok(!disconnected);
        }
        self.commit(group)?;
        Ok(true)
    }

    fn collect(&mut self, command: Command, group: &mut Group) -> io::Result<()> {
        let (record, done) = match command {
            Command::Entries { bytes, newest, done } => {
                group.queued += bytes.len() as u64;
                group.body.extend_from_slice(&bytes);
                group.newest = group.newest.max(Some(newest));
                group.done.push(done);
                return Ok(());
            }
            Command::Vote(vote, done) => {
                self.vote = Some(vote);
                (Record::Vote(vote), done)
            }
            Command::Truncate { after, done } => (Record::Truncate { after }, done),
            Command::Purge(id) => {
                self.purged = Some(id);
                group.purge = true;
                (Record::Purge(id), Done::Nobody)
            }
        };
        group.done.push(done);
        group.body = history::put(&record, std::mem::take(&mut group.body)).map_err(io::Error::other)?;
        Ok(())
    }

    fn commit(&mut self, mut group: Group) -> io::Result<()> {
        if let Some(id) = group.committed {
            group.body = history::put(&Record::Committed(id), group.body).map_err(io::Error::other)?;
        }
        let result = if group.body.is_empty() { Ok(()) } else { self.write(&group) };
        let result = result.map_err(|error| self.with_location(&error));
        self.gauge.queued.fetch_sub(group.queued, Ordering::Relaxed);
        self.publish_free_bytes();
        // Notify the newest first: it covers all earlier ones, so Raft is woken only once.
        for done in group.done.into_iter().rev() {
            done.notify(match &result {
                Ok(()) => Ok(()),
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
        result?;
        if group.purge {
            self.delete_purged().map_err(|error| self.with_location(&error))?;
        }
        self.prepare_spare();
        Ok(())
    }

    /// Adds the file name and offset to an error.
    fn with_location(&self, error: &io::Error) -> io::Error {
        let file = self.disk.describe(&frame::name(self.tail.segment));
        io::Error::new(error.kind(), format!("log {file} at offset {}: {error}", self.tail.offset))
    }

    fn write(&mut self, group: &Group) -> io::Result<()> {
        if self.tail.offset + frame::frame_size(group.body.len()) > self.tail.length {
            self.rotate()?;
        }
        if self.tail.offset + frame::frame_size(group.body.len()) > self.tail.length {
            return Err(io::Error::other("a group commit is larger than a segment"));
        }
        let (bytes, sum) = frame::encode(self.tail.segment, self.tail.chain, &group.body);
        let (file, offset) = (Arc::clone(&self.tail.file), self.tail.offset);
        // The space is allocated, but a copy-on-write file system may still run out of it.
        self.wait_for_space(|_| file.write_at(&bytes, offset))?;
        self.zero_ahead(offset, offset + bytes.len() as u64)?;
        file.sync()?;
        self.committed = group.committed.or(self.committed);
        self.tail.offset += bytes.len() as u64;
        self.tail.chain = sum;
        self.tail.newest = self.tail.newest.max(group.newest);
        Ok(())
    }

    /// Zeroes the rest of a block when a frame first reaches it. The file system journals the first write to
    /// preallocated space, and fsync waits for the journal. Zeroing ahead incurs that cost only once per block.
    fn zero_ahead(&self, from: u64, end: u64) -> io::Result<()> {
        if end / ZERO_BLOCK == from / ZERO_BLOCK {
            return Ok(());
        }
        let until = self.tail.length.min((end / ZERO_BLOCK + 1) * ZERO_BLOCK);
        let zeros = vec![0; usize::try_from(until.saturating_sub(end)).map_err(io::Error::other)?];
        match self.tail.file.write_at(&zeros, end) {
            // The frame is already written, and must not wait for space for the zeros.
            Err(error) if is_full(&error) => Ok(()),
            other => other,
        }
    }

    /// Seals the current segment and starts the next, which begins with a checkpoint.
    fn rotate(&mut self) -> io::Result<()> {
        self.wait_for_space(|writer| match writer.spare {
            Some(_) => Ok(()),
            None => writer.allocate_spare(),
        })?;
        let header = Header { segment: self.tail.segment + 1, log: self.log, chain: self.tail.chain };
        // Use the persisted commit index: the pending group is not written yet, and may never be.
        let checkpoint =
            Record::Checkpoint { vote: self.vote, committed: self.committed, purged: self.purged };
        let (head, chain) = first_bytes(&header, &checkpoint)?;
        let file = self.spare.take().ok_or_else(|| io::Error::other("no spare segment"))?;
        self.wait_for_space(|_| file.write_at(&head, 0))?;
        file.sync()?;
        self.disk.rename(SPARE, &frame::name(header.segment))?;
        self.disk.sync_dir()?;
        let length = file.size()?;
        let offset = head.len() as u64;
        let next = Tail { segment: header.segment, file, offset, chain, newest: None, length };
        let before = std::mem::replace(&mut self.tail, next);
        self.sealed.push_back(before.seal());
        Ok(())
    }

    /// Deletes the oldest segments that hold nothing but purged entries.
    fn delete_purged(&mut self) -> io::Result<()> {
        let Some(purged) = self.purged else { return Ok(()) };
        while let Some(oldest) =
            self.sealed.pop_front_if(|oldest| oldest.newest.is_none_or(|newest| newest <= purged.index))
        {
            self.disk.remove(&frame::name(oldest.segment))?;
            // Sync each deletion: if only a later one survived a crash, the gap would look like a lost segment.
            self.disk.sync_dir()?;
        }
        Ok(())
    }

    /// Preallocates the next segment. On a full disk, a later call retries.
    fn prepare_spare(&mut self) {
        if self.spare.is_none()
            && let Err(error) = self.allocate_spare()
            // Warn only once, because this is retried several times a second.
            && !self.gauge.short.load(Ordering::Relaxed)
        {
            tracing::warn!(%error, "no space for the log's next segment");
        }
        // Update the flag only after trying to allocate: every rotation briefly leaves no spare.
        self.gauge.short.store(self.spare.is_none(), Ordering::Relaxed);
        self.publish_free_bytes();
    }

    fn allocate_spare(&mut self) -> io::Result<()> {
        let file = self.disk.create(SPARE)?;
        if let Err(error) = file.allocate(self.sizes.segment) {
            drop(file);
            // Release the partial allocation.
            self.disk.remove(SPARE)?;
            return Err(error);
        }
        self.spare = Some(file);
        Ok(())
    }

    fn publish_free_bytes(&self) {
        let free_bytes = match &self.spare {
            Some(_) => self.sizes.segment.saturating_sub(HEADER + frame::frame_size(256)),
            None => self.tail.length.saturating_sub(self.tail.offset),
        };
        self.gauge.free_bytes.store(free_bytes, Ordering::Relaxed);
    }

    /// Retries `step` while the disk is full, unless the node is stopping.
    fn wait_for_space(&mut self, mut step: impl FnMut(&mut Self) -> io::Result<()>) -> io::Result<()> {
        loop {
            match step(self) {
                Err(error) if is_full(&error) && !self.gauge.stopping.load(Ordering::Relaxed) => {
                    self.gauge.free_bytes.store(0, Ordering::Relaxed);
                    std::thread::sleep(IDLE);
                }
                other => return other,
            }
        }
    }

    /// Creates a segment durably, without an existing spare.
    pub(super) fn new_segment(
        disk: &dyn Disk,
        sizes: Sizes,
        header: Header,
        checkpoint: &Record,
    ) -> io::Result<()> {
        let (head, _) = first_bytes(&header, checkpoint)?;
        let file = disk.create(SPARE)?;
        file.allocate(sizes.segment)?;
        file.write_at(&head, 0)?;
        file.sync()?;
        disk.rename(SPARE, &frame::name(header.segment))?;
        disk.sync_dir()
    }
}

/// Header and first frame of a segment, and that frame's checksum.
fn first_bytes(header: &Header, checkpoint: &Record) -> io::Result<(Vec<u8>, u32)> {
    let body = history::put(checkpoint, Vec::new()).map_err(io::Error::other)?;
    let (first, chain) = frame::encode(header.segment, header.chain, &body);
    let mut head = header.encode();
    head.extend_from_slice(&first);
    Ok((head, chain))
}
