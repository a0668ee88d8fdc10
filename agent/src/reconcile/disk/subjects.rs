//! Finds the directories that each member writes to. Docker is asked in a loop of its own, so that it delays no decision.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, UNIX_EPOCH};

use muster_model::plan::MemberPlan;
use muster_model::time::Timestamp;
use muster_runtime::clock::next_tick;

use super::PERIOD;
use super::meters::{Directory, Part, Subject};
use crate::container::footprint::Footprint;
use crate::container::profile::data_dir;
use crate::container::runtime::docker::DockerEngine;
use crate::container::runtime::images::ImageEngine as _;
use crate::container::runtime::{ContainerRuntime as _, EngineError};
use crate::container::status::{ContainerPhase, ContainerStatus};
use crate::shared::Shared;

/// Between two requests for the size of the images: after they have changed, and otherwise.
const IMAGES_CHANGED: Duration = Duration::from_secs(30);
const IMAGES_PERIOD: Duration = Duration::from_secs(3_600);
const RETRY: Duration = Duration::from_secs(1);

/// A container as of its last start.
#[derive(Debug, Clone)]
struct Located {
    since: Timestamp,
    footprint: Footprint,
    directories: Vec<Directory>,
}

/// What Docker has told.
#[derive(Debug, Default)]
pub struct Known {
    /// Its data directory, and that of its images.
    pub roots: Vec<PathBuf>,
    pub image_bytes: u64,
    containers: BTreeMap<String, Located>,
}

pub struct Locator {
    shared: Arc<Shared>,
    docker: Arc<DockerEngine>,
    known: Mutex<Known>,
}

impl Locator {
    pub fn new(shared: Arc<Shared>, docker: Arc<DockerEngine>) -> Self {
        Self { shared, docker, known: Mutex::default() }
    }

    pub fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Never returns.
    pub async fn follow_containers(&self) {
        loop {
            match self.locate().await {
                Ok(()) => next_tick(PERIOD).await,
                Err(_) => tokio::time::sleep(RETRY).await,
            }
        }
    }

    /// Never returns.
    pub async fn follow_images(&self) {
        let mut last: Option<(Instant, _)> = None;
        loop {
            let images = self.shared.state().gates.images.clone();
            if last.as_ref().is_none_or(|(at, before)| *before != images || at.elapsed() >= IMAGES_PERIOD)
                && let Some(bytes) = self.docker.image_bytes().await
            {
                self.known().image_bytes = bytes;
                last = Some((Instant::now(), images));
            }
            tokio::time::sleep(IMAGES_CHANGED).await;
        }
    }

    async fn locate(&self) -> Result<(), EngineError> {
        let root = self.known().roots.first().cloned();
        let Some(root) = root else {
            let roots = vec![self.docker.root().await?, self.docker.store().await?.directory];
            self.known().roots = roots;
            return Ok(());
        };
        let new: Vec<(String, Timestamp)> = {
            let (state, mut known) = (self.shared.state(), self.known());
            known.containers.retain(|id, _| state.seen.iter().any(|it| it.id == *id));
            let running = state.seen.iter().filter_map(|it| Some((&it.id, running_since(it)?)));
            let new =
                running.filter(|(id, since)| known.containers.get(*id).is_none_or(|it| it.since != *since));
            new.map(|(id, since)| (id.clone(), since)).collect()
        };
        for (id, since) in new {
            match self.inspect(&id, since, &root).await {
                Ok(located) => drop(self.known().containers.insert(id, located)),
                Err(EngineError::Gone(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn inspect(&self, id: &str, since: Timestamp, root: &Path) -> Result<Located, EngineError> {
        let footprint = Footprint { container: id.to_owned(), process: self.docker.first_process(id).await? };
        let logs = Directory { part: Part::Logs, on_host: root.join("containers").join(id), inside: None };
        let layer = footprint.writable_layer(root).map(|upper| (upper, "/".to_owned()));
        // The volumes of an image are part of the container, like its layer.
        let volumes = self.docker.image_volumes(id).await?.into_iter().map(|it| (it.source, it.path));
        let own = layer.into_iter().chain(volumes);
        let own =
            own.map(|(on_host, path)| Directory { part: Part::Layer, on_host, inside: Some(path.into()) });
        Ok(Located { since, directories: own.chain([logs]).collect(), footprint })
    }

    /// A subject for each member, in the same order.
    pub fn subjects(&self, members: &[MemberPlan]) -> Vec<Subject> {
        let (state, known) = (self.shared.state(), self.known());
        let volume = |part, owner, name: &str, path: &str| Directory {
            part,
            on_host: data_dir(&self.shared.volumes.of(owner), name),
            inside: Some(path.into()),
        };
        let subject = |member: &MemberPlan| {
            let container = state.seen.iter().find(|it| it.member == member.member);
            let since = container.and_then(running_since);
            let located = container.and_then(|it| known.containers.get(&it.id));
            let own = member.rendered.volumes.iter();
            let own = own.map(|it| volume(Part::Volume, member.member, it.name.as_str(), &it.path));
            let shared = member.rendered.options.shared_volumes.iter().filter(|it| !it.read_only);
            let shared = shared.map(|it| volume(Part::Shared, it.owner, it.volume.as_str(), &it.path));
            let of_container = located.into_iter().flat_map(|it| it.directories.iter().cloned());
            Subject {
                member: member.member,
                directories: own.chain(shared).chain(of_container).collect(),
                started: since.map(|since| UNIX_EPOCH + Duration::from_millis(since.0)),
                footprint: located.filter(|it| Some(it.since) == since).map(|it| it.footprint.clone()),
            }
        };
        members.iter().map(subject).collect()
    }
}

const fn running_since(container: &ContainerStatus) -> Option<Timestamp> {
    match container.state {
        ContainerPhase::Running { since } => Some(since),
        _ => None,
    }
}
