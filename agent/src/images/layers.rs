//! Finds the layers that this host can reuse, and loads layered archives on top of them.
//!
//! The classic store reuses the layers of any image. In the containerd store, a manifest must name blobs that are present, or
//! the image could not be exported. Docker does not show manifests, so the agent keeps those of the archives that it loads.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use muster_model::image::layers::{Descriptor, Manifest, content_id};
use muster_model::image::pin::Content;
use muster_model::image::query::LocalImage;
use muster_model::spec::deployed_app;
use muster_proto::agents::ImageOffer;
use muster_runtime::state_dir::create_private_dir;
use serde_json::Value;
use tokio::task::block_in_place;

use super::fetch::FetchError;
use super::free_space::{room, until_used_up};
use super::repack::{Configuration, blob_path, document};
use crate::container::image_contents::Contents;
use crate::container::profile::LABEL_IMAGE;
use crate::container::runtime::EngineError;
use crate::container::runtime::images::{EngineImage, ImageEngine as _, ImageStore};

type Images = [(EngineImage, LocalImage)];

/// How many of an image's lowest layers a push to this host can omit.
pub(super) async fn count(
    contents: &Contents,
    fingerprint: &str,
    layers: &[String],
    apps: &[String],
) -> Result<usize, EngineError> {
    let (images, store) = tokio::try_join!(contents.all(), contents.docker.store())?;
    let images = readable(&images, apps);
    if images.iter().any(|(_, content)| content.fingerprint == fingerprint) {
        return Ok(layers.len());
    }
    Ok(reusable(contents, &store, &images, layers).await.len())
}

/// The images that a deployer of these apps may take layers from, or all if there are no apps. Knowing a layer's digest must not
/// give access to its content.
fn readable(images: &Images, apps: &[String]) -> Vec<(EngineImage, LocalImage)> {
    let is_own = |tag: &String| deployed_app(tag).is_some_and(|app| apps.contains(&app.to_string()));
    images.iter().filter(|(image, _)| apps.is_empty() || image.tags.iter().any(is_own)).cloned().collect()
}

/// The longest prefix of `wanted` that an image here starts with.
async fn reusable(
    contents: &Contents,
    store: &ImageStore,
    images: &Images,
    wanted: &[String],
) -> Vec<Descriptor> {
    let mut longest = Vec::new();
    for (image, _) in images {
        let mut layers = if store.keeps_layers {
            let bytes = fs::read(manifests(contents).join(&image.id)).unwrap_or_default();
            serde_json::from_slice::<Manifest>(&bytes).map(|manifest| manifest.layers).unwrap_or_default()
        } else {
            // The classic store ignores sizes.
            let digests = contents.docker.image_layers(&image.id).await.unwrap_or_default();
            digests.into_iter().map(|digest| Descriptor { digest, size: 0 }).collect()
        };
        layers.truncate(
            layers.iter().zip(wanted).take_while(|(layer, digest)| layer.digest == **digest).count(),
        );
        if layers.len() > longest.len() {
            longest = layers;
        }
    }
    longest
}

fn manifests(contents: &Contents) -> PathBuf {
    contents.spool().directory().with_file_name("image-manifests")
}

/// Keeps the manifests of an archive that Docker has loaded. A failure only makes a later push larger.
pub(super) fn keep_manifests(contents: &Contents, store: &ImageStore, archive: &Path) {
    let keep = || -> Result<()> {
        let directory = manifests(contents);
        create_private_dir(&directory)?;
        let index: Value = serde_json::from_slice(&document(archive, "index.json")?)?;
        for listed in index["manifests"].as_array().into_iter().flatten() {
            let bytes = document(archive, &blob_path(listed["digest"].as_str().unwrap_or_default()))?;
            fs::write(directory.join(content_id(&bytes)), bytes)?;
        }
        Ok(())
    };
    if store.keeps_layers
        && let Err(error) = block_in_place(keep)
    {
        tracing::debug!(%error, "cannot keep the manifest of an image");
    }
}

fn remove_unused_manifests(contents: &Contents, images: &Images) {
    for file in fs::read_dir(manifests(contents)).into_iter().flatten().flatten() {
        if !images.iter().any(|(image, _)| file.file_name() == image.id.as_str()) {
            fs::remove_file(file.path()).ok();
        }
    }
}

