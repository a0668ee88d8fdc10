//! Builds Muster's own images for a platform: in the operator's Docker if it has the hosts' architecture, otherwise on a host.

use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::{join_all, try_join_all};
use muster_model::ids::Name;
use muster_model::image::pin::PINS_FEATURE;
use muster_model::image::query::ImagePlan;
use muster_model::image::{HostImagesView, PushState, PushView};
use muster_model::spec::{ImageSettings, Span};
use muster_model::time::Millis;
use muster_model::view::{HostView, Liveness};
use muster_proto::control::{ImageBuild, ImagesRequest};
use tokio::sync::Semaphore;

use super::recipes::{self, Recipe, WRITER};
use super::schedule::{self, Site};
use super::transfer::{self, Target};
use super::{docker, lookup};
use crate::archive::Archive;
use crate::archive::image::Image;
use crate::client::{CALL_RETRY, Client, decode};
use crate::console::Console;
use crate::exit::{Exit, Failure};
use crate::{progress, wait};

/// For a build on a small host, or a transfer over a slow line.
const TIMEOUT: Span = Span(Millis::seconds(2 * 3600));
/// Pushes and host builds that the leader accepts at a time.
const TRANSFERS: usize = 2;
/// Longest wait for the services' images, and the time between two checks.
const BUSY: Duration = Duration::from_secs(180);
const RETRY: Duration = Duration::from_secs(3);

/// Builds what a plan found missing.
///
/// # Errors
/// A build failed.
pub async fn missing(client: &Client, console: &Console, images: &ImagePlan) -> Result<()> {
    Builder::new(client, console, &images.settings).build(&recipes_of(images)).await
}

fn recipes_of(images: &ImagePlan) -> Vec<&'static Recipe> {
    images.missing.iter().filter_map(|(image, problem)| lookup::recipe_for(image, problem)).collect()
}

/// Builds the images that services need. The caller builds the others once the spec is applied.
///
/// # Errors
/// The build of a service's image failed.
pub async fn for_apply(client: &Client, console: &Console, images: &ImagePlan) -> Result<Deferred> {
    let deferred = Deferred::of(images);
    Builder::new(client, console, &images.settings).build(&deferred.required).await?;
    // An update of existing backup containers would pause without its image.
    if deferred.optional.is_empty() || !client.status(CALL_RETRY).await?.services.iter().any(wait::is_backup)
    {
        return Ok(deferred);
    }
    Deferred { required: Vec::new(), ..deferred }.build(client, console).await;
    Ok(Deferred::default())
}

/// The missing images of backups and drills, on which no service depends.
#[derive(Default)]
#[must_use]
pub struct Deferred {
    required: Vec<&'static Recipe>,
    optional: Vec<&'static Recipe>,
    settings: ImageSettings,
}

impl Deferred {
    fn of(images: &ImagePlan) -> Self {
        let (optional, required) =
            recipes_of(images).into_iter().partition(|recipe| recipe.is_backup() || recipe.name == WRITER);
        Self { required, optional, settings: images.settings.clone() }
    }

    /// Builds them while the services start. A failure is a warning.
    pub async fn build(self, client: &Client, console: &Console) {
        let builder = Builder {
            after: &self.required,
            only_warns: true,
            ..Builder::new(client, console, &self.settings)
        };
        if let Err(error) = builder.build(&self.optional).await {
            for recipe in &self.optional {
                warn(console, recipe, &error);
            }
        }
    }
}

fn warn(console: &Console, recipe: &Recipe, error: &anyhow::Error) {
    let image = recipe.image();
    let text = format!(
        "warning: {image} was not built: {error:#}\nThe backups or drills that need it do not run until `muster image build {image}` succeeds."
    );
    progress::note(console, &text);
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
    /// Build arguments and cache use.
    pub options: ImageBuild,
    /// Build on this host only.
    pub host: Option<Name>,
    client: &'a Client,
    console: &'a Console,
    settings: &'a ImageSettings,
    /// Images that are on their way to the hosts. A build on a host would hold up their copies.
    after: &'a [&'a Recipe],
    /// A failed build does not end the others.
    only_warns: bool,
    transfers: Semaphore,
}

