//! The leader's requests to agents about images: surveys of the hosts, and lookups in registries.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{FuturesOrdered, FuturesUnordered, StreamExt as _};
use muster_core::images::{Origin, Survey, honours_pins, sources};
use muster_core::state::{State, login_secret};
use muster_model::ids::HostId;
use muster_model::image::build::BuildNeeds;
use muster_model::image::pin::{Content, ImageProblem, ProblemCode, PullSource};
use muster_model::image::query::{ImageQuery, Inventory, Manifest};
use muster_model::image::reference::Reference;
use muster_model::image::{is_digest, is_image_name};
use muster_model::spec::ImageSettings;
use muster_proto::agents::{ImageBuild, ImageRequest, to_agent};
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::shared::Parts;
use crate::shared::sessions::json;

/// Longest response, in bytes: an inventory of some thousand images.
const RESPONSE_MAX: usize = 1 << 20;
/// Characters of an agent's text that are kept.
const TEXT_MAX: usize = 200;
/// Hosts that try one lookup.
const LOOKUP_HOSTS: usize = 3;

/// Sends a request to one agent and waits for its response.
///
/// # Errors
/// The agent is not connected, failed, or did not respond in time.
pub async fn ask<T: DeserializeOwned>(
    parts: &Parts,
    host: &HostId,
    query: &ImageQuery,
    patience: Duration,
) -> Result<T, String> {
    let message = |request| to_agent::Message::ImageRequest(ImageRequest { request, query: json(query) });
    let (number, mut chunks) = parts.sessions.request(host, message).ok_or("the agent is not connected")?;
    let _pending = Pending { parts, number };
    let read = async {
        let mut body = Vec::new();
        while let Some(chunk) = chunks.recv().await.filter(|_| body.len() <= RESPONSE_MAX) {
            body.extend_from_slice(&chunk.data);
            if !chunk.error.is_empty() {
                return Err(chunk.error.chars().take(TEXT_MAX).collect());
            }
            if chunk.end {
                return serde_json::from_slice(&body)
                    .map_err(|_| "the agent's response is malformed".to_owned());
            }
        }
        Err("the agent's response was interrupted".to_owned())
    };
    let response = tokio::time::timeout(patience, read).await;
    response.unwrap_or_else(|_| Err(format!("no response within {} s", patience.as_secs())))
}

/// Unregisters a request to an agent, also when its caller stops waiting.
struct Pending<'a> {
    parts: &'a Parts,
    number: u64,
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        self.parts.sessions.end_logs(self.number);
    }
}

fn capable_hosts(parts: &Parts, state: &State) -> Vec<HostId> {
    parts.sessions.views().into_keys().filter(|host| honours_pins(state, host)).collect()
}

fn is_content_id(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(is_digest)
}

/// Collects the inventories of all connected hosts; one that does not respond in time is left out.
pub async fn survey(parts: &Parts, state: &State, names: BTreeSet<String>, patience: Duration) -> Survey {
    let query = ImageQuery::Inventory { names: names.into_iter().collect() };
    let mut asked = JoinSet::new();
    for host in capable_hosts(parts, state) {
        let (parts, query) = (parts.clone(), query.clone());
        asked.spawn(async move { (ask::<Inventory>(&parts, &host, &query, patience).await, host) });
    }
    let mut survey = Survey::default();
    for (response, host) in asked.join_all().await {
        match response {
            Ok(mut inventory) => {
                // What is pinned goes into the log, and into Docker's API on other hosts.
                let architecture = state.hosts.get(&host).map(|row| &row.facts.architecture);
                inventory.images.retain(|image| {
                    is_content_id(&image.fingerprint) && Some(&image.architecture) == architecture
                });
                survey.0.insert(host, inventory);
            }
            Err(error) => tracing::debug!(%host, error, "no image inventory"),
        }
    }
    survey
}

