//! Lists, loads and removes Docker images.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bollard::Docker;
use bollard::models::{BuildInfo, ImageSummary, SystemInfo};
use bollard::query_parameters::{
    ImportImageOptions, ListContainersOptions, ListImagesOptions, RemoveImageOptions,
};
use futures::{FutureExt as _, TryStreamExt as _};
use tokio_util::io::ReaderStream;

use super::docker::DockerEngine;
use super::docker_errors::{refused, within};
use super::images::{EngineImage, ImageEngine, ImageStore};
use super::{Call, EngineError};
use crate::container::pace::Pace;
use crate::container::profile::LABEL_IMAGE;

/// Starts the line with which Docker's containerd store reports a failed load.
const UNPACK_FAILED: &str = "Error unpacking image";

const READ: Duration = Duration::from_secs(10);
/// Timeout of a removal, which may delete layers on a slow disk.
const REMOVE: Duration = Duration::from_secs(120);
/// Timeout of a load, sufficient for the largest allowed archive.
const LOAD: Duration = Duration::from_secs(1800);
/// Bytes of the archive that are in memory at a time.
const BUFFER: usize = 64 * 1024;
/// In `docker info` of an engine with the containerd image store.
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1";
/// Socket and configuration of the containerd that a package installs.
const SYSTEM_CONTAINERD: &str = "/run/containerd/containerd.sock";
const CONTAINERD_CONFIG: &str = "/etc/containerd/config.toml";

impl DockerEngine {
    async fn load_once(&self, archive: &Path) -> Result<(), EngineError> {
        let _changing = self.image_list.changing();
        let opened = tokio::fs::File::open(archive).await;
        let file = opened.map_err(|error| EngineError::Refused(error.to_string()))?;
        let mut pace = Pace::new(file.metadata().await.map_or(0, |metadata| metadata.len()));
        let parts = ReaderStream::with_capacity(file, BUFFER)
            .and_then(move |part| pace.wait(part.len()).map(|()| Ok(part)));
        let body = bollard::body_try_stream(parts);
        let options = ImportImageOptions { quiet: true, ..ImportImageOptions::default() };
        let client = patient(self.client().await?);
        let mut said = std::pin::pin!(client.import_image(options, body, None));
        let to_its_end = async {
            while let Some(word) = said.try_next().await.map_err(refused)? {
                if let Some(error) = load_failure(word) {
                    return Err(EngineError::Refused(error));
                }
            }
            Ok(())
        };
        let late = |_| EngineError::Refused(format!("image load timed out after {LOAD:?}"));
        tokio::time::timeout(LOAD, to_its_end).await.map_err(late)?
    }

    pub(super) async fn list_all_images(&self, patience: Duration) -> Result<Vec<EngineImage>, EngineError> {
        let client = self.client().await?;
        let list = async {
            Ok(client.list_images(None::<ListImagesOptions>).await?.into_iter().map(read).collect())
        };
        within(patience, self.image_list.get(Box::pin(list))).await
    }
}

impl ImageEngine for DockerEngine {
    fn all(&self) -> Call<'_, Vec<EngineImage>> {
        Box::pin(self.list_images(READ))
    }

    fn in_use(&self) -> Call<'_, BTreeSet<String>> {
        Box::pin(async {
            let options = ListContainersOptions { all: true, ..ListContainersOptions::default() };
            let all = within(READ, self.client().await?.list_containers(Some(options))).await?;
            Ok(all.into_iter().filter_map(|container| container.image_id).collect())
        })
    }

    fn load<'a>(&'a self, archive: &'a Path) -> Call<'a, ()> {
        Box::pin(async move {
            let adding = self.begin_adding().await?;
            self.load_once(archive).await?;
            if adding.commit().await? {
                return Ok(());
            }
            let adding = self.begin_adding().await?;
            self.load_once(archive).await?;
            adding.finish().await
        })
    }

    fn remove_reference<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let _changing = self.image_list.changing();
            let options = RemoveImageOptions { force: false, ..RemoveImageOptions::default() };
            let client = self.client().await?;
            within(REMOVE, client.remove_image(name, Some(options), None)).await.map(drop)
        })
    }

    fn store(&self) -> Call<'_, ImageStore> {
        Box::pin(async {
            let client = self.client().await?;
            let store = async {
                let info = client.info().await?;
                let config = tokio::fs::read_to_string(CONTAINERD_CONFIG).await.unwrap_or_default();
                Ok(store_of(info, &config))
            };
            within(READ, self.image_store.get(Box::pin(store))).await
        })
    }
}

/// The containerd image store is below Docker's directory only if Docker started containerd itself.
fn store_of(info: SystemInfo, containerd_config: &str) -> ImageStore {
    let root = PathBuf::from(info.docker_root_dir.unwrap_or_else(|| "/var/lib/docker".to_owned()));
    let keeps_layers = info.driver_status.iter().flatten().flatten().any(|word| word == SNAPSHOTTER);
    let address = info.containerd.and_then(|containerd| containerd.address);
    let is_systems =
        address.map_or_else(|| !root.join("containerd").exists(), |at| at.ends_with(SYSTEM_CONTAINERD));
    if !(keeps_layers && is_systems) {
        return ImageStore { directory: root, keeps_layers };
    }
    let top_level = containerd_config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let configured = top_level.filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == "root");
    let directory = configured.and_then(|(_, value)| value.split(['"', '\'']).nth(1));
    ImageStore { directory: directory.unwrap_or("/var/lib/containerd").into(), keeps_layers }
}

