//! Builds Muster's own images for a platform: in the operator's Docker if it has the hosts' architecture, otherwise on a host.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use muster_model::ids::Name;
use muster_model::image::pin::{ImageProblem, PINS_FEATURE};
use muster_model::image::query::ImagePlan;
use muster_model::image::{HostImagesView, PushState};
use muster_model::spec::Span;
use muster_model::time::Millis;
use muster_model::view::{HostView, Liveness};
use muster_proto::control::{ImageBuild, ImagesRequest};

use super::recipes::{self, Recipe, WRITER};
use super::transfer::{self, Target};
use super::{docker, lookup};
use crate::archive::Archive;
use crate::client::{Client, PATIENCE, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};

/// For a build on a small host, or a transfer over a slow line.
const TIMEOUT: Span = Span(Millis::seconds(2 * 3600));

/// Builds what a plan found missing.
///
/// # Errors
/// A build failed.
pub async fn missing(client: &Client, console: &Console, images: &ImagePlan) -> Result<()> {
    let recipes: Vec<&Recipe> =
        images.missing.iter().filter_map(|(image, problem)| lookup::recipe_for(image, problem)).collect();
    if recipes.is_empty() {
        return Ok(());
    }
    let options =
        ImageBuild { arguments: images.settings.build_args.clone().into_iter().collect(), no_cache: false };
    Builder { client, console, options, host: None }.build(&recipes).await
}

/// Builds what an apply needs. No service depends on backup containers or the drill writer, so their images only cause warnings.
///
/// # Errors
/// The build of another image failed.
pub async fn for_apply(client: &Client, console: &Console, images: &ImagePlan) -> Result<()> {
    let (required, optional) = without_optional(images);
    missing(client, console, &required).await?;
    for (image, problem) in optional {
        let one = ImagePlan { missing: [(image.clone(), problem)].into(), ..required.clone() };
        if let Err(error) = missing(client, console, &one).await {
            console.note(format!(
                "warning: {image} was not built: {error:#}\nThe backups or drills that need it do not run until `muster image build {image}` succeeds."
            ));
        }
    }
    Ok(())
}

/// The plan without the missing images of backups and drills, and those images.
fn without_optional(images: &ImagePlan) -> (ImagePlan, BTreeMap<String, ImageProblem>) {
    let all = images.missing.clone().into_iter();
    let is_optional = |recipe: &Recipe| recipe.is_backup() || recipe.name == WRITER;
    let (optional, missing): (BTreeMap<_, _>, BTreeMap<_, _>) =
        all.partition(|(image, _)| recipes::of_image(image).is_some_and(is_optional));
    (ImagePlan { missing, ..images.clone() }, optional)
}

/// Builds the drill writer's image if no host has it.
///
/// # Errors
/// The build failed.
pub async fn drill_writer(client: &Client, console: &Console) -> Result<()> {
    let images = lookup::of_own(client, vec![recipes::named(WRITER)?.image().to_owned()]).await;
    let built = missing(client, console, &images).await;
    built.context("no host has the drill writer's image, and it was not built (an admin can: `muster image build writer`)")
}

/// Builds images for the hosts of a platform.
pub struct Builder<'a> {
    /// The platform.
    pub client: &'a Client,
    /// Where progress goes.
    pub console: &'a Console,
    /// Build arguments and cache use.
    pub options: ImageBuild,
    /// Build on this host only.
    pub host: Option<Name>,
}

