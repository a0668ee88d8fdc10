//! Rebuilds the images in use, and rolls out those that have changed.

use anyhow::{Context as _, Result};
use futures::future::join_all;
use muster_model::time::Timestamp;
use muster_model::view::{BuildView, Cost, Liveness, OwnImageView, ServiceView};

use super::Patch;
use super::report::{Item, Outcome};
use crate::client::WATCH_RETRY;
use crate::commands::update;
use crate::exit::{self, Exit, Failure};
use crate::images::build::Builder;
use crate::images::recipes::{self, Recipe};
use crate::images::{docker, lookup, rebuild};
use crate::pages;

/// What is known without a build.
pub fn item(view: &OwnImageView, now: Timestamp) -> Item {
    let build = view.pinned.build;
    Item {
        name: view.service.clone(),
        image: Some(view.image.clone()),
        result: if build.is_old(now) { Outcome::Pending } else { Outcome::Recent },
        detail: format!("built {} days ago", now.since(build.at).in_days()),
        packages: Vec::new(),
    }
}

impl Patch<'_> {
    /// `items` has one entry for each of `images`. The inner error is a failed build, which has changed no service.
    pub(super) async fn patch_images(
        &self,
        images: &[OwnImageView],
        items: &mut [Item],
    ) -> Result<Result<()>> {
        let recipes = self.recipes(images, items).await?;
        let local = join_all(recipes.iter().map(|recipe| docker::image_id(recipe.image()))).await;
        let built = Box::pin(self.build(&recipes)).await;
        let result = if built.is_ok() {
            Box::pin(self.roll_out_changed(&recipes, items)).await
        } else {
            let is_rebuilt = |item: &&mut Item| item.image.as_ref().is_some_and(|it| is_among(&recipes, it));
            items.iter_mut().filter(is_rebuilt).for_each(|item| item.set(Outcome::Skipped, "a build failed"));
            Ok(())
        };
        // A new service must not get a build that none has run.
        let is_unused = |image: &str| {
            let mut users = items.iter().filter(|item| item.image.as_deref() == Some(image));
            is_among(&recipes, image)
                && users.all(|item| !matches!(item.result, Outcome::Updated | Outcome::Failed))
        };
        for (recipe, id) in recipes.iter().zip(local).filter(|(recipe, _)| is_unused(recipe.image())) {
            docker::reset_tag(recipe.image(), id.as_deref()).await;
        }
        let restored = async {
            for view in rebuild::in_use(&self.client).await?.iter().filter(|view| is_unused(&view.image)) {
                update::request(&self.client, &[], &rebuild::pin(view, &view.pinned), false).await?;
            }
            Ok(())
        };
        result.and(restored.await).map(|()| built)
    }

    /// An image without packages has nothing to compare, so it is rebuilt only when it is old.
    async fn recipes(&self, images: &[OwnImageView], items: &mut [Item]) -> Result<Vec<&'static Recipe>> {
        let mut wanted = Vec::new();
        for (view, item) in images.iter().zip(items) {
            match recipes::of_image(&view.image) {
                None => item.set(Outcome::Skipped, "this version of Muster has no recipe for it"),
                Some(_) if is_among(&wanted, &view.image) => {}
                Some(recipe) => {
                    let has_packages =
                        !rebuild::inspect(&self.client, &view.service).await?.pinned.packages.is_empty();
                    wanted.extend((has_packages || item.result == Outcome::Pending).then_some(recipe));
                }
            }
        }
        Ok(wanted)
    }

    async fn build(&self, recipes: &[&Recipe]) -> Result<()> {
        let (client, console) = (&self.client, &self.app.console);
        let settings = lookup::of_own(client, Vec::new()).await.settings;
        let mut builder = Builder::new(client, console, &settings);
        builder.options.no_cache = true;
        builder.build(recipes).await.context("no image was rolled out")
    }

    async fn roll_out_changed(&self, recipes: &[&Recipe], items: &mut [Item]) -> Result<()> {
        let (client, console) = (&self.client, &self.app.console);
        let mut changed = Vec::new();
        for item in
            items.iter_mut().filter(|item| item.image.as_ref().is_some_and(|image| is_among(recipes, image)))
        {
            let view = rebuild::inspect(client, &item.name).await?;
            item.packages = rebuild::changes(&view);
            if item.packages.is_empty() && item.result != Outcome::Pending {
                item.set(Outcome::Current, "a new build has the same packages");
                continue;
            }
            item.result = Outcome::Pending;
            console.note(pages::package_changes(
                &format!("{} ({})", item.name, view.image),
                &item.packages,
                console.err_paint,
            ));
            rebuild::require_same_collation(&view)?;
            if view.cost == Cost::Outage && !self.args.accept_outage {
                item.set(Outcome::Skipped, "a new image interrupts the service; pass --accept-outage");
            } else {
                changed.push((view, item));
            }
        }
        for (view, item) in changed {
            self.wait_until_healthy(&view.service).await?;
            item.set(Outcome::Failed, "");
            match self.roll_out(&view, rebuild::latest(&view)).await {
                Ok(()) => item.result = Outcome::Updated,
                Err(error) => return self.roll_back(&view, error, item).await,
            }
        }
        Ok(())
    }

    async fn roll_out(&self, view: &OwnImageView, build: &BuildView) -> Result<()> {
        update::roll_out(self.app, &self.client, &[], &rebuild::pin(view, build), self.timeout).await?;
        // That does not wait for backup containers.
        self.wait_until_healthy(&view.service).await
    }

    /// Only a member that fails on a working host is evidence against the build. Otherwise more restarts would add to the trouble.
    async fn roll_back(&self, view: &OwnImageView, error: anyhow::Error, item: &mut Item) -> Result<()> {
        let (OwnImageView { service, image, .. }, status) = (view, self.client.status(WATCH_RETRY).await?);
        let fails = |it: &ServiceView| {
            it.members
                .iter()
                .any(|member| member.revision == it.revision && (!member.ready || member.restarts > 0))
        };
        let is_broken = status.services.iter().any(|it| it.name == *service && fails(it))
            && status.hosts.iter().all(|host| host.liveness == Liveness::Ready);
        // `update.on_failure` has done it.
        let is_undone = rebuild::inspect(&self.client, service).await?.pinned.content == view.pinned.content;
        if exit::of(&error) != Exit::Paused || !(is_broken || is_undone) {
            return Err(error);
        }
        let why = exit::describe(&error);
        self.app.console.note(format!("Returning {service} to its previous build"));
        self.roll_out(view, &view.pinned)
            .await
            .with_context(|| format!("{why}\nthe return to the previous build failed too"))?;
        item.result = Outcome::RolledBack;
        let message =
            format!("the new build of {image} failed, and {service} runs the previous one again: {why}");
        Err(Failure::new(Exit::Paused, message)
            .code("build-rolled-back")
            .hint("`--only` patches the other images and the hosts")
            .into())
    }
}

fn is_among(recipes: &[&Recipe], image: &str) -> bool {
    recipes::of_image(image).is_some_and(|own| recipes.iter().any(|recipe| recipe.image() == own.image()))
}
