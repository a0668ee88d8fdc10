//! Takes changes to the receiver, and tracks what it has.
//!
//! rsync sends the first pass of a session, because it can compare all files. Later passes, and sparse files, travel as a
//! stream. A receiver of Muster 0.3 gets everything through rsync.

use std::io::{self, BufWriter, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use muster_model::ids::MemberId;
use muster_model::plan::CopyProblem;
use rustix::fs::FileType;
use rustix::net::sockopt;
use tokio::sync::Mutex;

use super::capture::Capture;
use super::protocol::{self, Accepted, BUFFER, Hangup, Request, Stream, Turn, call, no_response};
use super::{SPOOL, blocking, rsync};
use crate::storage::copy::decode::decode;
use crate::storage::copy::digests::Digests;
use crate::storage::copy::encode::{self, Encoded, Encoder, Meter};
use crate::storage::copy::scan::{Change, Known, Scan};
use crate::storage::copy::space::Reserve;

/// For a smaller file, asking for the receiver's digests saves too little.
const COMPARED_MIN: u64 = 128 << 10;
const COMPARED_FILES_MAX: usize = 10_000;

/// Says that a transfer takes the copy to one instant.
pub struct AtRest {
    pub as_of: Instant,
    pub seal: Option<u64>,
    /// Whether that is still true after the files were read.
    pub holds: Box<dyn Fn() -> bool + Send + Sync>,
}

impl AtRest {
    pub fn since(as_of: Instant) -> Self {
        Self { as_of, seal: None, holds: Box::new(|| true) }
    }
}

pub struct Link {
    /// The agent's directory.
    state: PathBuf,
    member: MemberId,
    to: SocketAddr,
    /// Blocking work owns the lock from before it starts, so that an abandoned pass cannot overtake a later one.
    known: Arc<Mutex<Known>>,
    sequence: Option<u64>,
    number: u64,
    patches: bool,
    meter: Arc<Meter>,
}

impl Link {
    pub fn new(state: &Path, member: MemberId, to: SocketAddr) -> Self {
        let (state, known, meter) = (state.to_owned(), Arc::default(), Arc::default());
        Self { state, member, to, known, sequence: None, number: 0, patches: false, meter }
    }

    /// Cancels what is left of the previous pass, and returns the meter of the next.
    pub fn restart(&mut self, patches: bool) -> Arc<Meter> {
        if std::mem::replace(&mut self.patches, patches) && !patches {
            self.start_over();
        }
        std::mem::take(&mut self.meter).is_cancelled.store(true, Ordering::Relaxed);
        Arc::clone(&self.meter)
    }

    /// Forgets what the receiver has.
    pub fn start_over(&mut self) {
        (self.known, self.sequence) = (Arc::default(), None);
    }

    /// Whether the next transfer has only changes.
    pub const fn is_established(&self) -> bool {
        self.sequence.is_some()
    }

    /// Runs blocking work on what is known.
    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Known, &Meter) -> Result<T, CopyProblem> + Send + 'static,
    ) -> Result<T, CopyProblem> {
        let (mut known, meter) = (Arc::clone(&self.known).lock_owned().await, Arc::clone(&self.meter));
        blocking(move || work(&mut known, &meter)).await
    }

    /// The bytes and the number of those changes that would be sent whole.
    pub async fn whole(&self, changes: &[Change]) -> (u64, usize) {
        let known = self.known.lock().await;
        let whole = changes.iter().filter(|change| change.has_links || !known.digests.has(&change.path));
        whole.fold((0, 0), |(bytes, files), change| (bytes + change.bytes, files + 1))
    }

    /// Sends changes from the volumes at `root`. Returns whether the receiver has committed them.
    pub async fn send(
        &mut self,
        root: &Path,
        mut scan: Scan,
        at_rest: Option<AtRest>,
    ) -> Result<bool, CopyProblem> {
        self.meter.total.store(scan.changes.iter().map(|change| change.bytes).sum(), Ordering::Relaxed);
        self.meter.done.store(0, Ordering::Relaxed);
        let is_needed = !self.patches && (at_rest.is_none() || !scan.changes.is_empty());
        if is_needed || !self.is_established() {
            let sparse = scan.changes.extract_if(.., |change| self.patches && change.is_sparse).collect();
            self.rsync(root, &scan, at_rest.is_none()).await?;
            scan.changes = sparse;
        }
        if !self.patches {
            let Some(at_rest) = at_rest.filter(|at_rest| (at_rest.holds)()) else { return Ok(false) };
            return self.commit(at_rest.as_of, at_rest.seal).await.map(|()| true);
        }
        self.fetch_digests(&scan.changes).await?;
        let (root, size) = (root.to_owned(), (self.whole(&scan.changes).await.0, scan.changes.len() as u64));
        self.stream(scan, size, at_rest, move |changes, known, meter, output| {
            let mut encoder = Encoder::new(&root, &known.digests, meter, output)?;
            encoder.add(changes, None)?;
            encoder.finish()
        })
        .await
    }

    /// Sends and commits a capture.
    pub async fn send_capture(&mut self, capture: Capture) -> Result<(), CopyProblem> {
        let Capture { scan, as_of, encoded, mut spool } = capture;
        if self.patches {
            let size = (spool.length(), encoded.entries);
            let copy = |_: &[Change], _: &Known, _: &Meter, output: &mut Output<'_>| {
                io::copy(&mut spool.into_reader()?, output)?;
                Ok(encoded)
            };
            return self.stream(scan, size, Some(AtRest::since(as_of)), copy).await.map(drop);
        }
        let spools = self.state.join(SPOOL);
        let directory = blocking(move || {
            std::fs::create_dir_all(&spools)?;
            let directory = tempfile::tempdir_in(spools)?;
            encode::end(&mut spool, Vec::new(), false)?;
            decode(&mut spool.into_reader()?, directory.path(), Reserve::Minimal)?;
            Ok(directory)
        })
        .await?;
        let sent = self.send(directory.path(), scan, Some(AtRest::since(as_of))).await;
        tokio::task::spawn_blocking(|| drop(directory));
        sent.map(drop)
    }

    /// Asks the receiver about large files, so that only their changed blocks are sent.
    pub async fn fetch_digests(&mut self, changes: &[Change]) -> Result<(), CopyProblem> {
        let mut known = Arc::clone(&self.known).lock_owned().await;
        let large = changes.iter().filter(|it| it.kind == FileType::RegularFile && it.bytes >= COMPARED_MIN);
        let unknown = large.filter(|it| self.patches && !it.has_links && !known.digests.has(&it.path));
        let paths: Vec<_> =
            unknown.take(COMPARED_FILES_MAX).map(|it| it.path.clone().into_os_string()).collect();
        if paths.is_empty() {
            return Ok(());
        }
        let request = Request::Digests { turn: self.turn()?, paths: paths.clone() };
        let (all, _) = call::<Vec<Option<Digests>>>(self.to, self.member, &request).await?;
        let found = paths.into_iter().zip(all).filter_map(|(path, digests)| Some((path, digests?)));
        found.for_each(|(path, digests)| known.digests.insert(path.into(), digests));
        Ok(())
    }

    fn turn(&mut self) -> Result<Turn, CopyProblem> {
        self.number += 1;
        Ok(Turn { sequence: self.sequence.ok_or(CopyProblem::OutOfSequence)?, number: self.number })
    }

    /// One round trip after the connection is open. Returns whether it has committed.
    async fn stream(
        &mut self,
        scan: Scan,
        (bytes, files): (u64, u64),
        at_rest: Option<AtRest>,
        write: impl FnOnce(&[Change], &Known, &Meter, &mut Output<'_>) -> Result<Encoded, CopyProblem>
        + Send
        + 'static,
    ) -> Result<bool, CopyProblem> {
        let turn = self.turn()?;
        let socket = protocol::blocking_stream(protocol::connect(self.to).await.map_err(no_response)?)?;
        // What an abandoned pass has queued must not compete with its successor.
        sockopt::set_socket_linger(&socket, Some(Duration::ZERO)).map_err(io::Error::from)?;
        let (age, seal) = at_rest.as_ref().map(|it| (it.as_of.elapsed().into(), it.seal)).unwrap_or_default();
        let request = Request::Stream(Stream { turn, bytes, files, total: scan.bytes, age, seal });
        let (greeting, _hangup) = (protocol::greeting(self.member, &request)?, Hangup::of(&socket)?);
        self.with(move |known, meter| {
            let mut output = BufWriter::with_capacity(BUFFER, &socket);
            let send = || {
                output.write_all(&greeting)?;
                let encoded = write(&scan.changes, known, meter, &mut output)?;
                if let Some(path) = encoded.skipped.first().filter(|_| at_rest.is_some()) {
                    return Err(CopyProblem::Other(format!("{} changed during the pass", path.display())));
                }
                let commits = at_rest.is_some_and(|at_rest| (at_rest.holds)());
                known.digests.doubt(&encoded.contents);
                encode::end(&mut output, known.volumes(), commits)?;
                Ok((encoded, commits))
            };
            let sent = send();
            // A receiver that refuses the stream replies and resets the connection. Otherwise no reply will come.
            socket.set_nonblocking(sent.is_err())?;
            let (encoded, commits) = match (sent, protocol::read_blocking::<Result<(), CopyProblem>>(&socket))
            {
                (_, Ok(Err(problem))) | (Err(problem), _) => return Err(problem),
                (_, Err(error)) => return Err(no_response(error)),
                (Ok(sent), Ok(Ok(()))) => sent,
            };
            known.digests.confirm(encoded.contents);
            known.sent(scan.changes.iter().filter(|change| !encoded.skipped.contains(&change.path)), commits);
            Ok(commits)
        })
        .await
    }

    async fn rsync(&mut self, root: &Path, scan: &Scan, is_live: bool) -> Result<(), CopyProblem> {
        let (bytes, files) = match self.sequence {
            Some(_) => (scan.changes.iter().map(|change| change.bytes).sum(), scan.changes.len() as u64),
            None => (scan.bytes, scan.files),
        };
        let request = Request::Transfer { sequence: self.sequence, bytes, files };
        let (compares, stream) = call(self.to, self.member, &request).await?;
        let mode = rsync::Mode { compares, is_live };
        rsync::send(&self.state, stream, root, &scan.changes, mode, &self.meter.done).await?;
        let mut known = self.known.lock().await;
        let request = Request::Accept { listings: known.listings(&scan.changes) };
        let (Accepted { sequence, received }, _) = call(self.to, self.member, &request).await?;
        self.sequence = Some(sequence);
        let has_arrived = |change: &&Change| received.binary_search(&change.summary).is_ok();
        known.sent(scan.changes.iter().filter(has_arrived), !is_live);
        let missing = scan.changes.iter().find(|change| !is_live && !has_arrived(change));
        missing.map_or(Ok(()), |it| Err(CopyProblem::Other(format!("{} did not arrive", it.path.display()))))
    }

    async fn commit(&self, as_of: Instant, seal: Option<u64>) -> Result<(), CopyProblem> {
        let sequence = self.sequence.ok_or(CopyProblem::OutOfSequence)?;
        let request = Request::Commit { sequence, age: as_of.elapsed().into(), seal };
        call::<()>(self.to, self.member, &request).await.map(drop)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.meter.is_cancelled.store(true, Ordering::Relaxed);
    }
}

type Output<'a> = BufWriter<&'a std::net::TcpStream>;