impl<'a> Builder<'a> {
    /// A builder with the build arguments and mirrors of a spec.
    #[must_use]
    pub fn new(client: &'a Client, console: &'a Console, settings: &'a ImageSettings) -> Self {
        let options = ImageBuild {
            arguments: settings.build_args.clone().into_iter().collect(),
            ..ImageBuild::default()
        };
        let transfers = Semaphore::new(TRANSFERS);
        Self { options, host: None, client, console, settings, after: &[], only_warns: false, transfers }
    }

    /// Builds each image once per architecture. The leader copies it to the hosts that did not get it here.
    ///
    /// # Errors
    /// No host is up, or a build failed.
    pub async fn build(&self, recipes: &[&Recipe]) -> Result<()> {
        if recipes.is_empty() {
            return Ok(());
        }
        let view = self.client.status(CALL_RETRY).await?;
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
        // On a host, the agent builds: `docker build` would compete with the members without any limit.
        let use_agents = self.host.is_some() || view.hosts.iter().any(is_this_machine);
        let local = if use_agents { None } else { docker::architecture().await };
        for (architecture, hosts) in by_architecture {
            if local.as_deref() == Some(architecture) {
                self.all_here(recipes, &hosts).await?;
            } else {
                self.all_on_hosts(recipes, &hosts).await?;
            }
        }
        Ok(())
    }

    fn outcome(&self, recipe: &Recipe, built: Result<()>) -> Result<()> {
        match built {
            Err(error) if self.only_warns => {
                warn(self.console, recipe, &error);
                Ok(())
            }
            other => other,
        }
    }

    async fn all_here(&self, recipes: &[&Recipe], hosts: &[&HostView]) -> Result<()> {
        let turns = &Semaphore::new(docker::concurrency().await);
        let builds = schedule::families(recipes).into_iter().map(|family| async move {
            let _turn = turns.acquire().await?;
            for recipe in family {
                self.outcome(recipe, self.build_here(recipe, hosts).await)?;
            }
            anyhow::Ok(())
        });
        try_join_all(builds).await.map(drop)
    }

    async fn build_here(&self, recipe: &Recipe, hosts: &[&HostView]) -> Result<()> {
        progress::note(self.console, &format!("Building {} with this machine's Docker", recipe.image()));
        docker::build(self.console, recipe, &self.options).await?;
        let (image, names) = (Image::in_docker(recipe.image(), None).await?, [recipe.image().to_owned()]);
        let hosts = hosts.iter().map(|host| host.name.clone()).collect();
        let target = Target { hosts, timeout: TIMEOUT, build: None, brief: true };
        let _turn = self.transfers.acquire().await?;
        let sent = Box::pin(transfer::send_layers(self.client, self.console, image, &names, &target)).await?;
        require_one_host(&sent.view, &target)
    }

    async fn all_on_hosts(&self, recipes: &[&Recipe], hosts: &[&HostView]) -> Result<()> {
        let give_up = Instant::now() + BUSY;
        let is_supplied =
            |site: &Site| self.after.iter().all(|it| site.images.iter().any(|own| own == it.image()));
        let mut sites = self.sites(hosts).await?;
        if !sites.iter().all(is_supplied) {
            self.console.note("Waiting until the hosts have the services' images");
        }
        while !sites.iter().all(is_supplied) && Instant::now() < give_up {
            tokio::time::sleep(RETRY).await;
            sites = self.sites(hosts).await?;
        }
        if sites.is_empty() {
            let message = "images cannot be built: this machine has no Docker, and the agents are too old";
            return Err(Failure::new(Exit::Error, message)
                .hint("install Docker here, or run `muster upgrade`")
                .into());
        }
        // The largest builds, which went to the hosts with the most memory, start first.
        sites.sort_by_key(|site| std::cmp::Reverse(site.free_mib));
        let (architecture, can_retry) = (&hosts[0].facts.architecture, sites.len() > 1);
        let queues = schedule::assign(recipes, &sites);
        let attempts = queues.into_iter().zip(&mut sites).map(|(mut queue, site)| async move {
            while let Some(recipe) = queue.first().filter(|_| can_retry) {
                if let Err(error) = self.build_on_host(recipe, site, architecture).await {
                    progress::note(self.console, &format!("{error:#}\nTrying another host"));
                    break;
                }
                queue.remove(0);
            }
            queue
        });
        // A registry's rate limit, a full disk and a lack of memory affect one host.
        let left = join_all(attempts).await;
        for (failed, queue) in left.iter().enumerate() {
            let other = (0..left.len()).min_by_key(|at| (*at == failed, !left[*at].is_empty()));
            for recipe in queue {
                let site = &mut sites[other.unwrap_or(failed)];
                self.outcome(recipe, self.build_on_host(recipe, site, architecture).await)?;
            }
        }
        Ok(())
    }

