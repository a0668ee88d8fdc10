//! The operator's own Docker, through the `docker` command, so that its contexts and logins apply.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use muster_model::image::extends_own_image;
use muster_model::time::Timestamp;
use muster_proto::control::ImageBuild;
use tokio::process::Command;

use super::recipes::Recipe;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::output::{Tone, clean};
use crate::progress::Progress;

/// Longest wait for `docker version`.
const RESPONSE: Duration = Duration::from_secs(15);
/// Lines of a failed command's output that are shown.
const LAST_LINES: usize = 15;

/// The architecture of this machine's Docker Engine; absent if none for Linux responds.
pub async fn architecture() -> Option<String> {
    let mut docker = Command::new("docker");
    docker
        .args(["version", "--format", "{{.Server.Os}}/{{.Server.Arch}}"])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = tokio::time::timeout(RESPONSE, docker.output()).await.ok()?.ok()?;
    let platform = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    platform.trim().strip_prefix("linux/").map(str::to_owned)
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
        console.note(format!("Building {}, which {} extends", parent.image(), recipe.image()));
        build_one(console, parent, &parent.options(options)).await?;
    }
    build_one(console, recipe, &recipe.options(options)).await
}

async fn has(image: &str) -> bool {
    let mut docker = Command::new("docker");
    docker.args(["image", "inspect", image]).stdin(Stdio::null()).kill_on_drop(true);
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
    arguments.push("-".to_owned());
    let hint = "a build needs Docker Hub and the package mirrors (`images.build_args` names others); \
                `muster image build --host HOST` builds on a host instead";
    let architecture = architecture().await.context("Docker is not responding on this machine")?;
    run(console, recipe.image(), &arguments, Some(recipe.context(&architecture)?), hint).await
}

/// Pushes an image to a registry under another name.
///
/// # Errors
/// The registry refused it.
pub async fn push(console: &Console, image: &str, target: &str) -> Result<()> {
    let hint = "check the registry's name, and run `docker login` for it on this machine";
    run(console, target, &["tag", image, target].map(str::to_owned), None, hint).await?;
    run(console, target, &["push", target].map(str::to_owned), None, hint).await
}

/// Runs `docker` and shows its latest line of output as progress.
async fn run(
    console: &Console,
    about: &str,
    arguments: &[String],
    input: Option<File>,
    hint: &str,
) -> Result<()> {
    let (output, writer) = std::io::pipe()?;
    let mut docker = Command::new("docker");
    docker.args(arguments).stdin(input.map_or_else(Stdio::null, Stdio::from)).kill_on_drop(true);
    let mut child =
        docker.stdout(writer.try_clone()?).stderr(writer).spawn().context("cannot run `docker`")?;
    // The command holds the pipe's writing end; the output ends only once that is closed.
    drop(docker);
    let (mut progress, title) = (Progress::new(console), about.to_owned());
    let reader = tokio::task::spawn_blocking(move || {
        let mut last = VecDeque::new();
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line: String =
                clean(without_colours(&String::from_utf8_lossy(&line)).trim()).chars().take(200).collect();
            if !line.is_empty() {
                progress.update(now(), &title, Tone::Plain, &line.chars().take(100).collect::<String>());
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
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

/// Docker's classic builder colours its steps' standard error even in a pipe.
fn without_colours(line: &str) -> String {
    line.replace("\x1b[91m", "").replace("\x1b[0m", "")
}

fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Timestamp(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}
