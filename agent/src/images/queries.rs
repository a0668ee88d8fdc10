//! Responds to the leader's requests about images. Responses travel in the session, archives on a connection of their own.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io::{self, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use muster_model::image::is_digest;
use muster_model::image::query::{Exported, ImageQuery, Inventory};
use muster_proto::agents::{ImageRequest, LogChunk};
use muster_runtime::tasks::{OnError, TaskGroup};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::fetch::ImageClient;
use crate::container::image_contents::Contents;
use crate::container::runtime::images::EngineImage;
use crate::shared::Shared;
use crate::state::identity_dir::Link;

/// Bytes of a response in one message, so that heartbeats are not held back.
const CHUNK_MAX: usize = 16 * 1024;

/// The requests of one session.
#[derive(Clone)]
pub struct Queries {
    pub shared: Arc<Shared>,
    pub link: Arc<Link>,
    /// The session's tasks.
    pub group: TaskGroup,
    /// The session's outgoing chunks.
    pub out: mpsc::Sender<LogChunk>,
}

impl Queries {
    /// Starts working on a request; the work ends with the session.
    pub fn handle(&self, request: ImageRequest) {
        let this = self.clone();
        self.group.spawn("image request", OnError::Log, async move {
            this.group.token().run_until_cancelled(Box::pin(this.respond(request))).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn respond(&self, ImageRequest { request, query }: ImageRequest) {
        let (body, error) = match self.carry_out(&query).await {
            Ok(body) => (body, String::new()),
            Err(error) => (Vec::new(), error),
        };
        for part in body.chunks(CHUNK_MAX) {
            self.out
                .send(LogChunk { request, data: Bytes::copy_from_slice(part), ..LogChunk::default() })
                .await
                .ok();
        }
        self.out.send(LogChunk { request, end: true, error, ..LogChunk::default() }).await.ok();
    }

    async fn carry_out(&self, query: &[u8]) -> Result<Vec<u8>, String> {
        let contents = self.shared.images.contents.get().ok_or("this agent does not manage images")?;
        // The parser's message could quote a password.
        match serde_json::from_slice(query).map_err(|_| "this agent does not support the request")? {
            ImageQuery::Inventory { names } => {
                let inventory =
                    contents.inventory(&self.shared.acting_platform(), &names).await.map_err(text)?;
                json(&Inventory { stalled: self.shared.images.stalled(), ..inventory })
            }
            ImageQuery::Layers { fingerprint, layers, apps } => {
                json(&super::layers::count(contents, &fingerprint, &layers, &apps).await.map_err(text)?)
            }
            ImageQuery::FreeMemory => json(&super::build::available_mib()?),
            ImageQuery::Resolve { repository, tag, login } => {
                json(&contents.docker.resolve_tag(&repository, &tag, login.as_ref()).await)
            }
            ImageQuery::Packages { id } => json(
                &Box::pin(contents.docker.packages(&find(contents, &id).await?.id)).await.map_err(text)?,
            ),
            ImageQuery::Tag { id, name } => {
                json(&contents.docker.tag_image(&find(contents, &id).await?.id, &name).await.map_err(text)?)
            }
            ImageQuery::Export { fingerprint } => json(&export(contents, &fingerprint).await?),
            ImageQuery::Upload { sha256 } if is_digest(&sha256) => {
                let spool = contents.spool();
                let sent = async {
                    ImageClient::open(&self.link).await.map_err(text)?.upload(&sha256, &spool).await
                }
                .await;
                spool.remove(&sha256);
                json(&sent?)
            }
            ImageQuery::Upload { .. } => Err("invalid archive digest".to_owned()),
        }
    }
}

async fn find(contents: &Contents, id: &str) -> Result<EngineImage, String> {
    Ok(contents.find(id).await.map_err(text)?.ok_or("the image is not on this host")?.0)
}

async fn export(contents: &Contents, fingerprint: &str) -> Result<Exported, String> {
    let image = find(contents, fingerprint).await?;
    let spool = contents.spool();
    spool.room(image.bytes)?;
    let draft = spool.draft().map_err(text)?;
    let mut file = tokio::fs::File::from_std(draft.reopen().map_err(text)?);
    contents.docker.export(&image.id, &mut file).await.map_err(text)?;
    if !tokio::task::block_in_place(|| is_complete(draft.reopen()?)).map_err(text)? {
        return Err("Docker cannot export the image: it did not download layers that it had unpacked before"
            .to_owned());
    }
    let (sha256, size) = tokio::task::block_in_place(|| spool.keep(draft)).map_err(text)?;
    Ok(Exported { sha256, size })
}

/// Whether an archive has every layer of its image. The containerd store omits them without an error (moby/moby#49784).
fn is_complete(archive: impl Read + Seek) -> io::Result<bool> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Image {
        layers: Vec<PathBuf>,
    }
    let (mut files, mut images) = (BTreeSet::new(), Vec::<Image>::new());
    for entry in tar::Archive::new(archive).entries_with_seek()? {
        let entry = entry?;
        let path = entry.path()?.into_owned();
        if path.as_os_str() == "manifest.json" {
            images = serde_json::from_reader(io::BufReader::new(entry))?;
        }
        files.insert(path);
    }
    Ok(images.iter().flat_map(|image| &image.layers).all(|layer| files.contains(layer)))
}

fn json(value: &impl Serialize) -> Result<Vec<u8>, String> {
    serde_json::to_vec(value).map_err(text)
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_without_its_layers_is_detected() {
        for (file, complete) in [("blobs/a", true), ("blobs/b", false)] {
            let mut builder = tar::Builder::new(Vec::new());
            for (path, text) in [("manifest.json", r#"[{"Layers":["blobs/a"]}]"#), (file, "")] {
                let mut header = tar::Header::new_gnu();
                header.set_size(text.len() as u64);
                builder.append_data(&mut header, path, text.as_bytes()).unwrap();
            }
            assert_eq!(is_complete(io::Cursor::new(builder.into_inner().unwrap())).unwrap(), complete);
        }
    }
}
