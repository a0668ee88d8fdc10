//! One image on the operator's machine, from which archives with a choice of its layers are made.

use std::fs::File;

use anyhow::{Context as _, Result, anyhow};
use muster_model::image::is_image_name;
use muster_model::image::layers::parse_config;
use muster_model::image::pin::ImageConfig;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::blobs::{Blobs, Files};
use super::{Archive, not_copied, registry, save};
use crate::exit::{Exit, Failure};

/// An image in the local Docker or in a file.
#[derive(Clone)]
pub struct Image {
    /// Its content.
    pub config: ImageConfig,
    /// The names that it has on this machine.
    pub tags: Vec<String>,
    source: Source,
}

#[derive(Clone)]
enum Source {
    Docker { id: String },
    Saved(Blobs),
}

impl Image {
    /// Looks up an id or name in the local Docker.
    ///
    /// # Errors
    /// Docker does not respond, or has no such image.
    pub async fn in_docker(image: &str) -> Result<Self> {
        let missing = |why: String| {
            Failure::new(Exit::Error, format!("cannot read image {image}: {why}"))
                .hint("name an image that `docker image ls` lists on this machine")
        };
        if !is_image_name(image) {
            return Err(missing("the name is not valid".to_owned()).into());
        }
        let output = registry::docker(&["image", "inspect", image]).await;
        let output = output.map_err(|error| missing(format!("{error:#}")))?;
        let [found]: [Value; 1] = serde_json::from_slice(&output).context("docker image inspect")?;
        let config = json!({
            "architecture": found["Architecture"],
            "config": found["Config"],
            "rootfs": { "diff_ids": found["RootFS"]["Layers"] },
        });
        let mut image = Self {
            config: parse_config(config.to_string().as_bytes()).map_err(missing)?,
            tags: serde_json::from_value(found["RepoTags"].clone()).unwrap_or_default(),
            source: Source::Docker { id: found["Id"].as_str().unwrap_or(image).to_owned() },
        };
        // The containerd store may not describe an image of another platform.
        if image.config.layers.is_empty() {
            image.blobs(0).await?;
        }
        Ok(image)
    }

    /// The image in an archive of `docker save`; absent unless it has exactly one.
    #[must_use]
    pub fn in_file(file: &File) -> Option<Self> {
        let (tags, blobs) = Files::of(file).ok()?.only_image()?;
        Some(Self { config: parse_config(&blobs.config).ok()?, tags, source: Source::Saved(blobs) })
    }

    /// An archive without the `omitted` lowest layers. It is complete if agents could not verify the others.
    ///
    /// # Errors
    /// The image cannot be read, or the archive cannot be written.
    pub async fn archive(&mut self, names: &[String], omitted: usize) -> Result<Archive> {
        let mut blobs = self.blobs(omitted).await?;
        let layered = blobs.is_verifiable();
        if !layered && omitted > 0 {
            blobs = self.blobs(0).await?;
        }
        let names = names.to_vec();
        let archive =
            spawn_blocking(move || Archive::of_file(blobs.pack(&names).map_err(not_copied)?)).await??;
        Ok(Archive { layered, ..archive })
    }

    async fn blobs(&mut self, omitted: usize) -> Result<Blobs> {
        let id = match &self.source {
            Source::Saved(blobs) => return Ok(blobs.without(omitted)),
            Source::Docker { id } => id.clone(),
        };
        if !self.tags.is_empty()
            && !self.config.layers.is_empty()
            && let Ok(blobs) = Box::pin(registry::read(&id, &self.config, omitted)).await
        {
            return Ok(blobs);
        }
        let incomplete = anyhow!("`docker save {id}` wrote an incomplete image; build or pull it again");
        let file = spawn_blocking(move || save(&id)).await??;
        let (_, blobs) = Files::of(&file)?.only_image().ok_or(incomplete)?;
        self.config = parse_config(&blobs.config).map_err(anyhow::Error::msg)?;
        self.source = Source::Saved(blobs.clone());
        Ok(blobs.without(omitted))
    }
}
