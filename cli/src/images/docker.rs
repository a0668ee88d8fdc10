//! The operator's own Docker, through the `docker` command, so that its contexts and logins apply.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use muster_model::image::extends_own_image;
use muster_proto::control::ImageBuild;
use tokio::process::Command;

use super::recipes::Recipe;
use crate::age::now;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::clean;
use crate::progress::{self, Progress};

/// Longest wait for `docker version`.
const RESPONSE: Duration = Duration::from_secs(15);
/// Lines of a failed command's output that are shown.
const LAST_LINES: usize = 15;

/// The architecture of this machine's Docker Engine; absent if none for Linux responds.
pub async fn architecture() -> Option<String> {
    query(&["version"], "{{.Server.Os}}/{{.Server.Arch}}").await?.strip_prefix("linux/").map(str::to_owned)
}

/// How many builds it runs at a time: one for each 2 GiB of its memory, and three at most.
pub async fn concurrency() -> usize {
    let bytes = query(&["info"], "{{.MemTotal}}").await.and_then(|text| text.parse::<usize>().ok());
    bytes.unwrap_or(0).div_ceil(2 << 30).clamp(1, 3)
}

async fn query(command: &[&str], format: &str) -> Option<String> {
    let mut docker = Command::new("docker");
    docker.args(command).args(["--format", format]).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(RESPONSE, docker.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The hint for a build that failed with this output. Compilers and package managers report their causes only as text.
#[must_use]
pub fn build_hint(output: &str) -> &'static str {
    let output = output.to_lowercase();
    let has = |words: &[&str]| words.iter().any(|word| output.contains(word));
    if has(&["no space left", "enough free space"]) {
        "Docker's disk is full: free some space, or build elsewhere with `muster image build NAME --host HOST`"
    } else if has(&["signal: killed", "code: 137", "cannot allocate memory"]) {
        "the build ran out of memory: give Docker more, or build elsewhere with `muster image build NAME --host HOST`"
    } else if has(&[
        "failed to fetch",
        "failed to resolve",
        "dial tcp",
        "no such host",
        "timeout",
        "toomanyrequests",
        "no matching distribution",
    ]) {
        "a build needs Docker Hub and the package mirrors (`images.build_args` names others)"
    } else {
        "fix the cause, then run the command again"
    }
}

/// Builds a recipe under its own tag, after any parent that this Docker lacks.
///
/// # Errors
/// The build failed; the error has the end of its output.
pub async fn build(console: &Console, recipe: &Recipe, options: &ImageBuild) -> Result<()> {
    let mut present = Vec::new();
    for ancestor in recipe.missing_ancestors(&|_| false) {
        present.extend(has(ancestor.image()).await.then(|| ancestor.image()));
    }
    for parent in recipe.missing_ancestors(&|image| present.contains(&image)) {
        progress::note(console, &format!("Building {}, which {} extends", parent.image(), recipe.image()));
        build_one(console, parent, &parent.options(options)).await?;
    }
    build_one(console, recipe, &recipe.options(options)).await
}

/// The id of the image with this name.
pub async fn image_id(image: &str) -> Option<String> {
    query(&["image", "inspect", image], "{{.Id}}").await
}

/// Returns a name to an earlier image, or removes it. Does nothing without Docker.
pub async fn reset_tag(image: &str, id: Option<&str>) {
    match id {
        Some(id) if succeeds(&["tag", id, image]).await => {}
        _ => drop(succeeds(&["rmi", image]).await),
    }
}

async fn has(image: &str) -> bool {
    succeeds(&["image", "inspect", image]).await
}

/// `--load`, if `docker build` is buildx. Most of its drivers otherwise leave the result in their cache, and exit with 0.
pub async fn load_option() -> Option<String> {
    succeeds(&["build", "--load", "--help"]).await.then(|| "--load".to_owned())
}

/// Selects the engine's own builder. The other drivers of buildx do not see local images, and would pull a recipe's parent.
async fn builder_option() -> Option<String> {
    let option = format!("--builder={}", query(&["context", "inspect"], "{{.Name}}").await?);
    succeeds(&["build", &option, "--help"]).await.then_some(option)
}

async fn succeeds(arguments: &[&str]) -> bool {
    let mut docker = Command::new("docker");
    docker.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    docker.output().await.is_ok_and(|output| output.status.success())
}

async fn build_one(console: &Console, recipe: &Recipe, options: &ImageBuild) -> Result<()> {
    let mut arguments =
        ["build", "--network", "host", "--force-rm", "--tag", recipe.image()].map(str::to_owned).to_vec();
    arguments.extend(options.arguments.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    if options.no_cache {
        arguments.push("--no-cache".to_owned());
        arguments.extend((!extends_own_image(options.arguments.values())).then(|| "--pull".to_owned()));
    }
    arguments.extend(load_option().await);
    arguments.extend(builder_option().await);
    arguments.push("-".to_owned());
    let architecture = architecture().await.context("Docker is not responding on this machine")?;
    run(console, recipe.image(), &arguments, Some(recipe.context(&architecture)?), build_hint).await
}

/// Pushes an image to a registry under another name.
///
/// # Errors
/// The registry refused it.
pub async fn push(console: &Console, image: &str, target: &str) -> Result<()> {
    let hint: fn(&str) -> &'static str =
        |_| "check the registry's name, and run `docker login` for it on this machine";
    run(console, target, &["tag", image, target].map(str::to_owned), None, hint).await?;
    run(console, target, &["push", target].map(str::to_owned), None, hint).await
}

/// Runs `docker` and shows its latest line of output as progress.
pub(crate) async fn run(
    console: &Console,
    about: &str,
    arguments: &[String],
    input: Option<File>,
    hint: fn(&str) -> &'static str,
) -> Result<()> {
    let (output, writer) = std::io::pipe()?;
    let mut docker = Command::new("docker");
    docker.args(arguments).stdin(input.map_or_else(Stdio::null, Stdio::from)).kill_on_drop(true);
    let mut child = docker.stdout(writer.try_clone()?).stderr(writer).spawn().map_err(|error| {
        Failure::new(Exit::Error, format!("cannot run `docker`: {error}"))
            .hint("install Docker on this machine")
    })?;
    // The command holds the pipe's writing end; the output ends only once that is closed.
    drop(docker);
    let (mut progress, title) = (Progress::new(console), about.to_owned());
    let reader = tokio::task::spawn_blocking(move || {
        let mut last = VecDeque::new();
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line: String =
                clean(without_colours(&String::from_utf8_lossy(&line)).trim()).chars().take(200).collect();
            if !line.is_empty() {
                progress.log(now(), &title, &line.chars().take(100).collect::<String>());
                last.push_back(line);
                last.drain(..last.len().saturating_sub(LAST_LINES));
            }
        }
        Vec::from(last)
    });
    let (status, last) = (child.wait().await?, reader.await?);
    if status.success() {
        return Ok(());
    }
    let message = format!("`docker {}` of {about} failed:\n  {}", arguments[0], last.join("\n  "));
    let hint = hint(&message);
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

/// Docker's classic builder colours its steps' standard error even in a pipe.
fn without_colours(line: &str) -> String {
    line.replace("\x1b[91m", "").replace("\x1b[0m", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_names_the_cause() {
        for (output, cause) in [
            ("compile: signal: killed", "memory"),
            ("E: Failed to fetch a.deb (28: No space left on device)", "disk"),
            ("E: Failed to fetch InRelease", "mirrors"),
            ("main.go:3: syntax error", "fix the cause"),
        ] {
            assert!(build_hint(output).contains(cause), "{output}");
        }
    }
}
