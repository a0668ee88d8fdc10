//! Image content in the Docker Engine: inspect, tag, pull, export and build.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::time::Duration;

use bollard::auth::DockerCredentials;
use bollard::errors::Error;
use bollard::models::{CreateImageInfo, ImageInspect};
use bollard::query_parameters::{
    BuildImageOptions, CreateImageOptions, InspectImageOptions, ListContainersOptions, TagImageOptions,
};
use futures::{Stream, StreamExt as _};
use muster_model::ids::MemberId;
use muster_model::image::pin::{ImageConfig, ImageProblem, ProblemCode, RegistryLogin};
use muster_model::image::query::{LocalImage, Manifest};
use muster_model::image::reference::{DOCKER_HUB, Reference};
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

use super::docker::DockerEngine;
use super::docker_errors::{refused, within};
use super::{EngineError, LABEL_PLATFORM};
use crate::container::profile::{LABEL_IMAGE, LABEL_MEMBER, LABEL_TASK};

const READ: Duration = Duration::from_secs(10);
/// For a registry's response about one tag.
const RESOLVE: Duration = Duration::from_secs(20);
/// A pull or an export that reports nothing for this long is abandoned.
const STALLED: Duration = Duration::from_secs(300);
/// The same for a build, in which a compiler can be silent for long on a small host.
const BUILD_STALLED: Duration = Duration::from_secs(3600);
/// Characters of Docker's message that are passed on.
const DETAIL_MAX: usize = 200;
/// The CPU weight of a build's steps. A member has 1024.
const BUILD_CPU_SHARES: i64 = 64;
/// A build gets one core for this much memory, and at least two. Go runs one compiler for each core of its quota.
const BUILD_BYTES_PER_CORE: i64 = 384 << 20;
const CPU_PERIOD_US: i64 = 100_000;

/// How to build one image.
pub struct BuildOrder<'a> {
    /// The name of the result.
    pub tag: &'a str,
    /// Build arguments.
    pub arguments: HashMap<String, String>,
    /// Ignore cached layers.
    pub no_cache: bool,
    /// Have Docker update the base images.
    pub pull: bool,
    /// The memory limit of each step.
    pub memory_mib: u32,
}

impl DockerEngine {
    /// Fingerprint, architecture and age of an image.
    ///
    /// # Errors
    /// There is no such image, or Docker does not respond.
    pub async fn describe_image(&self, image: &str) -> Result<LocalImage, EngineError> {
        within(READ, self.client().await?.inspect_image(image, None::<InspectImageOptions>))
            .await
            .map(describe)
    }

    /// For each member's container: the image name in its plan, and Docker's id of the image.
    ///
    /// # Errors
    /// Docker does not respond.
    pub async fn member_images(
        &self,
        platform: &str,
    ) -> Result<BTreeMap<MemberId, (String, String)>, EngineError> {
        let filters = HashMap::from([("label".to_owned(), vec![format!("{LABEL_PLATFORM}={platform}")])]);
        let options =
            ListContainersOptions { all: true, filters: Some(filters), ..ListContainersOptions::default() };
        let containers = within(READ, self.client().await?.list_containers(Some(options))).await?;
        let members = containers.into_iter().filter_map(|container| {
            let labels = container.labels.filter(|labels| !labels.contains_key(LABEL_TASK))?;
            let member = MemberId(labels.get(LABEL_MEMBER)?.parse().ok()?);
            Some((member, (labels.get(LABEL_IMAGE)?.clone(), container.image_id?)))
        });
        Ok(members.collect())
    }

    /// Gives an image another `name:tag`.
    ///
    /// # Errors
    /// Docker refuses or does not respond.
    pub async fn tag_image(&self, image: &str, name: &str) -> Result<(), EngineError> {
        let _changing = self.image_list.changing();
        let (repo, tag) = name.rsplit_once(':').unwrap_or((name, "latest"));
        let options = TagImageOptions { repo: Some(repo.to_owned()), tag: Some(tag.to_owned()) };
        within(READ, self.client().await?.tag_image(image, Some(options))).await
    }

