//! Runs an idle container for each image that the leader wants protected from `docker system prune -a` (ADR 60).

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_model::image::pin::{PINNED_PREFIX, tag_digits};
use muster_model::image::query::LocalImage;
use muster_runtime::tasks::TaskGroup;

use crate::container::image_contents::Contents;
use crate::container::image_names::listed;
use crate::container::launcher;
use crate::container::runtime::EngineError;
use crate::container::runtime::images::EngineImage;
use crate::shared::{Shared, pause};

/// Between two checks while the list stays the same.
const PERIOD: Duration = Duration::from_secs(15);
/// Each one costs a few MiB of memory, for Docker's shim.
const KEEPERS_MAX: usize = 64;

/// Runs until the group is cancelled. The keepers outlive the agent, and stay as they are while there is no leader.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, contents: Arc<Contents>, group: TaskGroup) -> Result<(), Infallible> {
    let token = group.token();
    while !token.is_cancelled() {
        let round = async {
            if let Some(wanted) = shared.images.protected()
                && let Err(error) = converge(&shared, &contents, &wanted).await
            {
                tracing::debug!(%error, "cannot check the protected images");
            }
            pause(PERIOD, &shared.images.keeper_wake).await;
        };
        token.run_until_cancelled(Box::pin(round)).await;
    }
    Ok(())
}

/// A pin is found by its content, because a prune also removes tags of an image that is in use (moby/moby#42761).
fn is_it(reference: &str, (image, content): &(EngineImage, LocalImage)) -> bool {
    match reference.starts_with(PINNED_PREFIX) {
        true => reference.ends_with(&tag_digits(&content.fingerprint)),
        false => image.tags.contains(&listed(reference)),
    }
}

async fn converge(shared: &Shared, contents: &Contents, wanted: &[String]) -> Result<(), EngineError> {
    let (docker, images) = (&contents.docker, contents.all().await?);
    let find = |reference: &str| images.iter().find(|image| is_it(reference, image));
    let mut running = Vec::new();
    for keeper in docker.keepers().await? {
        let is_wanted = keeper.is_running && wanted.contains(&keeper.reference);
        let is_pin = keeper.reference.starts_with(PINNED_PREFIX);
        match find(&keeper.reference) {
            Some((image, _)) if is_wanted && (is_pin || image.id == keeper.image) => {
                running.push(keeper.reference);
            }
            // A prune has removed the name, which is all that identifies this image.
            None if is_wanted && !is_pin => {
                docker.tag_image(&keeper.image, &listed(&keeper.reference)).await.ok();
                running.push(keeper.reference);
            }
            _ => {
                if let Err(error) = docker.remove_keeper(&keeper).await {
                    tracing::warn!(%error, image = keeper.reference, "cannot remove the container that protects an image");
                }
            }
        }
    }
    let missing = wanted.iter().filter(|reference| !running.contains(reference));
    let missing: Vec<_> = missing.filter_map(|reference| Some((reference, find(reference)?))).collect();
    let path = launcher::location(shared.state_dir(), shared.files.root());
    for (reference, (image, content)) in missing.into_iter().take(KEEPERS_MAX.saturating_sub(running.len())) {
        launcher::install(&path).map_err(|error| EngineError::Refused(error.to_string()))?;
        if let Err(error) = docker.start_keeper(reference, &image.id, &content.volumes, &path).await {
            tracing::warn!(%error, image = reference, "cannot protect an image from `docker system prune`");
        }
    }
    Ok(())
}
