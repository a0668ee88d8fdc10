//! Takes an archive in part by part, from an operator or from a host, and verifies its digest.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use muster_model::image::IMAGE_PART;
use muster_runtime::error_code::ErrorCode;
use muster_runtime::simulated;
use muster_runtime::spool::Spool;
use muster_runtime::tasks::{OnError, TaskGroup};
use tonic::{Code, Status};

use crate::shared::pushes::Pushes;

/// How long a part that has overtaken others waits for them. It is then dropped, and the client sends it again.
const REORDER: Duration = Duration::from_secs(3);

/// Where archives go.
pub struct Intake<'a> {
    /// Their files.
    pub spool: &'a Spool,
    /// Their orders.
    pub pushes: &'a Pushes,
    pub tasks: &'a TaskGroup,
}

impl Intake<'_> {
    /// Adds a part of an archive of `size` bytes; returns how many are here.
    pub async fn add(&self, sha256: String, size: u64, offset: u64, data: Bytes) -> Result<u64, Status> {
        if data.len() > IMAGE_PART || data.len() as u64 > size.saturating_sub(offset) {
            return Err(Status::invalid_argument(format!(
                "data: at most {IMAGE_PART} bytes, and none beyond the {size} of the archive"
            )));
        }
        tokio::time::timeout(REORDER, self.reached(&sha256, offset)).await.ok();
        let (spool, digest) = (self.spool.clone(), sha256.clone());
        let added = simulated::blocking(move || spool.add(&digest, offset, &data)).await;
        let have = added.map_err(|error| Status::internal(error.to_string()))?.map_err(|error| {
            let message = format!("the leading coordinator cannot store the archive: {error}");
            ErrorCode::LeaderFault.status(Code::ResourceExhausted, message)
        })?;
        self.pushes.part_stored.notify_waiters();
        if have == size {
            self.verify(sha256);
        }
        Ok(have)
    }

    /// Returns once the archive has `offset` bytes.
    async fn reached(&self, sha256: &str, offset: u64) {
        loop {
            let stored = self.pushes.part_stored.notified();
            if self.spool.have(sha256) >= offset {
                return;
            }
            stored.await;
        }
    }

    /// Reads the complete archive in the background, which takes a while for a large one.
    pub fn verify(&self, sha256: String) {
        let (spool, pushes) = (self.spool.clone(), self.pushes.clone());
        self.tasks.spawn("image check", OnError::Log, async move {
            let checked = simulated::blocking(move || {
                let whole = spool.is_whole(&sha256);
                let right = whole.as_ref().is_ok_and(|whole| *whole);
                if !right {
                    tracing::warn!(sha256, ?whole, "an image archive has the wrong digest");
                    spool.remove(&sha256);
                }
                pushes.arrived(&sha256, right);
            });
            checked.await.ok();
            Ok::<(), Infallible>(())
        });
    }
}