    /// What a registry serves under a tag. Docker makes the request, so its proxy, mirror and certificate settings apply.
    ///
    /// # Errors
    /// Why the registry does not say.
    pub async fn resolve_tag(
        &self,
        repository: &str,
        tag: &str,
        login: Option<&RegistryLogin>,
    ) -> Result<Manifest, ImageProblem> {
        let client = self.client().await.map_err(|error| unreachable(repository, &error.to_string()))?;
        let name = format!("{repository}:{tag}");
        let call = client.inspect_registry_image(&name, credentials(repository, login));
        let found =
            tokio::time::timeout(RESOLVE, call).await.map_err(|_| unreachable(repository, "timed out"))?;
        let found = found.map_err(|error| classify(repository, &error))?;
        let linux = found.platforms.into_iter().filter(|platform| platform.os.as_deref() == Some("linux"));
        Ok(Manifest {
            digest: found
                .descriptor
                .digest
                .ok_or_else(|| unreachable(repository, "no digest in the response"))?,
            architectures: linux.filter_map(|platform| platform.architecture).collect(),
        })
    }

    /// Pulls a manifest by digest or tag, and reports the percentage that is downloaded.
    ///
    /// # Errors
    /// Why it is not here.
    pub async fn pull(
        &self,
        repository: &str,
        digest: &str,
        login: Option<&RegistryLogin>,
        mut progress: impl FnMut(u64),
    ) -> Result<(), ImageProblem> {
        let failed = |error: EngineError| unreachable(repository, &error.to_string());
        let (client, adding) =
            (self.client().await.map_err(failed)?, self.begin_adding().await.map_err(failed)?);
        let _changing = self.image_list.changing();
        let options = CreateImageOptions {
            from_image: Some(repository.to_owned()),
            tag: Some(digest.to_owned()),
            ..CreateImageOptions::default()
        };
        let mut updates =
            std::pin::pin!(client.create_image(Some(options), None, credentials(repository, login)));
        let mut layers = Layers::default();
        loop {
            match tokio::time::timeout(STALLED, updates.next()).await {
                Ok(Some(Ok(update))) => progress(layers.percent(update)),
                Ok(Some(Err(error))) => return Err(classify(repository, &error)),
                Ok(None) => return adding.finish().await.map_err(failed),
                Err(_) => return Err(unreachable(repository, "the pull stalled")),
            }
        }
    }

    /// Saves an image by its id, and so without any name, as `docker save` does.
    ///
    /// # Errors
    /// Docker refuses, or the file cannot be written.
    pub async fn export(&self, id: &str, file: &mut tokio::fs::File) -> Result<(), EngineError> {
        let client = self.client().await?.clone().with_timeout(BUILD_STALLED);
        let mut parts =
            std::pin::pin!(client.export_image(id, None::<bollard::query_parameters::ExportImageOptions>));
        let unwritten = |error: std::io::Error| EngineError::Refused(error.to_string());
        while let Some(part) = next(&mut parts, BUILD_STALLED).await? {
            file.write_all(&part).await.map_err(unwritten)?;
        }
        file.flush().await.map_err(unwritten)
    }

    /// Whether an image exists and has neither a tag nor a registry's digest.
    pub async fn is_nameless(&self, id: &str) -> bool {
        let Ok(client) = self.client().await else { return false };
        let image = within(READ, client.inspect_image(id, None::<InspectImageOptions>)).await;
        image.is_ok_and(|image| image.repo_tags.iter().chain(&image.repo_digests).all(Vec::is_empty))
    }