/// Whether each offered name already stands for the offered content.
pub(super) async fn is_present(contents: &Contents, offer: &ImageOffer) -> bool {
    for name in &offer.names {
        if !contents
            .docker
            .describe_image(name)
            .await
            .is_ok_and(|image| offer.ids.contains(&image.fingerprint))
        {
            return false;
        }
    }
    true
}

/// Verifies and loads a layered archive, and gives its image the offered names. A deployed one also gets its local tag, which is
/// returned: tagging it later would cost the rollout two more listings of all images.
pub(super) async fn load(
    contents: &Contents,
    store: &ImageStore,
    offer: &ImageOffer,
    archive: &Path,
) -> Result<Vec<String>, FetchError> {
    let loaded = async {
        let config = block_in_place(|| Configuration::read(archive))?;
        let id = content(contents, store, offer, archive, &config).await?;
        let pin = Content::Local {
            fingerprint: config.content.fingerprint(),
            architecture: config.content.architecture,
        };
        let deployed = offer.names.iter().filter(|name| deployed_app(name).is_some());
        let local_tags = Vec::from_iter(deployed.filter_map(|name| pin.local_tag(name)));
        for name in offer.names.iter().chain(&local_tags) {
            contents.docker.tag_image(&id, name).await?;
        }
        Ok(local_tags)
    };
    Box::pin(loaded).await.map_err(|error: anyhow::Error| match error.downcast_ref() {
        Some(EngineError::NotAnswering(_)) => FetchError::Interrupted(format!("{error:#}")),
        _ => FetchError::Failed(format!("{error:#}")),
    })
}

/// Docker's id of the archive's image, which is loaded unless an image already has its fingerprint.
async fn content(
    contents: &Contents,
    store: &ImageStore,
    offer: &ImageOffer,
    archive: &Path,
    config: &Configuration,
) -> Result<String> {
    let fingerprint = config.content.fingerprint();
    ensure!(offer.ids.contains(&fingerprint), "the archive does not contain the declared image");
    // Plans can refer to an image by this label, so it is a name.
    ensure!(
        !offer.restricted || config.content.labels.get(LABEL_IMAGE).is_none_or(String::is_empty),
        "only admins can push an image with the label {LABEL_IMAGE}; add `LABEL {LABEL_IMAGE}=\"\"` to the Dockerfile"
    );
    let images = contents.all().await?;
    remove_unused_manifests(contents, &images);
    let sources = readable(&images, &offer.apps);
    if let Some((image, _)) = sources.iter().find(|(_, content)| content.fingerprint == fingerprint) {
        return Ok(image.id.clone());
    }
    let held = reusable(contents, store, &sources, &config.content.layers).await;
    let spool = contents.spool();
    let draft = spool.draft()?;
    let ids = block_in_place(|| config.repack(archive, held, draft.as_file(), &|more| spool.room(more)))?;
    spool.remove(&offer.sha256);
    room(spool.directory(), store, 0, draft.as_file().metadata()?.len()).map_err(anyhow::Error::msg)?;
    let id = if store.keeps_layers { ids.containerd } else { ids.classic };
    let loaded = async {
        tokio::select! {
            loaded = contents.docker.load(draft.path()) => loaded?,
            why = until_used_up(&store.directory) => anyhow::bail!(why),
        }
        let found = contents.describe(&id).await?;
        ensure!(
            found.is_some_and(|it| it.fingerprint == fingerprint),
            "it reports other content than the archive declares"
        );
        Ok(())
    };
    let loaded = loaded.await;
    // The containerd store keeps an image that it could not unpack.
    if loaded.is_err() && !images.iter().any(|(image, _)| image.id == id) {
        contents.docker.remove_reference(&id).await.ok();
        // A kept manifest may be the cause. Without any, the sender falls back to all layers.
        remove_unused_manifests(contents, &[]);
    }
    loaded.with_context(|| format!("Docker could not load the image into {}", store.directory.display()))?;
    keep_manifests(contents, store, draft.path());
    Ok(id)
}
