//! Builds an image beside running members: within the host's free memory and disk space, and leaving only the result.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use muster_model::image::build::{BaseSource, BuildNeeds, RESERVE_MIB};
use muster_model::image::reference::Reference;
use muster_model::image::{PushState, extends_own_image};
use muster_proto::agents::{ImageBuild, ImageOffer};
use muster_runtime::spool::room;
use tokio::sync::watch;

use super::fetch::{FetchError, ImageClient};
use super::free_space::{WATCH_PERIOD, until_used_up};
use crate::container::runtime::docker::DockerEngine;
use crate::container::runtime::docker_content::BuildOrder;
use crate::container::runtime::images::{ImageEngine as _, ImageStore};

/// Between two progress reports.
const PERIOD: Duration = Duration::from_secs(2);
/// Lines of a failed build's output that are passed on.
const LAST_LINES: usize = 3;
const ELSEWHERE: &str =
    "build on another host with `muster image build NAME --host HOST`, or on a machine with Docker";

/// Builds an image and reports each step to the leader.
pub(super) async fn run(
    docker: &DockerEngine,
    context: &Path,
    (offer, options): (&ImageOffer, &ImageBuild),
    line: &mut ImageClient,
) -> Result<(), FetchError> {
    let (latest, watched) = watch::channel(String::new());
    let report = async {
        loop {
            tokio::time::sleep(PERIOD).await;
            let text = watched.borrow().clone();
            line.say(&offer.sha256, PushState::Loading, &text).await.ok();
        }
    };
    let work = async {
        let mut build = Build { docker, latest, pulled: Vec::new(), output: Output::default() };
        let built = build.execute(context, offer.names.first().map_or("", String::as_str), options).await;
        build.clean_up().await;
        built
    };
    tokio::select! {
        built = Box::pin(work) => built.map_err(FetchError::Failed),
        never = report => never,
    }
}

/// The space that a build needs in Docker's store.
pub(super) fn disk_bytes(store: &ImageStore, options: &ImageBuild) -> u64 {
    let needs = BuildNeeds::parse(&options.needs).ok().flatten().unwrap_or_default();
    // The containerd store also keeps each layer compressed.
    (u64::from(needs.disk_mib) << 20) * if store.keeps_layers { 3 } else { 2 } / 2
}

/// The memory that the kernel can provide without swapping.
pub(super) fn available_mib() -> Result<u32, String> {
    let kib = counter("/proc/meminfo", "MemAvailable:").ok_or("cannot read /proc/meminfo")?;
    Ok(u32::try_from(kib >> 10).unwrap_or(u32::MAX))
}

fn counter(file: &str, name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(file).ok()?;
    text.split_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}

struct Build<'a> {
    docker: &'a DockerEngine,
    latest: watch::Sender<String>,
    /// The base images that the host did not have before.
    pulled: Vec<String>,
    output: Output,
}

