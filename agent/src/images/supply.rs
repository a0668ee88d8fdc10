//! Provides the pinned images of the host plan under their local tags: from what is here, or by a pull.
//!
//! A member is neither stopped nor created until its tag exists (`diff`), so a pull always precedes the stop.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use muster_model::image::pin::{
    Content, ImageProblem, PlannedImage, ProblemCode, PullSource, RegistryLogin, native_architecture,
};
use muster_model::image::supply_command;
use muster_runtime::backoff::Backoff;
use muster_runtime::tasks::TaskGroup;
use tokio::time::Instant;

use super::free_space::{on_rising_pressure, until_used_up};
use crate::container::image_contents::Contents;
use crate::container::runtime::images::ImageEngine as _;
use crate::shared::{Shared, pause};

/// Pulls at the same time.
const PULLS: usize = 2;
/// Delays after failed pulls of one image.
const RETRY: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(120));
/// Between two checks while an image is missing, and while none is.
const BUSY: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(60);
/// Progress is reported in steps of this many percent: each report is written to the Raft log.
const STEP: u64 = 20;

/// When a failed pull is tried again.
struct Retry {
    at: Instant,
    backoff: Backoff,
    /// Generation counter of the plan at the failure. A new plan may bring a login, and ends the wait.
    plan: u64,
}

/// Runs until the group is cancelled.
///
/// # Errors
/// Never.
pub async fn run(shared: Arc<Shared>, contents: Arc<Contents>, group: TaskGroup) -> Result<(), Infallible> {
    group.token().run_until_cancelled(Box::pin(supply(&shared, &contents))).await;
    Ok(())
}

async fn supply(shared: &Shared, contents: &Contents) {
    let mut pulls = FuturesUnordered::new();
    let mut pulling = BTreeSet::new();
    let mut retries: BTreeMap<String, Retry> = BTreeMap::new();
    loop {
        let missing = tag_present(shared, contents).await;
        shared.images.keep_progress(|tag| missing.contains_key(tag));
        retries.retain(|tag, _| missing.contains_key(tag));
        let (period, plan) = (if missing.is_empty() { IDLE } else { BUSY }, shared.generation().counter);
        for (tag, image) in missing.into_iter().filter(|(_, image)| !image.sources.is_empty()) {
            shared.images.expect_pull(&tag);
            let waits =
                retries.get(&tag).is_some_and(|retry| Instant::now() < retry.at && retry.plan == plan);
            if !waits && pulling.len() < PULLS && pulling.insert(tag.clone()) {
                pulls.push(async move { (pull(shared, contents, &image, &tag).await, tag) });
            }
        }
        tokio::select! {
            Some((result, tag)) = pulls.next() => {
                pulling.remove(&tag);
                if let Err(problem) = result {
                    tracing::warn!(tag, problem, "image pull failed");
                    shared.images.pull_failed(&tag);
                    report(shared, &tag, problem);
                    let mut backoff = retries.get(&tag).map_or(RETRY, |retry| retry.backoff);
                    let at = Instant::now() + backoff.next_delay();
                    retries.insert(tag, Retry { at, backoff, plan });
                }
                shared.wake.notify_one();
            }
            () = pause(period, &shared.images.supply_wake) => {}
        }
    }
}