    /// Builds an image from a context archive, and reports the output line by line.
    ///
    /// # Errors
    /// A step failed, or Docker does not respond.
    pub async fn build(
        &self,
        context: &Path,
        order: BuildOrder<'_>,
        mut output: impl FnMut(&str),
    ) -> Result<(), EngineError> {
        let file =
            tokio::fs::File::open(context).await.map_err(|error| EngineError::Refused(error.to_string()))?;
        let memory = Some(i64::from(order.memory_mib) << 20);
        let (adding, _changing) = (self.begin_adding().await?, self.image_list.changing());
        let options = BuildImageOptions {
            dockerfile: "Dockerfile".to_owned(),
            t: Some(order.tag.to_owned()),
            buildargs: Some(order.arguments),
            nocache: order.no_cache,
            pull: order.pull.then(|| "true".to_owned()),
            memory,
            memswap: memory,
            cpuperiod: Some(CPU_PERIOD_US),
            cpuquota: memory.map(|bytes| (bytes / BUILD_BYTES_PER_CORE).max(2) * CPU_PERIOD_US),
            cpushares: Some(BUILD_CPU_SHARES),
            rm: true,
            forcerm: true,
            // The default bridge may be disabled, or closed by the host's firewall.
            networkmode: Some("host".to_owned()),
            ..BuildImageOptions::default()
        };
        let client = self.client().await?.clone().with_timeout(BUILD_STALLED);
        let body = bollard::body_try_stream(ReaderStream::new(file));
        let mut updates = std::pin::pin!(client.build_image(options, None, Some(body)));
        while let Some(update) = next(&mut updates, BUILD_STALLED).await? {
            update.stream.iter().flat_map(|text| text.lines()).for_each(&mut output);
        }
        adding.finish().await
    }
}

async fn next<T>(
    stream: &mut (impl Stream<Item = Result<T, Error>> + Unpin),
    patience: Duration,
) -> Result<Option<T>, EngineError> {
    let stalled = |_| EngineError::Refused(format!("no progress for {patience:?}"));
    tokio::time::timeout(patience, stream.next()).await.map_err(stalled)?.transpose().map_err(refused)
}

fn describe(image: ImageInspect) -> LocalImage {
    let config = image.config.unwrap_or_default();
    let mut volumes = config.volumes.unwrap_or_default();
    volumes.sort();
    let content = ImageConfig {
        architecture: image.architecture.unwrap_or_default(),
        layers: image.root_fs.and_then(|root| root.layers).unwrap_or_default(),
        env: config.env.unwrap_or_default(),
        entrypoint: config.entrypoint.unwrap_or_default(),
        command: config.cmd.unwrap_or_default(),
        working_dir: config.working_dir.unwrap_or_default(),
        user: config.user.unwrap_or_default(),
        health_check: config.healthcheck.and_then(|check| check.test).unwrap_or_default(),
        volumes,
        labels: config.labels.unwrap_or_default().into_iter().collect(),
    };
    let format = &time::format_description::well_known::Rfc3339;
    let created = image.created.and_then(|text| time::OffsetDateTime::parse(&text, format).ok());
    LocalImage {
        fingerprint: content.fingerprint(),
        recipe: content.labels.get("muster.recipe").and_then(|text| text.parse().ok()),
        architecture: content.architecture,
        created: created.map_or(0, time::OffsetDateTime::unix_timestamp),
        digests: Vec::new(),
        volumes: content.volumes,
    }
}

fn credentials(repository: &str, login: Option<&RegistryLogin>) -> Option<DockerCredentials> {
    let host = Reference::parse(repository).host();
    let server = if host == DOCKER_HUB { "https://index.docker.io/v1/" } else { host };
    login.map(|login| DockerCredentials {
        username: Some(login.username.clone()),
        password: Some(login.password.clone()),
        serveraddress: Some(server.to_owned()),
        ..DockerCredentials::default()
    })
}

/// Downloaded and total bytes of each layer of a pull.
#[derive(Default)]
struct Layers(HashMap<String, (u64, u64)>);

impl Layers {
    /// Extraction counts a layer's bytes a second time; the maximum keeps the figure from going back.
    fn percent(&mut self, update: CreateImageInfo) -> u64 {
        let bytes = |count: Option<i64>| count.and_then(|count| u64::try_from(count).ok()).unwrap_or(0);
        if let (Some(layer), Some(detail)) = (update.id, update.progress_detail) {
            let (done, total) = self.0.entry(layer).or_default();
            *total = (*total).max(bytes(detail.total));
            *done = (*done).max(bytes(detail.current)).min(*total);
        }
        let (done, total) = self.0.values().fold((0, 0), |sum, layer| (sum.0 + layer.0, sum.1 + layer.1));
        done * 100 / total.max(1)
    }
}

