//! Serves the requests for one copy, one at a time.

use std::io::{self, BufReader, Read, Write};
use std::mem::take;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_model::plan::{CopyProblem, CopyStamp};
use muster_model::time::{Millis, Timestamp};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::protocol::{self, Accepted, BUFFER, Hangup, Request, Stream, Turn};
use super::{blocking, rsync};
use crate::storage::copy::decode::decode;
use crate::storage::copy::keep::Owner;
use crate::storage::copy::remove;
use crate::storage::copy::scan::Listings;
use crate::storage::copy::space::{Reserve, until_no_space};
use crate::storage::copy::store::{Pending, Store};

/// The copy is checked this often while no request arrives.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// A stamp that only confirms an unchanged copy is not written to the disk more often than this.
const STORE_STAMP_EVERY: Millis = Millis::seconds(9);
/// How much of a refused stream is read.
const REFUSED_LEN_MAX: u64 = 1 << 20;

/// A request, its connection, and when that was opened.
pub struct Call {
    pub stream: TcpStream,
    pub request: Request,
    pub at: Timestamp,
}

pub struct Receiver {
    state: PathBuf,
    session: Arc<Mutex<Session>>,
}

#[derive(Default)]
struct Session {
    path: PathBuf,
    sequence: Option<u64>,
    /// That of the latest [`Turn`].
    number: u64,
    pending: Pending,
    /// The outcome of the rsync transfer that has not been accepted yet.
    transfer: Option<io::Result<()>>,
    /// The size of the volumes when the disk was last not full.
    baseline: Option<u64>,
    /// The stamp on the disk, and the latest.
    stored: Option<CopyStamp>,
    stamp: Option<CopyStamp>,
}

impl Receiver {
    /// For the copy at `path`, in the agent's directory `state`.
    pub fn new(state: &Path, path: PathBuf) -> Self {
        Self {
            state: state.to_owned(),
            session: Arc::new(Mutex::new(Session { path, ..Session::default() })),
        }
    }

    pub async fn run(
        self,
        mut calls: mpsc::Receiver<Call>,
        owner: impl Fn() -> Option<Owner>,
        report: impl Fn(Option<CopyStamp>),
    ) {
        let mut next = None;
        loop {
            let owner = owner();
            let stamp = self.with(move |session| {
                let store = session.open()?;
                // Tried again with the next check. The copy is usable without it.
                owner.map(|owner| store.label(&owner)).transpose().ok();
                Ok(session.stamp)
            });
            report(stamp.await.ok().flatten());
            if next.is_none() {
                let Ok(call) = tokio::time::timeout(CHECK_EVERY, calls.recv()).await else { continue };
                next = call;
            }
            let Some(call) = next.take() else { return };
            let mut hangup = Hangup::of(&call.stream).ok();
            let mut serving = pin!(self.serve(call));
            let served = tokio::select! {
                served = &mut serving => served,
                Some(call) = calls.recv() => {
                    // The sender has abandoned the present request, and the packet that says so may be lost.
                    hangup.take_if(|_| !matches!(call.request, Request::Accept { .. } | Request::Commit { .. }));
                    next = Some(call);
                    serving.await
                }
            };
            if let Err(error) = served {
                tracing::debug!(%error, "a request for a volume copy failed");
            }
        }
    }

    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Session) -> Result<T, CopyProblem> + Send + 'static,
    ) -> Result<T, CopyProblem> {
        let session = Arc::clone(&self.session);
        blocking(move || work(&mut session.lock().unwrap_or_else(PoisonError::into_inner))).await
    }

    async fn serve(&self, Call { mut stream, request, at }: Call) -> Result<(), CopyProblem> {
        let stamp =
            move |Millis(age): Millis, seal| CopyStamp { taken: Timestamp(at.0.saturating_sub(age)), seal };
        match request {
            Request::Transfer { sequence, bytes, files } => {
                let prepared = self.with(move |session| session.prepare(sequence, bytes, files)).await;
                protocol::write(&mut stream, &prepared.as_ref().map(|(compares, _)| compares)).await?;
                let (has_files, trees) = prepared?;
                let is_empty = sequence.is_none() && !has_files;
                let received = tokio::select! {
                    outcome = rsync::receive(&self.state, stream, &trees, is_empty) => Ok(outcome),
                    problem = until_no_space(&trees) => Err(problem),
                };
                if received.is_err() {
                    self.with(|session| Ok(remove(&session.open()?.incoming())?)).await?;
                }
                let outcome = received.unwrap_or_else(|problem| Err(io::Error::other(problem.to_string())));
                self.with(|session| Ok(session.transfer.replace(outcome))).await?;
            }
            Request::Accept { listings } => {
                protocol::write(&mut stream, &self.with(|session| session.accept(listings)).await).await?;
            }
            Request::Commit { sequence, age, seal } => {
                let committed = self.with(move |session| {
                    let store = session.resume(sequence)?;
                    session.commit(&store, stamp(age, seal))
                });
                protocol::write(&mut stream, &committed.await).await?;
            }
            Request::Digests { turn, paths } => {
                let paths: Vec<PathBuf> = paths.into_iter().map(PathBuf::from).collect();
                let digests =
                    self.with(move |session| Ok(session.turn(turn)?.digests(&session.pending, &paths)?));
                protocol::write(&mut stream, &digests.await).await?;
            }
            Request::Stream(header) => {
                let (stream, stamp) = (protocol::blocking_stream(stream)?, stamp(header.age, header.seal));
                self.with(move |session| {
                    let outcome =
                        session.stream(header, stamp, &mut BufReader::with_capacity(BUFFER, &stream));
                    (&stream).write_all(&protocol::frame(&outcome)?)?;
                    // Closing with unread input resets the connection, and a lost refusal would not be repeated.
                    if outcome.is_err() {
                        stream.set_read_timeout(Some(CHECK_EVERY))?;
                        io::copy(&mut (&stream).take(REFUSED_LEN_MAX), &mut io::sink())?;
                    }
                    Ok(())
                })
                .await?;
            }
        }
        Ok(())
    }
}

