//! Builds an app's image with this machine's Docker, and sends it to hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::image::{LABEL_IMAGE, PushState};
use muster_model::spec::{BuildSpec, Span, deployed_image};
use tokio::process::Command;

use crate::archive::image::Image;
use crate::client::Client;
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::images::docker;
use crate::images::transfer::{self, Delivered, Target};
use crate::output::clean;

/// An image in this machine's Docker.
#[derive(Clone)]
pub struct Built {
    pub image: Image,
    pub commit: Option<String>,
    _tag: Option<Arc<BuildTag>>,
}

/// A tag that only one build has. Another build can move any other tag, and the containerd store then deletes the image.
struct BuildTag(String);

impl Drop for BuildTag {
    fn drop(&mut self) {
        std::process::Command::new("docker").args(["rmi", "--no-prune", &self.0]).output().ok();
    }
}

/// An existing image for hosts of this architecture.
pub async fn find(name: &str, architecture: &str) -> Result<Built> {
    let image = Image::in_docker(name, Some(architecture)).await?;
    if image.config.architecture != architecture {
        let message =
            format!("{name} is for {}, but the hosts are {architecture}", clean(&image.config.architecture));
        let hint = format!("build or pull it with `--platform linux/{architecture}`");
        return Err(Failure::new(Exit::Error, message).hint(hint).into());
    }
    Ok(Built { image, commit: None, _tag: None })
}

/// The one architecture of the hosts that may run an app.
pub fn architecture<'a>(app: &Name, hosts: &'a BTreeMap<Name, String>) -> Result<&'a str, Failure> {
    match Vec::from_iter(hosts.values().collect::<BTreeSet<_>>())[..] {
        [one] => Ok(one),
        [] => Err(Failure::new(Exit::Error, format!("no host that may run {app} is up"))
            .hint("see `muster status`")),
        _ => Err(Failure::new(
            Exit::Error,
            format!("the hosts that may run {app} have different architectures"),
        )
        .hint("limit it to one with `place`")),
    }
}

/// Builds the image. It keeps one tag for each app, so that Docker keeps its cache and `docker image prune` removes older ones.
pub async fn build(
    console: &Console,
    app: &Name,
    directory: &Path,
    spec: &BuildSpec,
    architecture: &str,
) -> Result<Built> {
    let written = spec.context.as_deref().unwrap_or(".");
    let local = (!written.contains("://") && !written.starts_with("git@")).then(|| directory.join(written));
    let tag = BuildTag(deployed_image(app, &format!("build-{:016x}", RandomState::new().hash_one(app))));
    let mut arguments = vec![
        "build".to_owned(),
        format!("--platform=linux/{architecture}"),
        format!("--tag={}", deployed_image(app, "latest")),
        // Hosts take this label for a name, so it must not be inherited.
        format!("--label={LABEL_IMAGE}="),
        format!("--tag={}", tag.0),
    ];
    arguments.extend(docker::load_option().await);
    arguments.extend(
        spec.dockerfile
            .iter()
            .map(|file| format!("--file={}", local.clone().unwrap_or_default().join(file).display())),
    );
    arguments.extend(spec.target.iter().map(|target| format!("--target={target}")));
    arguments.extend(spec.args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    arguments.extend(spec.options.iter().cloned());
    arguments.extend([
        "--".to_owned(),
        local.as_ref().map_or_else(|| written.to_owned(), |path| path.display().to_string()),
    ]);
    let commit = match &local {
        Some(path) => commit(path).await,
        None => None,
    };
    console.note(format!("Building {app}"));
    docker::run(console, app.as_str(), &arguments, None, |_| "nothing was deployed").await?;
    let found = find(&tag.0, architecture)
        .await
        .context("the build left no usable image in this machine's Docker")?;
    Ok(Built { image: found.image, commit, _tag: Some(Arc::new(tag)) })
}

async fn commit(directory: &Path) -> Option<String> {
    let git = async |arguments: &[&str]| {
        let mut git = Command::new("git");
        let output = git
            .current_dir(directory)
            .args(arguments)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
            .ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["rev-parse", "--short=12", "HEAD"]).await?;
    Some(if git(&["status", "--porcelain", "."]).await?.is_empty() { commit } else { commit + "-dirty" })
}

/// Sends an image under this name. A host that fails gets a copy from another when it needs one.
pub async fn send(
    client: &Client,
    console: &Console,
    (image, name): (Image, &str),
    hosts: &BTreeMap<Name, String>,
    timeout: Span,
) -> Result<Delivered> {
    let target = Target { hosts: hosts.keys().cloned().collect(), timeout, build: None, brief: true };
    // `docker load` on an older agent requires a tag.
    let is_tagged = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    let names = [if is_tagged { name.to_owned() } else { format!("{name}:latest") }];
    let delivered = Box::pin(transfer::send_layers(client, console, image, &names, &target)).await?;
    let failed = delivered.view.hosts.iter().filter(|host| host.state == PushState::Failed);
    let failed: Vec<String> =
        failed.map(|host| format!("{} did not get {name}: {}", host.host, clean(&host.text))).collect();
    if failed.len() == delivered.view.hosts.len() {
        return Err(Failure::new(Exit::Error, failed.join("\n  ")).hint("nothing was deployed").into());
    }
    failed.iter().for_each(|line| console.note(format!("warning: {line}")));
    console.note(format!("Sent {} KiB for {name}", delivered.sent_bytes.div_ceil(1024)));
    Ok(delivered)
}