fn unreachable(repository: &str, detail: &str) -> ImageProblem {
    problem(ProblemCode::Unreachable, repository, detail)
}

fn problem(code: ProblemCode, repository: &str, detail: &str) -> ImageProblem {
    let registry = Reference::parse(repository).host().to_owned();
    ImageProblem { code, registry, detail: detail.chars().take(DETAIL_MAX).collect() }
}

/// Docker's and registries' error texts for a rate limit, in lower case.
const RATE_LIMITED: &[&str] = &["toomanyrequests", "too many requests"];
/// Docker's and registries' error texts for an image of another architecture, in lower case.
const WRONG_PLATFORM: &[&str] = &["no matching manifest", "no match for platform"];
/// Docker's and registries' error texts for denied access, in lower case.
const DENIED: &[&str] = &["unauthorized", "access denied", "denied:", "no basic auth"];
/// Docker's and registries' error texts for a missing image, in lower case.
const NOT_FOUND: &[&str] = &["manifest unknown", "name unknown", "not found"];

/// Docker passes a registry's error codes on only as text, and mostly with status 500. The result selects a hint; every
/// failure is retried in the same way.
fn classify(repository: &str, error: &Error) -> ImageProblem {
    let (status, message) = match error {
        Error::DockerResponseServerError { status_code, message } => (*status_code, message.clone()),
        Error::DockerStreamError { error } => (0, error.clone()),
        other => (0, other.to_string()),
    };
    let lower = message.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| lower.contains(word));
    let code = if status == 429 || has(RATE_LIMITED) {
        ProblemCode::RateLimited
    } else if has(WRONG_PLATFORM) {
        ProblemCode::WrongArchitecture
    } else if matches!(status, 401 | 403) || has(DENIED) {
        ProblemCode::Denied
    } else if status == 404 || has(NOT_FOUND) {
        ProblemCode::NotFound
    } else {
        ProblemCode::Unreachable
    };
    problem(code, repository, &message)
}

#[cfg(test)]
mod tests {
    use bollard::models::ProgressDetail;

    use super::*;

    #[test]
    fn registry_errors_get_their_cause() {
        for (status_code, message, code) in [
            (500, "toomanyrequests: You have reached your pull rate limit", ProblemCode::RateLimited),
            (
                404,
                "no matching manifest for linux/amd64 in the manifest list entries",
                ProblemCode::WrongArchitecture,
            ),
            (404, "pull access denied for shop, repository does not exist", ProblemCode::Denied),
            (
                500,
                "Head \"https://r.example/v2/a/manifests/1\": no basic auth credentials",
                ProblemCode::Denied,
            ),
            (500, "manifest unknown: manifest unknown", ProblemCode::NotFound),
            (500, "dial tcp 192.0.2.1:443: connect: connection refused", ProblemCode::Unreachable),
        ] {
            let error = Error::DockerResponseServerError { status_code, message: message.to_owned() };
            let found = classify("r.example/a", &error);
            assert_eq!((found.code, found.registry.as_str()), (code, "r.example"), "{message}");
        }
    }

    #[test]
    fn progress_covers_all_layers_and_ignores_extraction() {
        let mut layers = Layers::default();
        let mut update = |layer: &str, current, total| {
            let progress_detail = Some(ProgressDetail { current: Some(current), total: Some(total) });
            layers.percent(CreateImageInfo {
                id: Some(layer.to_owned()),
                progress_detail,
                ..Default::default()
            })
        };
        assert_eq!(
            [update("a", 0, 300), update("b", 100, 100), update("b", 10, 100), update("a", 300, 300)],
            [0, 25, 25, 100]
        );
    }
}
