//! Brings a snapshot's secrets, images and spec into an empty platform.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use muster_model::backup::{ImportStep, ImportView};
use muster_model::ids::Name;
use muster_model::image::IMAGE_NAMES_MAX;
use muster_model::image::pin::{Content, ImageProblem, ProblemCode};
use muster_model::image::release::Release;
use muster_model::spec::deployed_app;
use muster_proto::control::ImportPlatformRequest;
use serde::Serialize;

use super::plan::Recovery;
use crate::client::{Client, WATCH_RETRY, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::images::{build, lookup, recipes};
use crate::output::clean;

/// Bytes of JSON in one call. A coordinator accepts messages of 1 MiB.
const BATCH_BYTES: usize = 400 * 1024;
/// How long the coordinators may take to restore the images.
const IMAGES: Duration = Duration::from_secs(1_800);
pub const NOT_PUSHED: &str = "images-not-pushed";
pub const CONTINUE: &str = "then run the same command again to continue";

pub async fn call(client: &Client, step: &ImportStep) -> Result<ImportView> {
    let request = ImportPlatformRequest { caller: client.caller(), step: serde_json::to_vec(step)?.into() };
    decode(
        &client.call(WATCH_RETRY, async |mut control| control.import_platform(request.clone()).await).await?,
    )
}

/// Each step can be repeated until the spec is applied, which is the last one.
pub async fn run(client: &Client, console: &Console, recovery: &Recovery) -> Result<()> {
    let export = &recovery.export;
    console.note(format!("Importing {} secrets", export.secrets.len()));
    let store = |secrets, backups| ImportStep::Store { origin: recovery.origin.clone(), secrets, backups };
    for secrets in batches(&export.secrets) {
        call(client, &store(secrets, BTreeMap::new())).await?;
    }
    for backups in batches(&export.backups) {
        call(client, &store(BTreeMap::new(), backups)).await?;
    }

    let spec = Box::new(export.spec.clone());
    // No host looks for a deployed image in a registry, so the other services need not wait for it.
    let pushed = recovery.pushed_images().into_iter().filter(|image| deployed_app(image).is_none()).collect();
    let check = ImportStep::Check { spec: spec.clone(), pushed };
    let checked = call(client, &check).await?;
    checked.warnings.iter().for_each(|warning| console.note(format!("warning: {}", clean(warning))));
    require_applicable(&checked)?;
    let own: Vec<String> =
        checked.images.into_iter().filter(|image| recipes::of_image(image).is_some()).collect();
    for images in own.chunks(IMAGE_NAMES_MAX) {
        let mut found = lookup::of_own(client, images.to_vec()).await;
        // The spec with these settings is not applied yet.
        found.settings = export.spec.images.clone();
        if Release::current().is_some() && !Release::applies_to(&found.settings) {
            // The lookup found published images, which this spec does not use.
            let not_built = |image: &String| (image.clone(), ImageProblem::local(ProblemCode::NotBuilt));
            found.missing = images.iter().map(not_built).collect();
        }
        if found.settings.registry.is_none() {
            build::missing(client, console, &found).await.context("the spec is not applied yet")?;
        }
    }

    console.note("Applying the spec");
    let mut pins = export.pins.clone();
    pins.retain(|_, pin| matches!(pin.content, Content::Registry { .. }) || recovery.has_image(&pin.content));
    let apply = ImportStep::Apply { spec, yaml: export.yaml.clone(), pins, hold: recovery.restored() };
    require_applicable(&call(client, &apply).await?)?;
    // Scheduled drills must not block a recovery.
    if !export.spec.drills.is_empty()
        && let Err(error) = build::drill_writer(client, console).await
    {
        console.note(format!("warning: {error:#}"));
    }
    Ok(())
}

fn require_applicable(checked: &ImportView) -> Result<()> {
    if !checked.refusals.is_empty() {
        let lines =
            checked.refusals.iter().map(|one| clean(&format!("{}: {}; {}", one.path, one.message, one.help)));
        let message = format!("the spec does not fit these hosts:\n  {}", Vec::from_iter(lines).join("\n  "));
        let hint = format!("add hosts with `muster host add`, {CONTINUE}");
        return Err(Failure::new(Exit::Refused, message).code(crate::exit::PLAN_REFUSED).hint(hint).into());
    }
    // A host would look for such a name on Docker Hub, where it can be a stranger's image.
    if !checked.absent.is_empty() {
        let images = Vec::from_iter(checked.absent.iter().map(|image| clean(image))).join(" ");
        let message =
            format!("the platform is ready, but these images were only on the lost hosts: {images}");
        let hint = format!(
            "run `docker build --tag IMAGE DIRECTORY` and `muster image push IMAGE` for each, {CONTINUE}"
        );
        return Err(Failure::new(Exit::Paused, message).code(NOT_PUSHED).hint(hint).into());
    }
    Ok(())
}

/// Waits for the images that the coordinators restore. Returns the apps whose deployed image no host has then, each with that image.
pub async fn undeployed(
    client: &Client,
    console: &Console,
    recovery: &Recovery,
) -> Result<BTreeMap<Name, String>> {
    let (deadline, mut is_announced) = (Instant::now() + IMAGES, false);
    loop {
        let ImportView { absent, unrestored, .. } = call(client, &ImportStep::Status).await?;
        let pins = recovery
            .export
            .pins
            .values()
            .filter(|pin| absent.contains(&pin.image) && recovery.has_image(&pin.content));
        let results =
            Vec::from_iter(pins.map(|pin| (&pin.image, pin.content.id().and_then(|id| unrestored.get(id)))));
        if results.iter().all(|(_, failure)| failure.is_some()) || Instant::now() >= deadline {
            for (image, failure) in results {
                console.note(clean(&format!(
                    "warning: {image}: {}",
                    failure.map_or("its restore has not ended yet", String::as_str)
                )));
            }
            return Ok(absent.into_iter().filter_map(|image| Some((deployed_app(&image)?, image))).collect());
        }
        if !std::mem::replace(&mut is_announced, true) {
            console.note("Restoring the deployed images");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// With `--detach`, because an app with volumes starts only after their restore.
pub fn deploy_first(apps: &BTreeMap<Name, String>) -> Failure {
    let (names, images): (Vec<_>, Vec<_>) =
        apps.iter().map(|(app, image)| (app.as_str(), image.as_str())).unzip();
    let message = format!("these deployed images were not restored from the backup: {}", images.join(" "));
    let hint = format!("run `muster deploy --detach {}`, {CONTINUE}", names.join(" "));
    Failure::new(Exit::Paused, message).code(NOT_PUSHED).hint(hint)
}

fn batches<K: Ord + Clone, V: Serialize + Clone>(all: &BTreeMap<K, V>) -> Vec<BTreeMap<K, V>> {
    let (mut batches, mut size) = (Vec::new(), BATCH_BYTES);
    for (key, value) in all {
        let length = serde_json::to_vec(value).map_or(0, |json| json.len());
        if size + length > BATCH_BYTES {
            batches.push(BTreeMap::new());
            size = 0;
        }
        size += length;
        if let Some(batch) = batches.last_mut() {
            batch.insert(key.clone(), value.clone());
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_hold_everything_and_fit_a_message() {
        let all: BTreeMap<u32, String> = (0..20).map(|key| (key, "x".repeat(64 * 1024))).collect();
        let batches = batches(&all);
        assert!(batches.iter().all(|batch| serde_json::to_vec(batch).unwrap().len() < 2 * BATCH_BYTES));
        assert_eq!(batches.into_iter().flatten().collect::<BTreeMap<_, _>>(), all);
    }
}