/// Resolves origins, those in registries concurrently and each tag once. The results are in the same order.
pub async fn resolve(
    parts: &Parts,
    state: &State,
    settings: &ImageSettings,
    origins: Vec<Origin>,
    patience: Duration,
) -> Vec<Result<Content, ImageProblem>> {
    let tags: BTreeSet<(String, String)> = origins
        .iter()
        .filter_map(|origin| match origin {
            Origin::Registry { repository, tag, .. } => Some((repository.clone(), tag.clone())),
            Origin::Known(_) | Origin::Missing(_) => None,
        })
        .collect();
    let mut hosts = capable_hosts(parts, state);
    // Another host every time, so that one with a broken network does not fail every lookup.
    let turn = usize::try_from(parts.clock.monotonic().as_millis()).unwrap_or(0) % hosts.len().max(1);
    hosts.rotate_left(turn);
    hosts.sort_by_key(|host| !state.hosts.get(host).is_some_and(|row| row.engine.0));
    hosts.truncate(LOOKUP_HOSTS);
    let architectures: BTreeSet<String> =
        state.hosts.values().map(|host| host.facts.architecture.clone()).collect();
    let mut asked = JoinSet::new();
    for (repository, tag) in tags {
        let queries =
            sources(state, settings, &repository).into_iter().map(|source| query(parts, state, source, &tag));
        let (queries, parts, hosts) = (queries.collect::<Vec<_>>(), parts.clone(), hosts.clone());
        asked
            .spawn(async move { (first_manifest(&parts, &hosts, queries, patience).await, repository, tag) });
    }
    let found = asked.join_all().await.into_iter().map(|(manifest, repository, tag)| {
        let content = manifest.and_then(|manifest| content_of(manifest, &repository, &architectures));
        if let Ok(content) = &content {
            parts.tags.store(&repository, &tag, content, parts.clock.monotonic());
        }
        ((repository, tag), content)
    });
    let found: BTreeMap<(String, String), Result<Content, ImageProblem>> = found.collect();
    let result = |origin| match origin {
        Origin::Known(content) => Ok(content),
        Origin::Missing(problem) => Err(problem),
        Origin::Registry { repository, tag, fallback } => {
            found[&(repository, tag)].clone().or_else(|problem| fallback.ok_or(problem))
        }
    };
    origins.into_iter().map(result).collect()
}

/// The registry's host name, and the request for it.
fn query(parts: &Parts, state: &State, source: PullSource, tag: &str) -> (String, ImageQuery) {
    let secret = source.secret.and_then(|name| parts.authority.open(state, &name).ok());
    let login = secret.and_then(|secret| serde_json::from_slice(secret.expose()).ok());
    let registry = Reference::parse(&source.repository).host().to_owned();
    (registry, ImageQuery::Resolve { repository: source.repository, tag: tag.to_owned(), login })
}

/// Gives each source of a build's base images the stored login of its own registry.
///
/// # Errors
/// The build's needs are invalid.
pub fn add_logins(parts: &Parts, state: &State, build: &mut ImageBuild) -> Result<(), String> {
    let Some(mut needs) = BuildNeeds::parse(&build.needs)? else { return Ok(()) };
    for source in needs.bases.values_mut().flatten() {
        let secret = parts.authority.open(state, &login_secret(Reference::parse(&source.image).host())).ok();
        source.login = secret.and_then(|secret| serde_json::from_slice(secret.expose()).ok());
    }
    build.needs = json(&needs);
    Ok(())
}