/// The failure that one message of a load reports. The containerd store reports a failed unpacking as ordinary output.
fn load_failure(message: BuildInfo) -> Option<String> {
    let unpacking = message.stream.filter(|text| text.starts_with(UNPACK_FAILED));
    message.error_detail.and_then(|detail| detail.message).or_else(|| Some(unpacking?.trim().to_owned()))
}

/// A client with the load timeout: Docker responds only after it has loaded the entire archive.
fn patient(client: &Docker) -> Docker {
    client.clone().with_timeout(LOAD)
}

fn read(image: ImageSummary) -> EngineImage {
    // An image without a name is listed with `<none>:<none>` and `<none>@<none>` by some versions.
    let named = |names: Vec<String>| -> Vec<String> {
        names.into_iter().filter(|name| !name.starts_with("<none>")).collect()
    };
    // The containerd store lists a digest that was pulled among the tags, and not always among the digests.
    let is_digest = |name: &String| name.contains('@');
    let (mut digests, tags): (Vec<_>, Vec<_>) = named(image.repo_tags).into_iter().partition(is_digest);
    digests.extend(named(image.repo_digests).into_iter().filter(is_digest));
    digests.sort();
    digests.dedup();
    EngineImage {
        id: image.id,
        // An image pulled by digest has no tag, and plans refer to it by the digest.
        tags: if tags.is_empty() { digests.clone() } else { tags },
        digests,
        label: image.labels.get(LABEL_IMAGE).filter(|label| !label.is_empty()).cloned(),
        bytes: u64::try_from(image.size).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::image_names::listed;

    #[test]
    fn an_image_that_was_pulled_by_its_digest_has_the_name_that_a_plan_gives_it() {
        let names = |tags: &[&str], digests: &[&str]| {
            let texts = |names: &[&str]| names.iter().map(ToString::to_string).collect();
            read(ImageSummary { repo_tags: texts(tags), repo_digests: texts(digests), ..Default::default() })
                .tags
        };
        let digest = "ghcr.io/team/app@sha256:00ff";
        assert_eq!(names(&[], &[digest]), [listed("ghcr.io/team/app:1.2@sha256:00ff")]);
        assert_eq!(names(&["app:1"], &[digest]), ["app:1"]);
        assert!(names(&["<none>:<none>"], &["<none>@<none>"]).is_empty());
    }

    #[test]
    fn a_digest_among_the_tags_of_the_containerd_store_is_a_digest() {
        let (tag, digest) = ("pinned.invalid/app:1-00ff", "ghcr.io/team/app@sha256:00ff");
        for listed_digest in [digest, "sha256:00ff"] {
            let repo_tags = vec![digest.to_owned(), tag.to_owned()];
            let image = read(ImageSummary {
                repo_tags,
                repo_digests: vec![listed_digest.to_owned()],
                ..Default::default()
            });
            assert_eq!([image.tags, image.digests], [[tag], [digest]]);
        }
    }

    #[test]
    fn the_containerd_store_is_found_outside_dockers_directory() {
        let store = |driver: &str, address: &str, config: &str| {
            let info = serde_json::json!({
                "DockerRootDir": "/srv/docker",
                "DriverStatus": [["driver-type", driver]],
                "Containerd": { "Address": address },
            });
            let store = store_of(serde_json::from_value(info).unwrap(), config);
            (store.directory.display().to_string(), store.keeps_layers)
        };
        assert_eq!(store("", SYSTEM_CONTAINERD, ""), ("/srv/docker".to_owned(), false));
        assert_eq!(
            store(SNAPSHOTTER, SYSTEM_CONTAINERD, "#root = \"/x\""),
            ("/var/lib/containerd".to_owned(), true)
        );
        assert_eq!(store(SNAPSHOTTER, SYSTEM_CONTAINERD, "version = 2\nroot = \"/big\"").0, "/big");
        assert_eq!(store(SNAPSHOTTER, "/var/run/docker/containerd/containerd.sock", "").0, "/srv/docker");
    }

    #[test]
    fn a_failed_unpacking_is_a_failed_load() {
        let output =
            |text: &str| load_failure(BuildInfo { stream: Some(text.to_owned()), ..BuildInfo::default() });
        assert_eq!(output("Loaded image: app:1\n"), None);
        assert!(output("Error unpacking image app:1: no space left on device\n").is_some());
    }

    #[test]
    fn a_load_uses_the_load_timeout() {
        let socket = tempfile::NamedTempFile::new().unwrap();
        let path = socket.path().to_string_lossy();
        let client = Docker::connect_with_unix(&path, 1, bollard::API_DEFAULT_VERSION).unwrap();
        assert_eq!(patient(&client).timeout(), LOAD);
    }
}