    async fn sites(&self, hosts: &[&HostView]) -> Result<Vec<Site>> {
        let reply =
            self.client.call(CALL_RETRY, async |mut control| control.images(ImagesRequest {}).await).await?;
        let inventory: Vec<HostImagesView> = decode(&reply)?;
        let site = |host: &&HostView| {
            let own = inventory.iter().find(|own| own.host == host.name);
            let images = own.and_then(|own| own.images.as_ref()).into_iter().flatten();
            // Muster 0.2 reports only the total.
            let estimate = u32::try_from((host.facts.memory_bytes >> 20) / 2).unwrap_or(u32::MAX);
            let free_mib = own.and_then(|own| own.free_memory_mib).unwrap_or(estimate);
            Site {
                host: host.name.clone(),
                free_mib,
                images: images.map(|image| image.name.clone()).collect(),
            }
        };
        Ok(hosts.iter().filter(|host| host.facts.supports(PINS_FEATURE)).map(site).collect())
    }

    async fn build_on_host(&self, recipe: &Recipe, site: &mut Site, architecture: &str) -> Result<()> {
        for recipe in site.lacks(recipe).into_iter().chain([recipe]) {
            progress::note(self.console, &format!("Building {} on {}", recipe.image(), site.host));
            let archive = Archive::of_context(recipe.context(architecture)?, recipe.image())?;
            let needs = serde_json::to_vec(&recipe.needs(&self.options, &self.settings.mirrors))?.into();
            let build = Some(ImageBuild { needs, ..recipe.options(&self.options) });
            let target = Target { hosts: vec![site.host.clone()], timeout: TIMEOUT, build, brief: true };
            let _turn = self.transfers.acquire().await?;
            require_one_host(&transfer::send(self.client, self.console, &archive, &target).await?, &target)?;
            site.images.push(recipe.image().to_owned());
        }
        Ok(())
    }
}

/// One host with the image is enough: the others get a copy when they can take it.
fn require_one_host(view: &PushView, target: &Target) -> Result<()> {
    if view.hosts.iter().any(|host| host.state != PushState::Failed) {
        return Ok(());
    }
    let reasons: Vec<String> =
        view.hosts.iter().map(|host| format!("{}: {}", host.host, host.text)).collect();
    let reasons = reasons.join("\n  ");
    let (what, hint) = match target.build {
        Some(_) => ("build", docker::build_hint(&reasons)),
        None => ("push", "fix the cause, then run the command again"),
    };
    let message = format!("the {what} of {} failed:\n  {reasons}", view.names.join(", "));
    Err(Failure::new(Exit::Error, message).hint(hint).into())
}

/// Whether a host that can build has one of this machine's addresses.
fn is_this_machine(host: &HostView) -> bool {
    let is_own = |address: IpAddr| UdpSocket::bind((address, 0)).is_ok();
    host.facts.supports(PINS_FEATURE) && host.address.parse().is_ok_and(is_own)
}

#[cfg(test)]
mod tests {
    use muster_model::image::pin::{ImageProblem, ProblemCode};

    use super::*;

    #[test]
    fn an_apply_does_not_require_the_images_of_backups_and_drills() {
        let problem =
            ImageProblem { code: ProblemCode::NotBuilt, registry: String::new(), detail: String::new() };
        let writer = recipes::named(WRITER).unwrap().image();
        let names = ["muster/backup:1", "muster/backup:1-postgres-17", writer, "muster/postgres:17"];
        let missing = names.map(|name| (name.to_owned(), problem.clone())).into();
        let split = Deferred::of(&ImagePlan { missing, ..ImagePlan::default() });
        assert_eq!(split.required.iter().map(|it| it.image()).collect::<Vec<_>>(), names[3..]);
        assert_eq!(split.optional.iter().map(|it| it.image()).collect::<Vec<_>>(), names[..3]);
    }
}