impl Build<'_> {
    async fn execute(&mut self, context: &Path, tag: &str, options: &ImageBuild) -> Result<(), String> {
        let stated = BuildNeeds::parse(&options.needs)?;
        // Muster 0.2 leaves the base images to Docker, and its recipes do not adapt to a limit.
        let pull = stated.is_none() && options.no_cache && !extends_own_image(options.arguments.values());
        let available = available_mib()?;
        let spare = available.saturating_sub(RESERVE_MIB).max(BuildNeeds::default().memory_mib);
        let needs = stated.unwrap_or_else(|| BuildNeeds { memory_mib: spare, ..BuildNeeds::default() });
        let memory_mib = needs.limit_mib(available).ok_or_else(|| {
            let needed = needs.memory_mib.saturating_add(RESERVE_MIB);
            format!(
                "the build needs {needed} MiB of free memory, and the host has {available} MiB; {ELSEWHERE}"
            )
        })?;
        let store = self.docker.store().await.map_err(|error| error.to_string())?;
        let has_room = |bytes| if store.directory.exists() { room(&store.directory, bytes) } else { Ok(()) };
        has_room(disk_bytes(&store, options))?;
        let mut arguments = options.arguments.clone();
        for (argument, sources) in &needs.bases {
            let base = tokio::select! {
                base = Box::pin(self.base(sources, options.no_cache)) => base?,
                why = until_used_up(&store.directory) => return Err(why),
            };
            arguments.insert(argument.clone(), base);
        }
        let order = BuildOrder { tag, arguments, no_cache: options.no_cache, pull, memory_mib };
        let oom_kills = || counter("/proc/vmstat", "oom_kill");
        let kills_before = oom_kills();
        let disk_fills = async {
            while has_room(0).is_ok() {
                tokio::time::sleep(WATCH_PERIOD).await;
            }
        };
        let note = |text: &str| {
            self.output.add(text);
            self.latest.send_replace(self.output.last.back().cloned().unwrap_or_default());
        };
        let built = tokio::select! {
            built = Box::pin(self.docker.build(context, order, note)) => built,
            () = disk_fills => {
                // Docker removes the container of a cancelled step in the background.
                tokio::time::sleep(PERIOD).await;
                let directory = store.directory.display();
                return Err(format!("stopped, because the disk of {directory} is nearly full; free some space"));
            }
        };
        built.map_err(|error| {
            if oom_kills() > kills_before {
                return format!("out of memory with {available} MiB free at the start; {ELSEWHERE}");
            }
            format!("{}; {}", self.output.last.make_contiguous().join("; "), abridged(&error.to_string()))
        })
    }

    /// The name of the first source that the host has, or else can pull.
    async fn base(&mut self, sources: &[BaseSource], refresh: bool) -> Result<String, String> {
        let mut present = Vec::new();
        for source in sources {
            if self.docker.describe_image(&source.image).await.is_ok() {
                present.push(source.image.clone());
            }
        }
        if let Some(image) = present.first().filter(|_| !refresh) {
            return Ok(image.clone());
        }
        let mut problems = Vec::new();
        for BaseSource { image, login } in sources {
            let name = Reference::parse(image);
            let (repository, version) = (name.repository(), name.digest().unwrap_or(name.tag));
            let progress = |percent| drop(self.latest.send_replace(format!("pulling {image}, {percent} %")));
            match self.docker.pull(&repository, version, login.as_ref(), progress).await {
                Ok(()) => {
                    self.pulled.extend((!present.contains(image)).then(|| image.clone()));
                    return Ok(image.clone());
                }
                Err(problem) => problems.push(format!("{image}: {problem}")),
            }
        }
        Err(format!("the build needs its base image {}", problems.join("; ")))
    }

    /// Docker refuses to remove what the result or a container depends on.
    async fn clean_up(&self) {
        for step in self.output.steps.iter().rev() {
            if self.docker.is_nameless(step).await {
                self.docker.remove_reference(step).await.ok();
            }
        }
        for image in &self.pulled {
            if let Err(error) = self.docker.remove_reference(image).await {
                tracing::info!(%error, image, "cannot remove base image");
            }
        }
    }
}

/// What is kept of a build's output.
#[derive(Default)]
struct Output {
    last: VecDeque<String>,
    /// The image of each step. Docker reports those of an unfinished stage in no other way.
    steps: Vec<String>,
}

impl Output {
    fn add(&mut self, line: &str) {
        let line = line.replace("\x1b[91m", "").replace("\x1b[0m", "");
        if let Some(rest) = line.strip_prefix(" ---> ") {
            let is_id = rest.len() == 12 && rest.bytes().all(|byte| byte.is_ascii_hexdigit());
            self.steps.extend(is_id.then(|| rest.to_owned()));
        } else if !line.trim().is_empty() {
            self.last.push_back(abridged(line.trim()));
            self.last.drain(..self.last.len().saturating_sub(LAST_LINES));
        }
    }
}

/// A message can quote a long command or URL. Its end has the cause or the exit code.
fn abridged(text: &str) -> String {
    if text.len() <= 120 {
        return text.to_owned();
    }
    format!(
        "{} ... {}",
        &text[..text.floor_char_boundary(30)],
        &text[text.floor_char_boundary(text.len() - 85)..]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_yields_the_images_of_steps_and_the_cause_of_a_failure() {
        let mut output = Output::default();
        let long = format!("\x1b[91mgo: {}: no such host", "é".repeat(200));
        for line in [" ---> 0123456789ab", " ---> Running in ba9876543210", " ---> ", &long, "\x1b[0m"] {
            output.add(line);
        }
        assert_eq!(output.steps, ["0123456789ab"]);
        assert_eq!(output.last.len(), 1);
        assert!(output.last[0].starts_with("go: ") && output.last[0].ends_with("no such host"));
    }
}