impl Session {
    fn open(&mut self) -> io::Result<Store> {
        let opened = Store::open(&self.path).and_then(|store| Ok((store.stamp()?, store)));
        let stored = opened.as_ref().ok().and_then(|(stamp, _)| *stamp);
        if stored != self.stored {
            (self.stored, self.stamp) = (stored, stored);
            // Changes alone must not be taken for a whole copy after somebody has deleted the directory.
            if stored.is_none() {
                (self.sequence, self.transfer) = (None, None);
            }
        }
        opened.map(|(_, store)| store)
    }

    fn resume(&mut self, sequence: u64) -> Result<Store, CopyProblem> {
        let store = self.open()?;
        if self.sequence == Some(sequence) { Ok(store) } else { Err(CopyProblem::OutOfSequence) }
    }

    fn turn(&mut self, Turn { sequence, number }: Turn) -> Result<Store, CopyProblem> {
        let store = self.resume(sequence)?;
        if number <= self.number {
            return Err(CopyProblem::Other("a later request has arrived".to_owned()));
        }
        (self.number, self.transfer) = (number, None);
        Ok(store)
    }

    fn prepare(
        &mut self,
        sequence: Option<u64>,
        bytes: u64,
        files: u64,
    ) -> Result<(bool, PathBuf), CopyProblem> {
        self.transfer = None;
        rsync::require("receiving")?;
        let Some(sequence) = sequence else {
            let store = self.open()?;
            (self.sequence, self.number) = (None, 0);
            return Ok((store.start_over(take(&mut self.pending), bytes, files)?, store.trees()));
        };
        let store = self.resume(sequence)?;
        store.prepare(bytes, files, store.reserve(u64::MAX)?)?;
        Ok((false, store.trees()))
    }

    fn accept(&mut self, listings: Listings) -> Result<Accepted, CopyProblem> {
        let store = self.open()?;
        self.transfer.take().ok_or(CopyProblem::OutOfSequence)??;
        self.sequence = None;
        let received = store.accept(&mut self.pending, listings)?;
        Ok(Accepted {
            sequence: *self.sequence.insert(getrandom::u64().map_err(io::Error::other)?),
            received,
        })
    }

    fn stream(&mut self, header: Stream, stamp: CopyStamp, input: &mut impl Read) -> Result<(), CopyProblem> {
        let Stream { turn, bytes, files, total, .. } = header;
        let store = self.turn(turn)?;
        let growth = total.saturating_sub(*self.baseline.get_or_insert_with(|| total.saturating_sub(bytes)));
        let reserve = if stamp.seal.is_some() { Reserve::Minimal } else { store.reserve(growth)? };
        let reserve = reserve.for_write(bytes);
        if files > 0 {
            store.prepare(bytes, files, reserve)?;
        }
        // A takeover needs the lock, and must not wait for a sender that is lost.
        let incoming = store.incoming();
        drop(store);
        let decoded = decode(input, &incoming, reserve).inspect_err(|_| _ = remove(&incoming))?;
        let (store, commits) = (self.resume(turn.sequence)?, decoded.commits);
        if files > 0 {
            let sequence = self.sequence.take();
            store.accept_stream(&mut self.pending, decoded)?;
            self.sequence = sequence;
            if Reserve::NOT_FULL.check(&self.path, 1, 0).is_ok() {
                self.baseline = Some(total);
            }
        }
        if commits { self.commit(&store, stamp) } else { Ok(()) }
    }

    fn commit(&mut self, store: &Store, stamp: CopyStamp) -> Result<(), CopyProblem> {
        let is_recent = |old: CopyStamp| {
            old.seal == stamp.seal && old.taken.0.abs_diff(stamp.taken.0) < STORE_STAMP_EVERY.0
        };
        if !self.pending.is_empty() || !self.stored.is_some_and(is_recent) {
            let sequence = self.sequence.take();
            store.commit(stamp, take(&mut self.pending))?;
            (self.sequence, self.stored) = (sequence, Some(stamp));
        }
        self.stamp = Some(stamp);
        Ok(())
    }
}