impl Builder<'_> {
    /// Builds each image once per architecture. The leader copies it to the hosts that did not get it here.
    ///
    /// # Errors
    /// No host is up, or a build failed.
    pub async fn build(&self, recipes: &[&Recipe]) -> Result<()> {
        let view = self.client.status(PATIENCE).await?;
        let chosen = |host: &&HostView| {
            host.liveness != Liveness::Down && self.host.as_ref().is_none_or(|name| host.name == *name)
        };
        let mut by_architecture: BTreeMap<&str, Vec<&HostView>> = BTreeMap::new();
        for host in view.hosts.iter().filter(chosen) {
            // Agents that do not report an architecture ran on amd64 only.
            let reported = Some(host.facts.architecture.as_str()).filter(|name| !name.is_empty());
            by_architecture.entry(reported.unwrap_or("amd64")).or_default().push(host);
        }
        if by_architecture.is_empty() {
            let which = self
                .host
                .as_ref()
                .map_or_else(|| "no host is up".to_owned(), |name| format!("no host `{name}` is up"));
            return Err(Failure::new(Exit::Error, which).hint("`muster host ls` shows the hosts").into());
        }
        let local = if self.host.is_none() { docker::architecture().await } else { None };
        for (number, recipe) in (1..).zip(recipes::parents_first(recipes)) {
            let step = format!("Building {} ({number} of {})", recipe.image(), recipes.len());
            for (architecture, hosts) in &by_architecture {
                if local.as_deref() == Some(architecture) {
                    self.console.note(format!("{step} with this machine's Docker"));
                    self.build_here(recipe, hosts).await?;
                } else {
                    self.build_on_host(recipe, hosts, &step).await?;
                }
            }
        }
        Ok(())
    }

    async fn build_here(&self, recipe: &Recipe, hosts: &[&HostView]) -> Result<()> {
        docker::build(self.console, recipe, &self.options).await?;
        let image = recipe.image();
        let archive = tokio::task::spawn_blocking(move || Archive::saved(image)).await??;
        let hosts = hosts.iter().map(|host| host.name.clone()).collect();
        self.send(&archive, &Target { hosts, timeout: TIMEOUT, build: None, brief: true }).await
    }

    async fn build_on_host(&self, recipe: &Recipe, hosts: &[&HostView], step: &str) -> Result<()> {
        let inventory = if recipe.parents().is_empty() { Vec::new() } else { self.inventory().await? };
        let missing = |host: &HostView| {
            let own = inventory.iter().find(|own| own.host == host.name).and_then(|own| own.images.as_ref());
            recipe.missing_ancestors(&|name| own.into_iter().flatten().any(|image| image.name == name))
        };
        let capable = hosts.iter().filter(|host| host.facts.supports(PINS_FEATURE));
        let Some(host) = capable.max_by_key(|host| {
            (Reverse(missing(host).len()), host.facts.memory_bytes >> 28, host.facts.cpu_millis)
        }) else {
            let message = format!(
                "{} cannot be built: this machine has no Docker, and the agents are too old",
                recipe.image()
            );
            return Err(Failure::new(Exit::Error, message)
                .hint("install Docker here, or run `muster upgrade`")
                .into());
        };
        for parent in missing(host) {
            self.console.note(format!("Building {}, which {} extends", parent.image(), recipe.image()));
            self.send_context(parent, host).await?;
        }
        self.console.note(format!("{step} on {}", host.name));
        self.send_context(recipe, host).await
    }

    async fn inventory(&self) -> Result<Vec<HostImagesView>> {
        decode(&self.client.call(PATIENCE, async |mut control| control.images(ImagesRequest {}).await).await?)
    }

    async fn send_context(&self, recipe: &Recipe, host: &HostView) -> Result<()> {
        let archive = Archive::of_context(recipe.context(&host.facts.architecture)?, recipe.image())?;
        let build = Some(recipe.options(&self.options));
        self.send(&archive, &Target { hosts: vec![host.name.clone()], timeout: TIMEOUT, build, brief: true })
            .await
    }

    /// One host with the image is enough: the others get a copy when they can take it.
    async fn send(&self, archive: &Archive, target: &Target) -> Result<()> {
        let view = transfer::send(self.client, self.console, archive, target).await?;
        if view.hosts.iter().any(|host| host.state != PushState::Failed) {
            return Ok(());
        }
        let reasons: Vec<String> =
            view.hosts.iter().map(|host| format!("{}: {}", host.host, host.text)).collect();
        let (what, hint) = match target.build {
            Some(_) => (
                "build",
                "a build needs Docker Hub and the package mirrors (`images.build_args` names others)",
            ),
            None => ("push", "fix the cause, then run the command again"),
        };
        let message = format!(
            "the {what} of {} failed:
  {}",
            view.names.join(", "),
            reasons.join(
                "
  "
            )
        );
        Err(Failure::new(Exit::Error, message).hint(hint).into())
    }
}

#[cfg(test)]
mod tests {
    use muster_model::image::pin::ProblemCode;

    use super::*;

    #[test]
    fn an_apply_does_not_require_the_images_of_backups_and_drills() {
        let problem =
            ImageProblem { code: ProblemCode::NotBuilt, registry: String::new(), detail: String::new() };
        let writer = recipes::named(WRITER).unwrap().image();
        let names = ["muster/backup:1", "muster/backup:1-postgres-17", writer, "muster/postgres:17"];
        let missing = names.map(|name| (name.to_owned(), problem.clone())).into();
        let (required, optional) = without_optional(&ImagePlan { missing, ..ImagePlan::default() });
        assert_eq!(required.missing.into_keys().collect::<Vec<_>>(), names[3..]);
        assert_eq!(optional.into_keys().collect::<Vec<_>>(), names[..3]);
    }
}