/// The available memory in MiB of the hosts that respond within a second.
pub async fn free_memory(parts: &Parts, state: &State) -> BTreeMap<HostId, u32> {
    let asked = capable_hosts(parts, state).into_iter().map(|host| async move {
        let mib: u32 = ask(parts, &host, &ImageQuery::FreeMemory, Duration::from_secs(1)).await.ok()?;
        Some((host, mib))
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}

/// Queries mirrors and registry at once, so that one that hangs costs one timeout, and takes the first in order that has the tag.
async fn first_manifest(
    parts: &Parts,
    hosts: &[HostId],
    queries: Vec<(String, ImageQuery)>,
    patience: Duration,
) -> Result<Manifest, ImageProblem> {
    let mut lookups = FuturesOrdered::new();
    for (registry, query) in queries {
        lookups.push_back(async move {
            let attempt = |number: usize| ask(parts, &hosts[number], &query, patience);
            (registry, with_retries(hosts.len(), patience, attempt).await)
        });
    }
    let mut result = Err(ImageProblem::local(ProblemCode::NotPushed));
    while let Some((registry, response)) = lookups.next().await {
        let problem = |code, detail: &str| ImageProblem {
            code,
            registry,
            detail: detail.chars().take(TEXT_MAX).collect(),
        };
        result = match response {
            Ok(Ok(manifest)) if is_content_id(&manifest.digest) => return Ok(manifest),
            Ok(Ok(_)) => Err(problem(ProblemCode::Unreachable, "it returned an unsupported digest")),
            Ok(Err(failed)) => Err(problem(failed.code, &failed.detail)),
            Err(error) => Err(problem(ProblemCode::Unreachable, &error)),
        };
    }
    result
}

/// The registry's response, or why the agent gave none.
type Lookup = Result<Result<Manifest, ImageProblem>, String>;

/// Starts the next host's attempt when one fails, or has taken half of the remaining time. A slow attempt can still succeed.
async fn with_retries<F: Future<Output = Lookup>>(
    hosts: usize,
    patience: Duration,
    attempt: impl Fn(usize) -> F,
) -> Lookup {
    let (begin, mut untried, mut running) = (Instant::now(), 0..hosts, FuturesUnordered::new());
    let mut failure = Err("no host with an agent of 0.2.0 or later is connected".to_owned());
    loop {
        let left = patience.saturating_sub(begin.elapsed());
        running.extend(untried.next().map(&attempt));
        let wait = if untried.is_empty() { left } else { left / 2 };
        match tokio::time::timeout(wait, running.next()).await {
            Ok(Some(Ok(Err(problem)))) if problem.code != ProblemCode::NotFound => failure = Ok(Err(problem)),
            Ok(Some(Ok(response))) => return Ok(response),
            Ok(Some(Err(error))) => failure = failure.or(Err(error)),
            Ok(None) => return failure,
            Err(_) if untried.is_empty() => {
                return failure.map_err(|_| format!("no response within {} s", patience.as_secs()));
            }
            Err(_) => {}
        }
    }
}

fn content_of(
    manifest: Manifest,
    repository: &str,
    hosts: &BTreeSet<String>,
) -> Result<Content, ImageProblem> {
    let offered: Vec<&str> =
        manifest.architectures.iter().map(String::as_str).filter(|a| is_image_name(a)).take(10).collect();
    if offered.is_empty() || manifest.architectures.iter().any(|architecture| hosts.contains(architecture)) {
        return Ok(Content::Registry { repository: repository.to_owned(), digest: manifest.digest });
    }
    let hosts: Vec<&str> = hosts.iter().map(String::as_str).filter(|name| !name.is_empty()).collect();
    Err(ImageProblem {
        code: ProblemCode::WrongArchitecture,
        registry: Reference::parse(repository).host().to_owned(),
        detail: format!("the image is {}, the hosts are {}", offered.join(", "), hosts.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each host responds after so many seconds. Returns the outcome and the number of attempts.
    async fn look_up(hosts: &[(u64, Option<ProblemCode>)]) -> (Result<(), Option<ProblemCode>>, usize) {
        let attempts = std::cell::Cell::new(0);
        let attempt = |number: usize| {
            attempts.set(number + 1);
            let (seconds, code) = hosts[number];
            async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                let manifest = Manifest { digest: String::new(), architectures: Vec::new() };
                Ok(code.map(ImageProblem::local).map_or(Ok(manifest), Err))
            }
        };
        let response = with_retries(hosts.len(), Duration::from_secs(8), attempt).await;
        (
            response.map_or(Err(None), |found| found.map(drop).map_err(|problem| Some(problem.code))),
            attempts.get(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn another_host_tries_only_after_a_failure_or_a_long_wait() {
        let (limited, absent) = (Some(ProblemCode::RateLimited), Some(ProblemCode::NotFound));
        assert_eq!(look_up(&[(3, None), (0, None)]).await, (Ok(()), 1));
        assert_eq!(look_up(&[(0, limited), (99, None), (1, None)]).await, (Ok(()), 3));
        assert_eq!(look_up(&[(7, None), (7, None)]).await, (Ok(()), 2));
        assert_eq!(look_up(&[(0, limited), (99, None)]).await, (Err(limited), 2));
        assert_eq!(look_up(&[(0, absent), (0, None)]).await, (Err(absent), 1));
        assert_eq!(look_up(&[(99, None); 3]).await, (Err(None), 3));
    }
}
