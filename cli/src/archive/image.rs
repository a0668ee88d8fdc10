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
    Docker {
        id: String,
        /// `--platform=...`, unless Docker chooses the right variant without it.
        variant: Option<String>,
    },
    Saved(Blobs),
}

impl Image {
    /// Looks up an id or name in the local Docker. Of a multi-platform image, it takes the variant for `architecture`.
    ///
    /// # Errors
    /// Docker does not respond, or has no such image.
    pub async fn in_docker(name: &str, architecture: Option<&str>) -> Result<Self> {
        let (config, found) = inspect(name, None).await?;
        let (id, tags) =
            (found["Id"].as_str().unwrap_or(name), serde_json::from_value(found["RepoTags"].clone()));
        let source = |variant| Source::Docker { id: id.to_owned(), variant };
        let mut image = Self { config, tags: tags.unwrap_or_default(), source: source(None) };
        if let Some(wanted) = architecture.filter(|wanted| *wanted != image.config.architecture) {
            let variant = format!("--platform=linux/{wanted}");
            // `inspect` has the option since Docker 28.1, and `save` since 28.0.
            let config = inspect(id, Some(&variant)).await.map(|(config, _)| config).unwrap_or_default();
            let mut other = Self { config, source: source(Some(variant)), ..image.clone() };
            if other.complete().await.is_ok() {
                return Ok(other);
            }
        }
        image.complete().await?;
        Ok(image)
    }

    /// The containerd store may not describe an image of another platform.
    async fn complete(&mut self) -> Result<()> {
        if self.config.layers.is_empty() {
            self.blobs(0).await?;
        }
        Ok(())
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
        let (id, variant) = match &self.source {
            Source::Saved(blobs) => return Ok(blobs.without(omitted)),
            Source::Docker { id, variant } => (id.clone(), variant.clone()),
        };
        if !self.tags.is_empty()
            && !self.config.layers.is_empty()
            && let Ok(blobs) = Box::pin(registry::read(&id, variant.as_deref(), &self.config, omitted)).await
        {
            return Ok(blobs);
        }
        let incomplete = anyhow!("`docker save {id}` wrote an incomplete image; build or pull it again");
        let file = spawn_blocking(move || save(&id, variant.as_deref())).await??;
        let (_, blobs) = Files::of(&file)?.only_image().ok_or(incomplete)?;
        self.config = parse_config(&blobs.config).map_err(anyhow::Error::msg)?;
        self.source = Source::Saved(blobs.clone());
        Ok(blobs.without(omitted))
    }
}

/// The content of an image, and Docker's description of it.
async fn inspect(image: &str, variant: Option<&str>) -> Result<(ImageConfig, Value)> {
    let missing = |why: String| {
        Failure::new(Exit::Error, format!("cannot read image {image}: {why}"))
            .hint("name an image that `docker image ls` lists on this machine")
    };
    if !is_image_name(image) {
        return Err(missing("the name is not valid".to_owned()).into());
    }
    let output = registry::docker(&[&["image", "inspect"], variant.as_slice(), &[image]].concat()).await;
    let output = output.map_err(|error| missing(format!("{error:#}")))?;
    let [found]: [Value; 1] = serde_json::from_slice(&output).context("docker image inspect")?;
    let config = json!({
        "architecture": found["Architecture"],
        "config": found["Config"],
        "rootfs": { "diff_ids": found["RootFS"]["Layers"] },
    });
    Ok((parse_config(config.to_string().as_bytes()).map_err(missing)?, found))
}
