//! Serves the requests for one copy, one at a time.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_model::ids::MemberId;
use muster_model::plan::{CopyProblem, CopyStamp, Received};
use muster_model::time::{Millis, Timestamp};
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::protocol::{self, Accepted, Request};
use super::{blocking, rsync};
use crate::shared::Shared;
use crate::storage::copy::scan::Listings;
use crate::storage::copy::store::Store;

/// The copy is checked this often while no request arrives.
const CHECK_EVERY: Duration = Duration::from_secs(10);

struct Receiver {
    shared: Arc<Shared>,
    path: PathBuf,
    sequence: Option<u64>,
    /// Those of the pending transfers.
    listings: Listings,
    /// The outcome of the transfer that has not been accepted yet.
    transfer: Option<io::Result<()>>,
}

pub async fn run(shared: Arc<Shared>, member: MemberId, mut connections: mpsc::Receiver<TcpStream>) {
    let path = Store::path(shared.volumes.copies(), member);
    let mut receiver = Receiver { shared, path, sequence: None, listings: Listings::new(), transfer: None };
    let mut had_copy = false;
    loop {
        let stamp = receiver.with_store(|store| Ok(store.stamp()?)).await.ok().flatten();
        if std::mem::replace(&mut had_copy, stamp.is_some()) && stamp.is_none() {
            (receiver.sequence, receiver.transfer) = (None, None);
        }
        receiver.shared.report_copies(|reports| {
            _ = reports.received.insert(member, Received { stamp, has_images: false });
        });
        let Ok(connection) = tokio::time::timeout(CHECK_EVERY, connections.recv()).await else { continue };
        let Some(stream) = connection else { return };
        if let Err(error) = receiver.serve(stream, had_copy).await {
            tracing::debug!(%member, %error, "a request for a volume copy failed");
        }
    }
}

impl Receiver {
    async fn with_store<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, CopyProblem> + Send + 'static,
    ) -> Result<T, CopyProblem> {
        let path = self.path.clone();
        blocking(move || work(&Store::open(&path)?)).await
    }

    async fn serve(&mut self, mut stream: TcpStream, had_copy: bool) -> io::Result<()> {
        protocol::configure(&stream)?;
        let (request, now) = (protocol::read(&mut stream).await?, self.shared.clock.now());
        // Changes alone must not be taken for a whole copy after somebody has deleted the directory.
        if had_copy && !matches!(self.with_store(|store| Ok(store.stamp()?)).await, Ok(Some(_))) {
            (self.sequence, self.transfer) = (None, None);
        }
        match request {
            Request::Transfer { sequence, bytes, files } => {
                let prepared = self.prepare(sequence, bytes, files).await;
                protocol::write(&mut stream, &prepared.as_ref().map(|(compares, _)| compares)).await?;
                if let Ok((has_files, trees)) = prepared {
                    let is_empty = sequence.is_none() && !has_files;
                    self.transfer =
                        Some(rsync::receive(self.shared.state_dir(), stream, &trees, is_empty).await);
                }
                Ok(())
            }
            Request::Accept { listings } => protocol::write(&mut stream, &self.accept(listings).await).await,
            Request::Commit { sequence, age: Millis(age), seal } => {
                let stamp = CopyStamp { taken: Timestamp(now.0.saturating_sub(age)), seal };
                protocol::write(&mut stream, &self.commit(sequence, stamp).await).await
            }
        }
    }

    async fn prepare(
        &mut self,
        sequence: Option<u64>,
        bytes: u64,
        files: u64,
    ) -> Result<(bool, PathBuf), CopyProblem> {
        self.transfer = None;
        rsync::require("receiving")?;
        if sequence.is_none() {
            (self.sequence, self.listings) = (None, Listings::new());
        } else if sequence != self.sequence {
            return Err(CopyProblem::OutOfSequence);
        }
        self.with_store(move |store| Ok((store.prepare(bytes, files, sequence.is_none())?, store.trees())))
            .await
    }

    async fn accept(&mut self, listings: Listings) -> Result<Accepted, CopyProblem> {
        self.transfer.take().ok_or(CopyProblem::OutOfSequence)??;
        self.sequence = None;
        let (received, listings) =
            self.with_store(move |store| Ok((store.accept(&listings)?, listings))).await?;
        self.listings.extend(listings);
        Ok(Accepted {
            sequence: *self.sequence.insert(getrandom::u64().map_err(io::Error::other)?),
            received,
        })
    }

    async fn commit(&mut self, sequence: u64, stamp: CopyStamp) -> Result<(), CopyProblem> {
        self.sequence.take_if(|known| *known == sequence).ok_or(CopyProblem::OutOfSequence)?;
        let listings = std::mem::take(&mut self.listings);
        self.with_store(move |store| Ok(store.commit(stamp, listings)?)).await?;
        self.sequence = Some(sequence);
        Ok(())
    }
}
