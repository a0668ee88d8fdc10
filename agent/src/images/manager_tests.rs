//! Tests of image offers and of the preconditions for removing an image.

use std::future::ready;

use muster_model::time::Timestamp;

use super::*;
use crate::container::runtime::Call;
use crate::container::runtime::docker::DockerEngine;
use crate::container::secrets::SecretMap;
use crate::fixtures;

fn offer(names: &[&str]) -> ImageOffer {
    ImageOffer {
        sha256: "a0".repeat(32),
        size: 5,
        names: names.iter().map(ToString::to_string).collect(),
        ids: vec!["sha256:1".to_owned(), "sha256:2".to_owned()],
        ..ImageOffer::default()
    }
}

fn image(id: &str, tags: &[&str]) -> EngineImage {
    let tags = tags.iter().map(ToString::to_string).collect();
    EngineImage { id: id.to_owned(), tags, ..EngineImage::default() }
}

#[test]
fn a_host_has_an_image_only_if_each_name_stands_for_what_is_pushed() {
    let here = [image("sha256:1", &["app:1", "app:latest"]), image("sha256:9", &["app:2"])];
    assert!(has(&here, &offer(&["app:1"])));
    assert!(has(&here, &offer(&["app:1", "app:latest"])));
    assert!(!has(&here, &offer(&["app:2"])), "the same name, another image");
    assert!(!has(&here, &offer(&["app:1", "app:3"])));
}

/// A store with two images. While they are listed, the leader first reports that another host needs `app:1`.
struct Slow(Arc<Shared>);

impl ImageEngine for Slow {
    fn all(&self) -> Call<'_, Vec<EngineImage>> {
        self.0.images.set_quiet(false);
        self.0.images.set_needed(vec!["app:1".to_owned()]);
        Box::pin(ready(Ok(vec![image("sha256:1", &["app:1"]), image("sha256:2", &["app:2"])])))
    }

    fn in_use(&self) -> Call<'_, BTreeSet<String>> {
        Box::pin(ready(Ok(BTreeSet::new())))
    }

    fn load<'a>(&'a self, _: &'a Path) -> Call<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn remove_reference<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        Box::pin(ready(Ok(())))
    }

    fn store(&self) -> Call<'_, ImageStore> {
        Box::pin(ready(Ok(ImageStore::default())))
    }
}

async fn manager(dir: &Path) -> ImageManager {
    let shared = fixtures::agent(dir);
    shared.accept(fixtures::plan(1, Vec::new()), SecretMap::new()).await.unwrap();
    ImageManager {
        shared: Arc::clone(&shared),
        link: Arc::new(fixtures::link(dir)),
        engine: Arc::new(Slow(shared)),
        contents: Contents::new(DockerEngine::new("/nonexistent"), dir),
        state: dir.to_owned(),
        grace: Millis::seconds(60),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn images_needed_elsewhere_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    // An index saved long before the restart.
    let mut index = ImageIndex::load(dir.path());
    index.pushed(&["app:1".to_owned(), "app:2".to_owned()], Timestamp(0));
    let removed = manager.refresh(&mut index).await.unwrap();
    let names: Vec<String> = removed.into_iter().flat_map(|idle| idle.names).collect();
    assert_eq!(names, ["app:2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unconfirmed_plan_removes_no_image() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    manager.shared.state().host.ledger.unconfirmed = true;
    let mut index = ImageIndex::load(dir.path());
    index.pushed(&["app:2".to_owned()], Timestamp(0));
    assert!(manager.refresh(&mut index).await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_shortens_the_period_also_during_an_operation() {
    let dir = tempfile::tempdir().unwrap();
    let manager = ImageManager { grace: Millis::seconds(86_400), ..manager(dir.path()).await };
    let (mut index, images) = (ImageIndex::load(dir.path()), manager.all().await.unwrap());
    index.copied(&["app:1".to_owned(), "app:2".to_owned()], Timestamp(manager.shared.clock.now().0 - 60_000));
    assert!(manager.collect(&mut index, &images, || false).await.unwrap().is_empty());
    assert_eq!(manager.collect(&mut index, &images, || true).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_index_forgets_externally_removed_images() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let mut index = ImageIndex::load(dir.path());
    index.pushed(&["app:1".to_owned(), "pruned:1".to_owned()], manager.shared.clock.now());
    assert!(manager.refresh(&mut index).await.unwrap().is_empty());
    let written = std::fs::read_to_string(dir.path().join("images.json")).unwrap();
    assert!(written.contains("app:1") && !written.contains("pruned:1"), "{written}");
}

#[test]
fn disabled_removal_keeps_the_default_interval() {
    assert_eq!(period(Millis(0)), PERIOD);
    assert_eq!(period(Millis::seconds(20)), Duration::from_secs(10));
}

#[test]
fn a_docker_timeout_does_not_fail_a_push() {
    assert!(matches!(failed(EngineError::NotAnswering("x".to_owned())), FetchError::Interrupted(_)));
    assert!(matches!(failed(EngineError::Refused("x".to_owned())), FetchError::Failed(_)));
}

#[test]
fn a_removal_is_reported_with_its_size() {
    let idle =
        Idle { names: vec!["app:1".to_owned(), "app:2".to_owned()], digests: Vec::new(), bytes: 5 << 20 };
    let said = removal(&[idle]);
    assert_eq!((said.code.as_str(), said.text.contains("app:1, app:2")), ("images-removed", true));
    assert!(said.text.ends_with("(5 MiB)"), "{}", said.text);
}

/// Otherwise the coordinator reports an outdated agent after two minutes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_long_docker_outage_is_reported_as_the_cause() {
    let dir = tempfile::tempdir().unwrap();
    let manager = manager(dir.path()).await;
    let silent_for = |seconds: u64| {
        let since = Timestamp(manager.shared.clock.now().0 - Millis::seconds(seconds).0);
        let mut state = manager.shared.state();
        (state.engine.answering, state.engine.since) = (false, since);
    };
    let push_status =
        || manager.push_status(Err(failed(EngineError::NotAnswering("no such file".to_owned()))));
    silent_for(10);
    assert_eq!(push_status(), None, "it may only start again");
    silent_for(61);
    let (state, why) = push_status().expect("the operator waits");
    assert!(
        state == PushState::Failed && why.contains("no such file; check `systemctl status docker`"),
        "{why}"
    );
    manager.shared.state().engine.answering = true;
    assert_eq!(push_status(), None, "it is the way to the coordinator that was lost");
}

#[test]
fn a_load_error_names_the_directory() {
    let full = EngineError::Refused("no space left on device".to_owned());
    let why = not_loaded(full, Path::new("/var/lib/docker")).to_string();
    assert_eq!(why, "Docker could not load the image into /var/lib/docker: no space left on device");
}