/// Tags the planned content that is here already, and returns the rest by local tag.
async fn tag_present(shared: &Shared, contents: &Contents) -> BTreeMap<String, PlannedImage> {
    let plan = shared.state().host.ledger.plan.clone();
    let planned = plan.iter().flat_map(|plan| plan.images());
    let mut missing: BTreeMap<String, PlannedImage> =
        planned.filter_map(|image| Some((image.local_tag()?, image.clone()))).collect();
    if missing.is_empty() {
        return missing;
    }
    let Ok(all) = contents.all().await else { return missing };
    missing.retain(|tag, _| !all.iter().any(|(image, _)| image.tags.contains(tag)));
    for (tag, planned) in missing.clone() {
        let id = planned.content.id().unwrap_or_default();
        let mut usable = all.iter().filter(|(_, content)| content.architecture == native_architecture());
        let found =
            usable.find(|(_, content)| content.fingerprint == id || content.digests.iter().any(|d| d == id));
        match (found, &planned.content) {
            (Some((image, _)), _) => match contents.docker.tag_image(&image.id, &tag).await {
                Ok(()) => {
                    missing.remove(&tag);
                    shared.wake.notify_one();
                }
                Err(error) => report(shared, &tag, format!("cannot tag the image: {error}")),
            },
            (None, Content::Local { .. }) => {
                report(
                    shared,
                    &tag,
                    format!(
                        "waiting for a copy from another host; if none has it, run `{}`",
                        supply_command(&planned.image)
                    ),
                );
            }
            (None, _) => {}
        }
    }
    missing
}

fn report(shared: &Shared, tag: &str, text: String) {
    if shared.images.set_progress(tag, text) {
        shared.wake.notify_one();
    }
}

/// Tries each source in turn. The last problem is the registry's own, which matters most.
async fn pull(shared: &Shared, contents: &Contents, image: &PlannedImage, tag: &str) -> Result<(), String> {
    let store = contents.docker.store().await.map_err(|error| error.to_string())?;
    let span = shared.trace_pull(tag);
    let mut result = Ok(());
    for source in &image.sources {
        let digest = image.content.id().unwrap_or_default();
        result = tokio::select! {
            biased;
            why = until_used_up(&store.directory) => Err(why),
            result = pull_from(shared, contents, source, digest, tag) => result.map_err(|it| it.to_string()),
            () = superseded(shared, tag) => break,
            // A pull can fill the disk between two periodic checks, and its size is not known in advance.
            never = on_rising_pressure(&store.directory, || shared.images.request_check()) => match never {},
        };
        if result.is_ok() {
            tracing::info!(image = image.image, repository = source.repository, "image pulled");
            break;
        }
    }
    shared.traces.end(span, result.is_err().then_some("failed"));
    result
}

/// Ends when a copy has arrived or the plan has changed, so that a hanging pull frees its turn.
async fn superseded(shared: &Shared, tag: &str) {
    while shared.images.expects_pull(tag) {
        tokio::time::sleep(BUSY).await;
    }
}

async fn pull_from(
    shared: &Shared,
    contents: &Contents,
    PullSource { repository, secret }: &PullSource,
    digest: &str,
    tag: &str,
) -> Result<(), ImageProblem> {
    let docker = &contents.docker;
    let secrets = Arc::clone(&shared.state().secrets);
    let login: Option<RegistryLogin> =
        secret.as_ref().and_then(|name| serde_json::from_slice(secrets.get(name)?.expose()).ok());
    let mut last = 0;
    let progress = |percent: u64| {
        // Docker also sends updates while it waits for the registry. At 100 % it is unpacking.
        if std::mem::replace(&mut last, percent) != percent || percent == 100 {
            shared.images.pull_advanced(tag);
        }
        report(shared, tag, format!("pulling, {} %", percent / STEP * STEP));
    };
    docker.pull(repository, digest, login.as_ref(), progress).await?;
    let pulled = format!("{repository}@{digest}");
    let failed = |code, detail: String| ImageProblem { code, registry: repository.clone(), detail };
    let unusable =
        |error: crate::container::runtime::EngineError| failed(ProblemCode::Unreachable, error.to_string());
    let architecture = docker.describe_image(&pulled).await.map_err(unusable)?.architecture;
    if architecture != native_architecture() {
        docker.remove_reference(&pulled).await.ok();
        let detail = format!("the image is {architecture}, the host is {}", native_architecture());
        let code =
            if architecture.is_empty() { ProblemCode::Incomplete } else { ProblemCode::WrongArchitecture };
        return Err(failed(code, detail));
    }
    docker.tag_image(&pulled, tag).await.map_err(unusable)
}
