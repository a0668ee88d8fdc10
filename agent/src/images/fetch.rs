//! Downloads an image archive in parts, resuming an earlier attempt.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use muster_model::image::{IMAGE_PART, PushState};
use muster_proto::agents::agents_client::AgentsClient;
use muster_proto::agents::{ImageOffer, ImagePartRequest, ImageStateRequest, UploadImageRequest};
use muster_runtime::rpc;
use muster_runtime::spool::Spool;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::container::pace::Pace;
use crate::shared::side_channel;
use crate::state::identity_dir::Link;

/// Attempts per part. After that, the download waits for the next offer.
const ATTEMPTS: u32 = 5;
const PAUSE: Duration = Duration::from_secs(1);

/// Why a download did not complete.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// A temporary failure. The next offer resumes the download.
    #[error("interrupted: {0}")]
    Interrupted(String),
    /// A permanent failure.
    #[error("{0}")]
    Failed(String),
}

/// A coordinator connection for image transfers.
pub struct ImageClient {
    client: AgentsClient<Channel>,
}

impl ImageClient {
    /// Connects to the last known leader.
    ///
    /// # Errors
    /// No coordinator responds.
    pub async fn open(link: &Link) -> Result<Self, Status> {
        Ok(Self { client: side_channel::open(link).await?.max_decoding_message_size(4 * IMAGE_PART) })
    }

    /// Reports this host's progress with an image.
    ///
    /// # Errors
    /// The call failed or timed out.
    pub async fn say(&mut self, sha256: &str, state: PushState, text: &str) -> Result<(), Status> {
        let request = ImageStateRequest {
            sha256: sha256.to_owned(),
            state: state.word().to_owned(),
            text: text.to_owned(),
        };
        rpc::within(rpc::CALL, self.client.image_state(request)).await.map(drop)
    }

    /// Downloads the rest of an archive, verifies its digest and returns its path.
    ///
    /// # Errors
    /// See [`FetchError`].
    pub async fn fetch(&mut self, offer: &ImageOffer, spool: &Spool) -> Result<PathBuf, FetchError> {
        let path = spool.path(&offer.sha256);
        let disk = |error: io::Error| {
            FetchError::Failed(format!("{}: {error}; fix the disk, then push again", path.display()))
        };
        let mut have = spool.have(&offer.sha256);
        let mut pace = Pace::new(offer.size);
        while have < offer.size {
            let data = self.part(&offer.sha256, have).await?;
            if data.is_empty() || data.len() as u64 > offer.size - have {
                return Err(FetchError::Interrupted("the coordinator has a different archive".to_owned()));
            }
            have = tokio::task::block_in_place(|| spool.add(&offer.sha256, have, &data)).map_err(disk)?;
            pace.wait(data.len()).await;
        }
        if !tokio::task::block_in_place(|| spool.is_whole(&offer.sha256)).map_err(disk)? {
            spool.remove(&offer.sha256);
            return Err(FetchError::Failed(
                "checksum mismatch in the received archive; push it again".to_owned(),
            ));
        }
        Ok(path)
    }

    /// Sends an archive of the spool to the leader.
    ///
    /// # Errors
    /// It cannot be read, or the leader does not take it.
    pub async fn upload(&mut self, sha256: &str, spool: &Spool) -> Result<(), String> {
        let (mut offset, size) = (0, spool.have(sha256));
        while offset < size {
            let data = tokio::task::block_in_place(|| spool.part(sha256, offset))
                .map_err(|error| error.to_string())?;
            let request = UploadImageRequest { sha256: sha256.to_owned(), offset, data: data.into() };
            let reply = rpc::within(rpc::CALL, self.client.upload_image(request)).await;
            offset = reply.map_err(|status| status.message().to_owned())?.into_inner().have;
        }
        Ok(())
    }

    async fn part(&mut self, sha256: &str, offset: u64) -> Result<bytes::Bytes, FetchError> {
        let mut attempt = 1;
        loop {
            let request = ImagePartRequest { sha256: sha256.to_owned(), offset };
            match rpc::within(rpc::CALL, self.client.image_part(request)).await {
                Ok(reply) => return Ok(reply.into_inner().data),
                Err(status) if status.code() == Code::NotFound || attempt >= ATTEMPTS => {
                    return Err(FetchError::Interrupted(status.message().to_owned()));
                }
                Err(status) => {
                    tracing::debug!(%status, offset, "image download interrupted; retrying");
                    attempt += 1;
                    tokio::time::sleep(PAUSE).await;
                }
            }
        }
    }
}
